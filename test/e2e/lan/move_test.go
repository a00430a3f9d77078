package lan

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

const movesNodefile = `network pods 10.244.0.0/16 {
    dhcp
}
network vms 10.245.0.0/16 {
    overlay ethernet
    masquerade
    dhcp
}
policy db.default {
    select app=db
    ingress {
        from labels app=client
    }
}
`

// hosts are three nodes with virtual machines.
type hosts struct {
	*scenario.Scenario
	client, neighbour *scenario.Workload // on node3 with the label app=client, and on node2 without
}

func TestSystemMachinesMove(t *testing.T) {
	needs.Program(t, "udhcpc")
	s := &hosts{Scenario: scenario.Up(t, lab.Options{Nodefile: movesNodefile})}
	s.client = s.Workload(3, "client", "--network vms --label app=client")
	s.neighbour = s.Workload(2, "neighbour", "--network vms")
	web, tap := s.plainTap()
	s.attachedTap()
	s.routedNetwork()
	s.onLAN()
	s.migrateQEMU()
	s.deadNode(web, tap)
}

// plainTap returns a machine that is on node1 again.
func (s *hosts) plainTap() (*scenario.Guest, *os.File) {
	web := s.Guest("web", "52:54:00:00:00:01")
	first := web.Tap("node1", "web1", "nn-vms")
	web.RunOn(first)
	web.Lease()
	web.Serve(80)
	s.isOn("node1", "web", web.Addr)
	s.Run("node1", "nodectl service add site --vip 10.96.0.80 --port 80 --node-port 30080 --backend "+web.Addr)
	s.gets(web.Workload, "10.96.0.80", "web")
	conn := s.connect(s.client, web)
	web.Run("ping -c1 -w60 10.245.0.1")

	s.forge(web, "node2", "node1")
	s.echoes(conn)

	// A migration fails after the machine has run for a moment, and it goes on behind its old port.
	failed := web.Tap("node2", "web2", "nn-vms")
	web.RunOn(failed)
	s.arrives(web, "node2")
	_ = failed.Close()
	web.RunOn(first)
	s.arrives(web, "node1")
	s.echoes(conn)

	web.RunOn(web.Tap("node2", "web3", "nn-vms"))
	s.arrives(web, "node2")
	s.echoes(conn)
	s.Until("node3", "nodectl events", `web \(`+web.Addr+`\) has moved from node1 to node2`)
	// The machine has not asked for its gateway again (ovn-kubernetes#6947).
	gateway := s.Match(s.Run("node2", "ip link show nn-vms"), `link/ether (\S+)`)
	s.Until(scenario.Machine, "ip -n web neigh show 10.245.0.1", gateway)
	s.gets(s.neighbour, "10.96.0.80", "web")
	s.gets(s.client, "10.96.0.80", "web")
	s.gets(web.Workload, "10.96.0.80", "web")
	s.gets(web.Workload, "203.0.113.10", "outside saw 192.168.1.12")
	visitor := s.Host("visitor", "192.168.1.3")
	for _, node := range []string{"192.168.1.11", "192.168.1.12", "192.168.1.13"} {
		s.gets(visitor, node+":30080", "web saw 192.168.1.3")
	}
	before := web.Addr
	if web.Lease(); web.Addr != before {
		s.T().Fatalf("after the move DHCP gives %s, want %s", web.Addr, before)
	}

	// Back by a new port, while the first one is still there.
	back := web.Tap("node1", "web4", "nn-vms")
	web.RunOn(back)
	s.arrives(web, "node1")
	s.echoes(conn)
	return web, back
}

// forge lets a port of a node send with the MAC and the address of a machine that runs on another.
func (s *hosts) forge(victim *scenario.Guest, node, home string) {
	name := "forger-" + node
	forger := s.Guest(name, victim.MAC)
	tap := forger.Tap(node, "forger", "nn-vms")
	forger.RunOn(tap)
	forger.Run("ip address add " + victim.Addr + "/16 dev eth0")
	ping := forger.Start("ping -i 0.2 " + s.client.Addr)
	// If the victim's tap is not read in time, the forger has the lease for a moment. From its first refusal on it has not.
	s.Until(node, `sh -c "nodectl status; true"`, `forger sends with the MAC of web \(`+victim.Addr+`\), which still answers on `+home)
	ping.Stop()
	forger.Fail("ping -c3 -i0.2 -W1 " + s.client.Addr)
	forger.Fail("udhcpc -f -q -n -t 1 -T 1 -i eth0 -s /bin/true")
	s.Until(node, "nodectl lease ls", victim.Addr+` .* `+home+` `)
	_ = tap.Close()
	victim.Run("ping -c1 -w60 " + s.client.Addr) // and corrects what the bridges have learned in that moment
}

func (s *hosts) attachedTap() {
	out := strings.Fields(s.Run("node1", "nodectl attach --tap root --name db --network vms --label app=db --port http=80 --publish 8080:80"))
	db := s.Guest("db", out[1])
	first := db.Tap("node1", out[0], "")
	db.RunOn(first)
	db.Lease()
	db.Serve(80)
	s.Run("node1", "nodectl service add store --vip 10.96.0.81 --port http=80 --select app=db")
	s.Run("node1", "nodectl service add fixed --vip 10.96.0.82 --port 80 --backend "+db.Addr)
	s.Run("node1", "nodectl service weight store db 77")
	s.isOn("node1", "db", db.Addr)
	conn := s.connect(s.client, db)

	// Without its attachment the machine would lose its policy.
	bare := db.Tap("node2", "bare", "nn-vms")
	db.RunOn(bare)
	s.Eventually("status names the command", time.Minute, func() error {
		db.RunOn(bare)
		status, _ := s.Exec("node2", "nodectl status")
		return matches(status, `(?s)db.default .* is not attached here.*attach --tap USER --network vms --mac `+db.MAC)
	})
	db.RunOn(first)
	_ = bare.Close()

	s.Want(s.Fail("node2", "nodectl attach --tap root --name other --network vms --mac "+db.MAC), "is that of db.default on node1")
	s.Want(s.Run("node2", "nodectl attach --tap root --network vms --mac "+db.MAC), "^"+out[0]+" ")
	second := db.Tap("node2", out[0], "")
	s.Until("node3", "nodectl endpoints", `^db.default +- +node2 `)
	s.echoes(conn)
	for _, to := range []struct {
		node string
		tap  *os.File
	}{{"node2", second}, {"node1", first}, {"node2", second}} {
		db.RunOn(to.tap)
		s.arrives(db, to.node)
		s.echoes(conn)
	}
	s.Run("node1", "nodectl detach db")
	s.Gone("node3", "nodectl endpoints", `^db.default .* node1 `)
	s.echoes(conn)
	s.Want(s.Run("node3", "nodectl endpoints"), `^db.default +`+db.Addr+` +node2 .*app=db`)
	s.gets(s.client, "10.96.0.81", "db")
	s.gets(s.client, "10.96.0.82", "db")
	s.gets(db.Workload, "10.96.0.81", "db")
	s.Want(s.Run("node3", "nodectl service show store"), db.Addr+`.* 77\b`)
	s.Until("node2", "nodectl publish ls", "8080.*"+db.Addr)
	s.neighbour.Fail("curl -sS -m 1 http://" + db.Addr)
}

func (s *hosts) routedNetwork() {
	vm := s.Guest("routed", "52:54:00:00:00:03")
	vm.RunOn(vm.Tap("node1", "routed", "nn-pods"))
	vm.Lease()
	vm.RunOn(vm.Tap("node2", "routed", "nn-pods"))
	defer vm.Start("ping -i 0.5 10.96.0.10").Stop()
	s.Until("node2", `sh -c "nodectl status; true"`, `VM routed \(`+vm.Addr+`\) has come from node1 .* network pods is routed.* on network vms`)
}

func (s *hosts) onLAN() {
	s.Netns("switch")
	script := "ip -n switch link add sw up type bridge\n"
	for n := 1; n <= 3; n++ {
		script += fmt.Sprintf("ip -n %s-node%d link add eth1 up type veth peer name p%[2]d netns switch\n"+
			"ip -n switch link set p%[2]d master sw up\n", s.Lab.Name(), n)
	}
	s.Shell(scenario.Machine, script)
	s.Run("node1", "nodectl network add office 192.168.7.0/24 --uplink eth1 --range 192.168.7.64-192.168.7.191 --dhcp")
	for _, node := range []string{"node1", "node2", "node3"} {
		s.Until(node, "ip link show eth1", "master nn-office")
	}
	desk := s.Workload(3, "desk", "--network office")

	plain := s.Guest("files", "52:54:00:00:00:04")
	out := strings.Fields(s.Run("node1", "nodectl attach --tap root --name mail --network office"))
	attached := s.Guest("mail", out[1])
	plain.RunOn(plain.Tap("node1", "files", "nn-office"))
	attached.RunOn(attached.Tap("node1", out[0], ""))
	plain.Lease()
	attached.Lease()
	s.Until("node2", "nodectl endpoints", `^mail.default +`+attached.Addr)
	s.Run("node2", "nodectl attach --tap root --network office --mac "+attached.MAC)
	for vm, tap := range map[*scenario.Guest]*os.File{
		plain: plain.Tap("node2", "files", "nn-office"), attached: attached.Tap("node2", out[0], ""),
	} {
		conn := s.connect(desk, vm)
		s.arrives(vm, "node1")
		vm.RunOn(tap)
		s.arrives(vm, "node2")
		s.echoes(conn)
	}
}

// deadNode: machines run on without their daemon, and nobody gets their leases. One that has stopped starts elsewhere.
func (s *hosts) deadNode(web *scenario.Guest, tap *os.File) {
	if err := s.Lab.Kill(s.T().Context(), "node1", syscall.SIGKILL); err != nil {
		s.T().Fatal(err)
	}
	s.forge(web, "node3", "node1")
	_ = tap.Close()
	web.RunOn(web.Tap("node2", "web5", "nn-vms"))
	s.arrives(web, "node2")
	s.gets(s.client, "10.96.0.80", "web")
}

// arrives lets a machine send until the other nodes know where it is.
func (s *hosts) arrives(vm *scenario.Guest, node string) {
	s.T().Helper()
	unused := vm.Addr[:strings.LastIndexByte(vm.Addr, '.')] + ".254" // it asks for this MAC each second
	defer vm.Start("ping -i 0.5 " + unused).Stop()
	s.isOn(node, vm.Name, vm.Addr)
}

func (s *hosts) isOn(node, name, addr string) {
	s.T().Helper()
	s.Until("node3", "nodectl endpoints", `^`+name+`.default +`+addr+` +`+node+` `)
	s.Until("node3", "nodectl lease ls", addr+` .* `+node+` `)
	s.Until(scenario.Machine, "ip netns exec client dig +short +time=1 +tries=1 "+name+".default.pod.cluster.local", `\A`+addr+`\n\z`)
}

func (s *hosts) gets(from *scenario.Workload, host, want string) {
	s.T().Helper()
	s.Until(scenario.Machine, "ip netns exec "+from.Name+" curl -sS -m 5 http://"+host, "^"+want)
}

// connect opens a connection to an echo server in a machine.
func (s *hosts) connect(from *scenario.Workload, to *scenario.Guest) net.Conn {
	s.T().Helper()
	var l net.Listener
	if err := to.Do(func() (err error) { l, err = net.Listen("tcp4", ":7"); return err }); err != nil {
		s.T().Fatal(err)
	}
	s.T().Cleanup(func() { _ = l.Close() })
	go func() {
		if c, err := l.Accept(); err == nil {
			_, _ = io.Copy(c, c)
			_ = c.Close()
		}
	}()
	return s.dial(from, to.Addr)
}

func (s *hosts) dial(from *scenario.Workload, addr string) (conn net.Conn) {
	s.T().Helper()
	s.Eventually("a connection to "+addr, time.Minute, func() error {
		return from.Do(func() (err error) { conn, err = net.DialTimeout("tcp4", addr+":7", 20*time.Second); return err })
	})
	s.T().Cleanup(func() { _ = conn.Close() })
	s.echoes(conn)
	return conn
}

func (s *hosts) echoes(c net.Conn) {
	s.T().Helper()
	const line = "still there\n"
	got := make([]byte, len(line))
	err := c.SetDeadline(time.Now().Add(time.Minute))
	_, sent := io.WriteString(c, line)
	_, read := io.ReadFull(c, got)
	if err := errors.Join(err, sent, read); err != nil || string(got) != line {
		s.T().Fatalf("the connection to %s echoes %q: %v", c.RemoteAddr(), got, err)
	}
}

func matches(text, pattern string) error {
	if !regexp.MustCompile(pattern).MatchString(text) {
		return fmt.Errorf("nothing matches %q in:\n%s", pattern, text)
	}
	return nil
}
