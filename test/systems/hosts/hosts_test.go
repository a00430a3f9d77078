package hosts

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

// programs is the layer that .ci/hosts installs.
const programs = "/var/cache/nodenet-test/hosts-1"

// patience bounds waits that no promise of nodenet bounds.
const patience = time.Minute

// hosts is the lab of one set-up, network and order.
type hosts struct {
	*scenario.Scenario
	column
	t     *testing.T
	setup setup

	// card is the link that has a node's address.
	card string
	// entries are the addresses of node1 at which the outside asks for node ports, published ports and web pages.
	entries []string
	// client and near are on node1, far is on node2. They are nil before deploy.
	client, near, far *lab.Workload

	debian map[int]string // for each node, the process that holds its files
	others []way          // see keeps and blocks
}

var nodes = []int{1, 2}

func nodeName(i int) string { return fmt.Sprint("node", i) }

// newHosts makes the machines. Their daemons do not run yet.
func newHosts(t *testing.T, u setup, c column) *hosts {
	h := &hosts{Scenario: scenario.New(t), column: c, t: t, setup: u, card: "eth0", entries: []string{"192.168.1.11"},
		debian: map[int]string{}}
	nodefile := "network pods 10.244.0.0/16 {\n overlay " + c.network.overlay + "\n masquerade\n}\n" +
		"services 10.96.0.0/12 {\n dns " + resolver + "\n}\n" + u.nodefile
	if c.network.name == lan {
		nodefile += "network office 192.168.1.0/24 {\n bridge vmbr0\n gateway 192.168.1.1\n" +
			" range 192.168.1.100-192.168.1.199\n}\n"
	}
	h.Up(lab.Options{Nodes: len(nodes), Nodefile: nodefile, Encrypt: c.network.encrypt, Stopped: true})
	h.serve(h.netns("outside"), "outside", port)
	if u.debian {
		needs.System(t, programs)
		for _, i := range nodes {
			h.debian[i] = servers.OnNode(h.Scenario, i, append(servers.OldDocker.Layers(t), programs)...)
		}
	}
	if c.network.name == lan {
		h.moveToBridge()
	}
	return h
}

// moveToBridge makes each card a port of the new bridge vmbr0, which gets its address.
func (h *hosts) moveToBridge() {
	h.t.Helper()
	h.each(`ip link add vmbr0 type bridge; ip link set vmbr0 address $(cat /sys/class/net/eth0/address) up
		ip address flush dev eth0; ip link set eth0 master vmbr0
		ip address add $ADDR/24 dev vmbr0; ip route add default via 192.168.1.1`)
	h.card = "vmbr0"
}

// startNodenet starts the daemons and waits until they are a cluster.
func (h *hosts) startNodenet() {
	h.t.Helper()
	for _, i := range nodes {
		h.must(h.Lab.Start(h.t.Context(), nodeName(i)))
	}
	h.repair(func() []string {
		states, err := h.Lab.States(h.t.Context())
		h.must(err)
		return lab.Problems(states)
	})
}

// deploy attaches the workloads, and adds the services and ports that the ways lead to.
func (h *hosts) deploy() {
	h.t.Helper()
	attach := func(node int, name string) *lab.Workload {
		o := lab.WorkloadOptions{Name: name, Labels: map[string]string{"app": name}}
		if h.network.name == lan {
			o.Network = "office"
		}
		w, err := h.Lab.Attach(h.t.Context(), node, o)
		h.must(err)
		h.serve(w.Netns, name, port)
		return w
	}
	h.client, h.near, h.far = attach(1, "client"), attach(1, "near"), attach(2, "far")
	h.on(1, fmt.Sprintf(`add() {
			nodectl service add to-$1 --select app=$1 --vip $2 --address %[2]s --announce \
				--port "tcp $3:%[1]d nodeport $3" --port "udp $3:%[1]d/udp nodeport $3"
			nodectl service add routed-$1 --select app=$1 --address $4 --port %[1]d
		}
		add near %[3]s %[4]d %[9]s; add far %[5]s %[6]d %[10]s
		for proto in tcp udp; do nodectl publish add %[7]d/$proto %[8]s:%[1]d; done
		nodectl ingress add /near to-near; nodectl ingress add /far to-far`,
		port, external, nearVIP, nearPort, farVIP, farPort, published, h.near.Addr, nearRouted, farRouted))
}

// shell returns the command that runs a script on a node, with $CARD, $ADDR and $NODENET_INDEX.
func (h *hosts) shell(node int, script string) []string {
	argv := []string{"env", "CARD=" + h.card, "ADDR=" + h.addr(node).String(), "sh", "-ec", script}
	if pid := h.debian[node]; pid != "" {
		return append([]string{"nsenter", "-t", pid, "-m", "-r", "-w", "--", "env", "-u", "NODENET_SOCKET",
			"PATH=/usr/sbin:/usr/bin"}, argv[1:]...)
	}
	return argv
}

// try runs a script on a node and returns its standard output. Any goroutine may call it.
func (h *hosts) try(node int, script string) (string, error) {
	return h.Lab.Exec(h.t.Context(), nodeName(node), h.shell(node, script)...)
}

// on is try for a script that must succeed.
func (h *hosts) on(node int, script string) string {
	h.t.Helper()
	out, err := h.try(node, script)
	if err != nil {
		h.t.Fatalf("%v\n%s", err, out)
	}
	return out
}

// each runs a script on all nodes at the same time.
func (h *hosts) each(script string) {
	h.t.Helper()
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, node := range nodes {
		wg.Go(func() { _, errs[i] = h.try(node, script) })
	}
	wg.Wait()
	h.must(errors.Join(errs...))
}

// until repeats a script on a node until it succeeds.
func (h *hosts) until(node int, script string) {
	h.t.Helper()
	h.Eventually(script, patience, func() error {
		_, err := h.try(node, script)
		return err
	})
}

// daemon runs a program on a node until the test ends.
func (h *hosts) daemon(node int, command string) *scenario.Process {
	h.t.Helper()
	var words []string
	for _, w := range h.shell(node, "exec "+command) {
		words = append(words, "'"+strings.ReplaceAll(w, "'", `'\''`)+"'")
	}
	p := h.Background(nodeName(node), strings.Join(words, " "))
	h.t.Cleanup(func() {
		if out := p.Stop(); h.t.Failed() {
			h.t.Logf("node%d: %s:\n%s", node, command, out[max(0, len(out)-2000):])
		}
	})
	return p
}

// startBus starts the D-Bus of a node's Debian.
func (h *hosts) startBus(node int) {
	h.t.Helper()
	h.on(node, "mkdir -p /run/dbus")
	h.daemon(node, "dbus-daemon --system --nofork --nopidfile --nosyslog")
	h.until(node, "test -S /run/dbus/system_bus_socket")
}

// restartNodenet is an event for setup.then.
func restartNodenet(h *hosts) {
	for _, i := range nodes {
		h.must(h.Lab.Kill(h.t.Context(), nodeName(i), syscall.SIGTERM))
	}
	h.startNodenet()
}

func (h *hosts) addr(node int) netip.Addr { return h.Lab.Node(node).Addr }

// netns returns the path of the network namespace of a node, a workload, "router" or "outside".
func (h *hosts) netns(where string) string {
	h.t.Helper()
	v, err := h.Lab.View(where)
	h.must(err)
	return v.Netns
}

func (h *hosts) must(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}
