package encrypted

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"nodenet/internal/base/netns"
	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

const deviceNodefile = `network pods 10.244.0.0/16 {
    pin 10.244.{$NODENET_INDEX}.0/24
    masquerade
}
network back 10.245.0.0/16 {
    pin 10.245.{$NODENET_INDEX}.0/24
}
`

// devicePatience allows for a handshake that is lost, and for a daemon's start.
const devicePatience = 2 * time.Minute

// stockDevice is a machine on the lab's LAN that runs wg-quick.
type stockDevice struct {
	*scenario.Workload
	s    *scenario.Scenario
	link string // also the name of its configuration
	addr string // in the cluster
}

func newStockDevice(s *scenario.Scenario, name, lan string) *stockDevice {
	return &stockDevice{Workload: s.Host(name, lan), s: s, link: fmt.Sprintf("%.3s%d", name, time.Now().UnixMilli()%1e9)}
}

// script runs with a /run of the device's own, and with a resolvconf that only keeps its input.
func (d *stockDevice) script(text string) (string, error) {
	d.s.File("script", fmt.Sprintf(`mkdir -p run-%[1]s; mount --bind run-%[1]s /run
resolvconf() { [ $1 != -a ] || cat >%[1]s.resolv; }; export -f resolvconf
link=%[1]s
%[2]s`, d.link, text))
	return d.Exec("unshare --mount bash -e script")
}

func (d *stockDevice) must(text string) string {
	d.s.T().Helper()
	out, err := d.script(text)
	if err != nil {
		d.s.T().Fatalf("on %s: %s: %v\n%s", d.Name, text, err, out)
	}
	return out
}

// up starts its configuration. wireguard-go ends with its link, and must not keep the test's pipes.
func (d *stockDevice) up() {
	d.s.T().Helper()
	d.addr = d.s.Match(d.s.Run(scenario.Machine, "cat "+d.link+".conf"), `^Address = (.*)/32$`)
	d.must("wg-quick up ./$link.conf >up.log 2>&1 || { cat up.log; exit 1; }")
}

// gets waits until a request is answered, and the server has seen the device's own address.
func (d *stockDevice) gets(to, server string) {
	d.s.T().Helper()
	d.s.Until(scenario.Machine, "ip netns exec "+d.Name+" curl -sS --max-time 2 http://"+to, server+" saw "+d.addr)
}

// losesAccess waits until a request of a workload or a device is no longer answered.
func losesAccess(s *scenario.Scenario, from *scenario.Workload, to string) {
	s.T().Helper()
	s.Eventually(from.Name+" does not reach "+to, devicePatience, func() error {
		if out, err := from.Exec("curl -sS --max-time 1 http://" + to); err == nil {
			return errors.New(out)
		}
		return nil
	})
}

func inNamespace(t *testing.T, name string, fn func() error) {
	t.Helper()
	if err := netns.In(filepath.Join("/run/netns", name), fn); err != nil {
		t.Fatalf("in %s: %v", name, err)
	}
}

// datagramPort is where each namespace listens, on all its addresses. A datagram shows a leak that has no way back.
const datagramPort = 9999

func datagramSocket(t *testing.T, namespace string) (c *net.UDPConn) {
	t.Helper()
	inNamespace(t, namespace, func() (err error) {
		c, err = net.ListenUDP("udp4", &net.UDPAddr{Port: datagramPort})
		return err
	})
	return c
}

// confined sends to each forbidden address, and fails if a socket gets that before the allowed address gets its own.
func (d *stockDevice) confined(when string, allowed *scenario.Workload, forbidden, namespaces []string) {
	t := d.s.T()
	t.Helper()
	var from *net.UDPConn
	inNamespace(t, d.Name, func() (err error) {
		from, err = net.ListenUDP("udp4", &net.UDPAddr{IP: net.ParseIP(d.addr)})
		return err
	})
	defer from.Close()
	var reading sync.WaitGroup
	defer reading.Wait()
	for _, name := range namespaces {
		c := datagramSocket(t, name)
		defer c.Close()
		reading.Go(func() {
			b := make([]byte, 64)
			if n, err := c.Read(b); err == nil {
				t.Errorf("%s: a datagram for %s has reached %s", when, b[:n], name)
			}
		})
	}
	last := datagramSocket(t, allowed.Name)
	defer last.Close()
	d.s.Eventually(when+", a workload is reached", devicePatience, func() error {
		for _, to := range append(forbidden, allowed.Addr) {
			if _, err := from.WriteToUDPAddrPort([]byte(to), netip.AddrPortFrom(netip.MustParseAddr(to), datagramPort)); err != nil {
				return err
			}
		}
		_ = last.SetReadDeadline(time.Now().Add(2 * time.Second))
		_, err := last.Read(make([]byte, 64))
		return err
	})
	out, _ := d.Exec("curl -sS -Z --parallel-immediate --max-time 1 --interface " + d.addr +
		" -w '%{url} %{num_connects} %{time_connect}\\n' http://{192.168.1.11,10.244.1.1,10.244.2.1}:7947 http://10.96.0.31")
	d.s.Want(out, `(?s)( 0\.0+\n.*){4}`)
}

// TestDevices: wg-quick with the printed configuration reaches its networks on both nodes and nothing else, also with
// AllowedIPs of its own (wg-easy/wg-easy#2517).
func TestDevices(t *testing.T) {
	for _, program := range []string{"wg-quick", "wg", "wireguard-go", "curl", "dig", "nft", "ping"} {
		needs.Program(t, program)
	}
	s := scenario.Up(t, lab.Options{Name: "dev", Nodes: 2, Nodefile: deviceNodefile, Encrypt: true})
	near, far := s.Workload(1, "near", ""), s.Workload(2, "far", "--label app=web")
	back1, back2 := s.Workload(1, "back1", "--network back"), s.Workload(2, "back2", "--network back --label app=db")
	for _, w := range []*scenario.Workload{near, far, back2} {
		w.Serve(80)
	}
	s.Run("node1", "nodectl service add web --vip 10.96.0.30 --port 80 --select app=web")
	s.Run("node1", "nodectl service add db --vip 10.96.0.31 --port 80 --select app=db")

	laptop, phone := newStockDevice(s, "laptop", "192.168.1.50"), newStockDevice(s, "phone", "192.168.1.51")
	s.Want(s.Fail("node1", "nodectl device add laptop"), "with --network: there are back, pods")
	s.Want(s.Shell("node2", "umask 077; nodectl device add laptop --node node1 --network pods --label role=admin >"+
		laptop.link+".conf"), `^added device laptop .* reaches pods through node1$`)
	s.Shell("node1", `umask 077; wg genkey >key
		nodectl device add phone --network pods,back --public-key "$(wg pubkey <key)" |
			sed "s|^# PrivateKey.*|PrivateKey = $(cat key)|" >`+phone.link+".conf")
	for _, d := range []*stockDevice{laptop, phone} {
		defer d.must("wg-quick down ./$link.conf || ! ip link show $link")
		d.up()
	}

	laptop.gets(near.Addr, "near")
	laptop.gets(far.Addr, "far")
	laptop.gets("10.96.0.30", "far")
	phone.gets("10.96.0.31", "back2")
	s.Want(s.Run(scenario.Machine, "cat "+laptop.link+".resolv"), `^nameserver 10\.96\.0\.10$`, `^search default\.svc\.`)
	dig := "ip netns exec laptop dig +short +tries=1 @10.96.0.10 "
	s.Until(scenario.Machine, dig+"web.default.svc.cluster.local", `^10\.96\.0\.30$`)
	s.Until(scenario.Machine, dig+"+tcp phone.default.pod.cluster.local", "^"+phone.addr+"$")
	far.Run("ping -c 1 -w 30 -s 3000 " + laptop.addr)
	s.Run("node1", "ping -c 1 -w 30 "+laptop.addr)
	s.Until("node2", "nodectl device ls", `^laptop +`+laptop.addr+` +node1 +pods +default +role=admin +\d\S+ ago +192\.168\.1\.50:`)
	s.Want(s.Run("node2", "nodectl ipam explain "+laptop.addr), "device laptop of node1")
	s.Want(s.Fail("node1", "nodectl detach laptop"), "nodectl device rm laptop")
	s.Want(s.Fail("node1", "nodectl leave --yes"), "nodectl device rm (laptop|phone)")
	private := s.Match(s.Run(scenario.Machine, "cat "+laptop.link+".conf"), `^PrivateKey = (.*)$`)
	s.Fail(scenario.Machine, "grep -rqF -D skip -e "+private+" "+s.Lab.Dir())

	laptop.must(`wg set $link peer "$(wg show $link peers)" allowed-ips 0.0.0.0/0
		ip route add default dev $link table 100; ip rule add from ` + laptop.addr + ` lookup 100`)
	tunnel := s.Match(s.Run("node2", "ip -4 -o address show nw-cluster"), `inet (\S+)/32`)
	confined := func(when string) {
		t.Helper()
		laptop.confined(when, far, []string{"192.168.1.11", "192.168.1.12", "10.244.1.1", "10.244.2.1", "10.244.1.255",
			"10.244.2.255", "10.245.1.1", "10.96.0.10", tunnel, back1.Addr, back2.Addr, phone.addr, "192.168.1.51",
			"203.0.113.10"}, []string{"dev-node1", "dev-node2", "back1", "back2", "phone", "dev-out"})
	}
	confined("with all rules")
	func() { // a stopped daemon cannot repair the rules
		for i := 1; i <= 2; i++ {
			n := s.Lab.Node(i)
			daemon, _ := os.FindProcess(n.Proc.PID)
			if err := daemon.Signal(syscall.SIGSTOP); err != nil {
				t.Fatal(err)
			}
			defer func() { _ = daemon.Signal(syscall.SIGCONT) }()
			s.Run(n.Name, "nft flush ruleset")
		}
		confined("after a flush")
	}()
	laptop.gets("10.96.0.30", "far")

	s.Shell("node1", `nodectl policy add -f - <<END
policy web {
    select app=web
    ingress {
        from labels role=admin
    }
}
policy admins {
    select role=admin
    egress {
        to labels app=web
    }
}
END`)
	phone.gets(near.Addr, "near")
	losesAccess(s, phone.Workload, "10.96.0.30")
	losesAccess(s, laptop.Workload, near.Addr)
	laptop.gets("10.96.0.30", "far")
	s.Want(s.Run("node1", "nodectl policy test --from laptop --to far:80"), `allowed$`, `node1 lets it pass`, `node2 lets it pass`)
	denied := s.Fail("node1", "nodectl policy test --from laptop --to back2:80")
	s.Want(denied, `is in no network of device laptop`)
	s.Reject(denied, "DIFFERS")
	s.Run("node1", "nodectl policy rm admins")
	s.Gone("node1", "nodectl status", "FAIL", "on no bridge")

	// A server gets an address in the range of the devices.
	s.Run("node2", "ip address add "+phone.addr+"/32 dev eth0")
	s.Until("node1", "sh -c 'nodectl status || true'", `^devices +FAIL\s+error: .*cut off: .* overlaps an address of node2`,
		`remove the address `+phone.addr+` from node2`)
	s.Run("node2", "ip address del "+phone.addr+"/32 dev eth0")
	s.Gone("node1", "nodectl status", "FAIL")
	s.Applied(1) // status is ahead of the kernel, which would keep the devices cut off
	phone.gets(near.Addr, "near")

	s.Run(scenario.Machine, "nodectl lab kill node1")
	confined("without the daemon")
	s.Until(scenario.Machine, dig+"web.default.svc.cluster.local", `^10\.96\.0\.30$`)
	s.Run(scenario.Machine, "nodectl lab start node1")
	laptop.gets("10.96.0.30", "far")

	s.Until("node2", "nodectl device ls", `^laptop .* ago`)
	s.Run("node2", "nodectl device rm laptop")
	laptop.Fail("curl -sS --max-time 1 http://" + near.Addr)
	s.Until("node2", "sh -c '! ip route get "+laptop.addr+"'", "No route to host")
	phone.gets(near.Addr, "near")

	for _, node := range []string{"node1", "node2"} { // with a relay it would refuse
		s.Until(node, "nodectl encryption status", `^node\d +alive +direct`)
	}
	s.Want(s.Run("node2", "nodectl encryption off"), `devices are cut off.*: phone$`)
	phone.Fail("curl -sS --max-time 1 http://" + near.Addr)
	s.Want(s.Run("node1", "nodectl device ls"), `^phone .* encryption is off`)
	s.Run("node2", "nodectl encryption on")
	phone.gets(near.Addr, "near")
}
