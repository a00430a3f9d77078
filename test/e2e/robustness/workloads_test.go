package robustness

import (
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"

	"nodenet/internal/base/netns"
	"nodenet/test/harness/scenario"
)

// The roles of workloads, besides those of app.
const (
	probe   = "probe"   // one on each node: the client of all checks
	vault   = "vault"   // one on each node: a policy denies it all datagrams
	machine = "machine" // a DHCP client
)

const (
	port       = 7000 // of all servers and services
	dhcpClient = "udhcpc"
)

// servers are addresses of the lab's outside host, for explicit backends.
var servers = []string{"203.0.113.101", "203.0.113.102", "203.0.113.103"}

// app is the label of the workloads that the policy of a slot selects.
func app(slot int) string { return fmt.Sprintf("app%d", slot) }

func serviceLabels(name string) string {
	return "--label nodenet.io/service=" + name + " --label nodenet.io/service-port=7000"
}

// workload is a network namespace with a TCP server that responds with its name.
type workload struct {
	name, app string
	node      int
	addrs     []netip.Addr // as its interface has them, IPv4 first
	held      bool         // its addresses were acknowledged, and no command has tried to release them
	sockets   []io.Closer
}

func (w *workload) netns() string  { return "/run/netns/" + w.name }
func (w *workload) object() object { return object{"endpoint", w.name} }

func (c *cluster) find(node int, app string) *workload {
	return c.workloads[slices.IndexFunc(c.workloads, func(w *workload) bool { return w.node == node && w.app == app })]
}

// serve responds to each connection with a name.
func (c *cluster) serve(ns, addr, name string) (l net.Listener) {
	c.must(netns.In(ns, func() (err error) { l, err = net.Listen("tcp", addr+":7000"); return err }))
	c.t.Cleanup(func() { l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			_, _ = io.WriteString(conn, name) // the client notices
			conn.Close()
		}
	}()
	return l
}

// create returns a new workload, and the operation that connects it, without its command.
func (c *cluster) create(node int, app string) (*workload, operation) {
	c.serial++
	w := &workload{name: fmt.Sprintf("%s-%03d", app, c.serial), app: app, node: node}
	c.Run(scenario.Machine, "ip netns add "+w.name)
	w.sockets = append(w.sockets, c.serve(w.netns(), "", w.name))
	if app == probe {
		w.sockets = append(w.sockets, c.echo(w))
	}
	if app == vault {
		c.guard(w)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.workloads = append(c.workloads, w)
	return w, operation{node: node, then: func(_ string, err error) []write {
		if err == nil {
			c.hold(w)
		}
		return []write{put(w.object(), nodeName(node))}
	}}
}

func (c *cluster) attach(node int, app, flags string) operation {
	w, op := c.create(node, app)
	op.cmdline = fmt.Sprintf("nodectl attach --netns %s --label app=%s %s", w.name, app, flags)
	return op
}

// lease plugs a machine into a node's bridge, as a hypervisor does.
func (c *cluster) lease(node int) operation {
	w, op := c.create(node, machine)
	c.Shell(nodeName(node), fmt.Sprintf(`ip link add %[1]s type veth peer name eth0 netns %[1]s
ip link set %[1]s master nn-pods up; ip -n %[1]s link set eth0 up`, w.name))
	op.cmdline = fmt.Sprintf("ip netns exec %s %s -fqn -t 50 -T 1 -i eth0 -s ./lease -x hostname:%[1]s",
		w.name, dhcpClient)
	return op
}

// hold reads the addresses that a workload was assigned. No other may have them, during a fault either.
func (c *cluster) hold(w *workload) {
	var all []net.Addr
	c.must(netns.In(w.netns(), func() (err error) { all, err = net.InterfaceAddrs(); return err }))
	var addrs []netip.Addr
	for _, a := range all {
		if addr := netip.MustParsePrefix(a.String()).Addr(); addr.IsGlobalUnicast() {
			addrs = append(addrs, addr)
		}
	}
	if len(addrs) == 0 {
		c.must(violated(w.name, "%s has no address", w.name))
	}
	slices.SortFunc(addrs, netip.Addr.Compare)
	for _, other := range c.workloads {
		if other.held && other.addrs[0] == addrs[0] {
			c.must(fmt.Errorf("%s is assigned twice: to %s and %s", addrs[0], other.name, w.name))
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	w.addrs, w.held = addrs, true
	c.assigned = append(c.assigned, addrs...)
}

func (c *cluster) detach(w *workload) operation {
	op := operation{node: w.node, cmdline: "nodectl detach " + w.name, writes: []write{remove(w.object())}}
	if w.app == machine {
		c.Run(scenario.Machine, "ip -n "+w.name+" address flush dev eth0")
		op.cmdline = "nodectl lease end " + w.addrs[0].String()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	w.held = false
	return op
}

// destroy removes a workload's namespace.
func (c *cluster) destroy(w *workload) {
	c.mu.Lock()
	c.workloads = slices.DeleteFunc(slices.Clone(c.workloads), func(o *workload) bool { return o == w })
	c.mu.Unlock()
	for _, s := range w.sockets {
		s.Close()
	}
	c.Run(scenario.Machine, "ip netns del "+w.name)
	c.must(os.RemoveAll("/etc/netns/" + w.name))
}

// furnish creates what the checks and the operations need throughout.
func (c *cluster) furnish() {
	outside, err := c.Lab.View("outside")
	c.must(err)
	for _, addr := range servers {
		c.Run("outside", "ip address add "+addr+"/32 dev lo")
		c.serve(outside.Netns, addr, addr)
	}
	fixed := put(object{"service", "fixed.default"}, "port 7000/tcp", "backend "+servers[0], "backend "+servers[1])
	policy := put(object{"policy", "vault.default"}, "select app=vault", "ingress {", "port 7000/tcp")
	c.perform(conditions{}, operation{node: 1, cmdline: "nodectl apply -f -", writes: []write{fixed, policy},
		stdin: fixed.text() + vaultPolicy})
	c.converge()
	for _, node := range c.nodes {
		c.populate(node)
	}
	c.sendDenied()
	c.verify()
}

func (c *cluster) populate(node int) {
	c.perform(conditions{}, c.attach(node, probe, serviceLabels(probe)), c.attach(node, vault, ""))
}

// vacate removes a node's published ports and devices, and its workloads except those of one role.
func (c *cluster) vacate(node int, except string) {
	for slot := range slots {
		if o := published(node, 8000+slot); c.agreed[o] != nil {
			c.nodectl(node, fmt.Sprint("publish rm ", 8000+slot), remove(o))
		}
	}
	for _, o := range c.agreed.sorted() {
		if o.kind == "device" && slices.Contains(c.agreed[o], nodeName(node)) {
			c.nodectl(node, "device rm "+o.name, remove(o))
		}
	}
	for _, w := range c.workloads {
		if w.node == node && w.app != except {
			c.perform(conditions{}, c.detach(w))
			c.destroy(w)
		}
	}
}
