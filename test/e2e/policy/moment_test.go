package policy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"nodenet/internal/base/netns"
	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

const (
	momentNodefile = "network pods 10.244.0.0/16 fd00:10:244::/112 {\n pin 10.244.{$NODENET_INDEX}.0/24\n}\n"
	dbAddr         = "10.244.1.50"
	attachDB       = "nodectl attach --netns db --label app=db --resolv-conf none --ip " + dbAddr
	dbPolicy       = "policy db {\n select app=db\n ingress {\n from labels app=web\n %s\n }\n}\n"
)

var dbSockets = []string{dbAddr + ":7000", "[fd00:10:244::132]:7000"}

// traffic has servers, and clients that send to them without pause. Each message names its flow.
type traffic struct {
	*scenario.Scenario
	ctx     context.Context
	running sync.WaitGroup

	mu       sync.Mutex
	arrived  map[string]int // by server and flow
	answered map[string]int // by flow
	allowed  []string

	replying sync.RWMutex
	muted    string // a flow
}

func newTraffic(t *testing.T) *traffic {
	tr := &traffic{Scenario: scenario.Up(t, lab.Options{Nodes: 2, Nodefile: momentNodefile}), ctx: t.Context(),
		arrived: map[string]int{}, answered: map[string]int{}}
	t.Cleanup(tr.running.Wait)
	return tr
}

func (tr *traffic) must(err error) {
	tr.T().Helper()
	if err != nil {
		tr.T().Fatal(err)
	}
}

func (tr *traffic) count(m map[string]int, key string) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	m[key]++
}

func (tr *traffic) closeAtEnd(c io.Closer) { tr.running.Go(func() { <-tr.ctx.Done(); _ = c.Close() }) }

// serve creates a namespace with an echo server, which listens before the namespace has an interface.
func (tr *traffic) serve(name string) {
	tr.Netns(name)
	var udp net.PacketConn
	var tcp net.Listener
	tr.must(netns.In("/run/netns/"+name, func() (err error) {
		if udp, err = net.ListenPacket("udp", "[::]:7000"); err == nil {
			tcp, err = net.Listen("tcp", "[::]:7000")
		}
		return err
	}))
	tr.closeAtEnd(udp)
	tr.closeAtEnd(tcp)
	tr.running.Go(func() {
		for b := make([]byte, 128); tr.ctx.Err() == nil; {
			if n, from, err := udp.ReadFrom(b); err == nil {
				tr.count(tr.arrived, name+" got "+string(b[:n]))
				tr.reply(udp, b[:n], from)
			}
		}
	})
	tr.running.Go(func() {
		for c, err := tcp.Accept(); err == nil; c, err = tcp.Accept() {
			tr.running.Go(func() {
				_ = c.SetDeadline(time.Now().Add(time.Second))
				b := make([]byte, 128)
				n, _ := c.Read(b)
				tr.count(tr.arrived, name+" got "+string(b[:n]))
				_ = c.Close()
			})
		}
	})
}

func (tr *traffic) reply(udp net.PacketConn, flow []byte, to net.Addr) {
	tr.replying.RLock()
	defer tr.replying.RUnlock()
	if string(flow) != tr.muted {
		_, _ = udp.WriteTo(flow, to)
	}
}

// mute ends the replies to a UDP flow. A reply after the flow is cut would open a new one from the server, which the
// policy allows, and the client's messages would pass as its replies.
func (tr *traffic) mute(flow string) {
	tr.replying.Lock()
	defer tr.replying.Unlock()
	tr.muted = flow
}

// send starts one lasting UDP flow and a series of TCP connections to each socket. verdict is allowed or denied.
func (tr *traffic) send(verdict string, w *scenario.Workload, sockets ...string) {
	for _, to := range sockets {
		flow := verdict + " " + w.Name + " to " + to
		if verdict == "allowed" {
			tr.allowed = append(tr.allowed, flow+"/udp", flow+"/tcp")
		}
		var udp net.Conn
		tr.Eventually("a socket for "+flow, time.Minute, func() error {
			return w.Do(func() (err error) { udp, err = net.Dial("udp", to); return err })
		})
		tr.closeAtEnd(udp)
		tr.repeat(2*time.Millisecond, func() { _, _ = io.WriteString(udp, flow+"/udp") })
		tr.repeat(0, func() {
			if _, err := udp.Read(make([]byte, 128)); err == nil {
				tr.count(tr.answered, flow+"/udp")
			}
		})
		tr.repeat(20*time.Millisecond, func() {
			_ = w.Do(func() error {
				c, err := net.DialTimeout("tcp", to, 200*time.Millisecond)
				if err != nil {
					return err
				}
				tr.count(tr.answered, flow+"/tcp")
				_, _ = io.WriteString(c, flow+"/tcp")
				return c.Close()
			})
		})
	}
}

func (tr *traffic) repeat(interval time.Duration, do func()) {
	tr.running.Go(func() {
		for ; tr.ctx.Err() == nil; time.Sleep(interval) {
			do()
		}
	})
}

// works waits until flows are answered again.
func (tr *traffic) works(when string, flows ...string) {
	tr.T().Helper()
	tr.mu.Lock()
	clear(tr.answered)
	tr.mu.Unlock()
	tr.Eventually("the clients work "+when, time.Minute, func() error {
		tr.mu.Lock()
		defer tr.mu.Unlock()
		if i := slices.IndexFunc(flows, func(f string) bool { return tr.answered[f] < 3 }); i >= 0 {
			return errors.New("no answer: " + flows[i])
		}
		return nil
	})
}

// leaks returns the denied messages since the last call, once the allowed clients have been answered.
func (tr *traffic) leaks(when string) (err error) {
	tr.T().Helper()
	tr.works(when, tr.allowed...)
	tr.mu.Lock()
	defer tr.mu.Unlock()
	for what, n := range tr.arrived {
		if strings.HasPrefix(what, "db got denied") || strings.Contains(what, "got denied db") {
			err = errors.Join(err, fmt.Errorf("%s: %s, %d times", when, what, n))
		}
	}
	clear(tr.arrived)
	return err
}

func (tr *traffic) holds(when string) {
	tr.T().Helper()
	if err := tr.leaks(when); err != nil {
		tr.T().Error(err)
	}
}

func (tr *traffic) addPolicy(node, text string) {
	tr.File("policy", text)
	tr.Run(node, "nodectl policy add -f policy")
}

func (tr *traffic) frozen(node int, while func()) {
	pid := tr.Lab.Node(node).Proc.PID
	tr.must(syscall.Kill(pid, syscall.SIGSTOP))
	defer func() { _ = syscall.Kill(pid, syscall.SIGCONT) }()
	while()
}

// restart stops the daemon of node1, and starts it after a function.
func (tr *traffic) restart(by syscall.Signal, between func()) {
	tr.must(tr.Lab.Kill(tr.ctx, "node1", by))
	between()
	tr.must(tr.Lab.Start(tr.ctx, "node1"))
	tr.Until("node1", "nodectl status", `^lb +(ok|warn .*they stay until)`)
}

// TestPolicyHoldsAtEveryMoment: through each transition of a workload, a policy and the daemon, no packet of a denied
// client arrives, and the allowed clients work.
func TestPolicyHoldsAtEveryMoment(t *testing.T) {
	for _, netfilter := range []string{"0", "1"} {
		t.Run("br_netfilter="+netfilter, func(t *testing.T) { transitions(newTraffic(t), netfilter) })
	}
}

func transitions(tr *traffic, netfilter string) {
	for _, table := range []string{"iptables", "ip6tables"} {
		tr.Run("node1", "sysctl -w net.bridge.bridge-nf-call-"+table+"="+netfilter)
	}
	near, far, pc := tr.Workload(1, "near", ""), tr.Workload(2, "far", ""), tr.Host("pc", "192.168.1.50")
	pc.Run("ip route add 10.244.0.0/16 via 192.168.1.11")
	tr.Run("node1", "nodectl trust add 192.168.1.50")
	tr.send("allowed", tr.Workload(1, "web1", "--label app=web"), dbSockets...)
	tr.send("allowed", tr.Workload(2, "web2", "--label app=web"), dbSockets...)
	tr.send("denied", near, dbSockets...)
	tr.send("denied", far, dbSockets...)
	tr.send("denied", pc, dbSockets[0])
	tr.serve("db")
	tr.serve("open")
	state := tr.Lab.Node(1).Dir + "/state/state.db"
	tr.restart(syscall.SIGTERM, func() { tr.Run(scenario.Machine, "cp "+state+" older.db") })
	tr.addPolicy("node1", fmt.Sprintf(dbPolicy, "port 7000\n port 7000/udp")+"policy web {\n select app=web\n deny ingress\n}\n")

	for range 3 {
		tr.Run("node1", attachDB)
		tr.holds("after attach")
		tr.Run("node1", "nodectl detach db")
		tr.Run("node1", "ip neighbour flush dev nn-pods") // packets now queue for the address
	}
	tr.Run("node1", "nodectl attach --netns open --resolv-conf none --ip "+dbAddr)
	tr.works("with an open workload", "denied far to "+dbSockets[0]+"/udp", "denied far to "+dbSockets[1]+"/udp")
	tr.Run("node1", "nodectl detach open")
	tr.Run("node1", attachDB)
	tr.holds("at the address of an open workload")

	former := tr.Workload(2, "former", "--label app=web --ip 10.244.2.77")
	tr.send("denied", former, dbSockets[0])
	tr.works("with the label", "denied former to "+dbSockets[0]+"/udp")
	tr.mute("denied former to " + dbSockets[0] + "/udp")
	tr.Run("node2", "nodectl detach former")
	tr.Gone("node1", "nodectl endpoints", "^former")
	tr.Applied(1)
	tr.Eventually("its last messages have arrived", time.Minute, func() error { return tr.leaks("meanwhile") })
	tr.Run("node2", "nodectl attach --netns former --ip 10.244.2.77")
	tr.holds("from the address and port of an allowed client")

	for _, name := range []string{"db", "near"} {
		tr.Run(scenario.Machine, fmt.Sprintf("ip -n %s address add fe80::%d/64 dev eth0 nodad", name, len(name)))
	}
	tr.send("denied", near, "[fe80::2%"+tr.Match(near.Run("ip -o link show eth0"), `^(\d+):`)+"]:7000")
	tr.holds("at a link-local address")

	tr.addPolicy("node2", fmt.Sprintf(dbPolicy, ""))
	tr.addPolicy("node2", "policy more {\n select app=db\n deny ingress egress\n}\n")
	tr.Until("node1", "nodectl policy rm more")
	tr.Run("node1", "nodectl network add back 10.245.0.0/16 --internal") // replaces rules
	tr.holds("while policies and networks change")

	tr.frozen(1, func() {
		tr.Run("node1", "nft flush ruleset")
		tr.holds("after a flush")
	})
	tr.Until("node1", "nft list chain inet nodenet permit")
	tr.holds("after the repair")

	tr.must(tr.Lab.WaitConverged(tr.ctx))
	for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
		tr.restart(signal, func() { tr.holds("without a daemon") })
		tr.holds("after a restart")
	}
	tr.must(tr.Lab.WaitConverged(tr.ctx))
	tr.restart(syscall.SIGKILL, func() { tr.Run(scenario.Machine, "cp older.db "+state) })
	tr.Until("node1", "nodectl policy ls", `^db\.default`)
	tr.holds("after a start from a state without the policy and the workload")
	tr.Run("node1", "nodectl detach db")
}

// TestOlderStateWithoutPeer: the kernel's newer policy stays for as long as no peer answers. It stays after that for
// a workload that the older state lacks, whose record the node has discarded by then.
func TestOlderStateWithoutPeer(t *testing.T) {
	for name, recorded := range map[string]bool{"with the workload": true, "without it": false} {
		t.Run(name, func(t *testing.T) { olderState(newTraffic(t), recorded) })
	}
}

func olderState(tr *traffic, recorded bool) {
	tr.serve("db")
	if recorded {
		tr.Run("node1", attachDB)
	}
	web, other := tr.Workload(1, "web", "--label app=web"), tr.Workload(1, "other", "")
	state := tr.Lab.Node(1).Dir + "/state/state.db"
	tr.restart(syscall.SIGTERM, func() { tr.Run(scenario.Machine, "cp "+state+" older.db") })
	if !recorded {
		tr.Run("node1", attachDB)
	}
	tr.addPolicy("node2", fmt.Sprintf(dbPolicy, ""))
	tr.Until("node1", "nft list map inet nodenet polin", dbAddr)
	tr.send("allowed", web, dbSockets...)
	tr.send("denied", other, dbSockets...)
	tr.frozen(2, func() {
		tr.restart(syscall.SIGKILL, func() { tr.Run(scenario.Machine, "cp older.db "+state) })
		tr.Workload(1, "later", "")
		tr.holds("without a peer")
		tr.Want(tr.Run("node1", "nodectl status"), "they stay until a peer is reached")
	})
	tr.Gone("node1", "nodectl status", "they stay until")
	tr.holds("after the sync")
	if !recorded {
		tr.restart(syscall.SIGTERM, func() {})
		tr.Until("node1", "nodectl wait --converged --timeout 5s")
		tr.Until("node1", "nodectl status", "have lost their records")
		tr.holds("after another start")
		return
	}
	tr.Run("node1", "nodectl policy rm db")
	tr.works("without the policy", "denied other to "+dbSockets[0]+"/tcp")
	tr.Run("node1", "nodectl detach db")
}

// TestGapLeavesNoConnection: no rule can hold if the daemon is stopped during a flush, or while a policy is added. Its
// start ends the denied connections of that time, although the server goes on sending, and keeps the allowed ones.
func TestGapLeavesNoConnection(t *testing.T) {
	tr := newTraffic(t)
	db := tr.Workload(1, "db", "--label app=db --ip "+dbAddr)
	web, other := tr.Workload(2, "web", "--label app=web"), tr.Workload(2, "other", "")
	var l net.Listener
	tr.must(db.Do(func() (err error) { l, err = net.Listen("tcp", "[::]:7000"); return err }))
	tr.closeAtEnd(l)
	tr.Until(scenario.Machine, "ip netns exec other ping -c1 -W1 "+dbAddr)
	type connection struct {
		client, server net.Conn
		allowed        bool
	}
	for _, gap := range []func(){
		func() { tr.addPolicy("node2", fmt.Sprintf(dbPolicy, "port 7000")) },
		func() { tr.Run("node1", "nft flush ruleset") },
	} {
		var open []connection
		tr.restart(syscall.SIGTERM, func() {
			gap()
			for _, to := range dbSockets {
				for _, w := range []*scenario.Workload{web, other} {
					c := connection{allowed: w == web}
					tr.must(w.Do(func() (err error) {
						if c.client, err = net.DialTCP("tcp", nil, net.TCPAddrFromAddrPort(netip.MustParseAddrPort(to))); err == nil {
							c.server, err = l.Accept()
						}
						return err
					}))
					tr.closeAtEnd(c.client)
					tr.closeAtEnd(c.server)
					open = append(open, c)
				}
			}
		})
		tr.Until("node1", "nodectl policy ls", `^db\.default`)
		tr.must(tr.Lab.WaitConverged(tr.ctx))
		for _, c := range open {
			tr.Eventually(fmt.Sprintf("the connection of %s works: %t", c.client.LocalAddr(), c.allowed), 20*time.Second, func() error {
				for _, ends := range [][2]net.Conn{{c.server, c.client}, {c.client, c.server}} {
					_, _ = ends[0].Write([]byte{1})
					_ = ends[1].SetReadDeadline(time.Now().Add(300 * time.Millisecond))
					if _, err := ends[1].Read(make([]byte, 64)); errors.Is(err, os.ErrDeadlineExceeded) == c.allowed {
						return fmt.Errorf("read at %s: %v", ends[1].LocalAddr(), err)
					}
				}
				return nil
			})
		}
	}
}

// TestEgressHoldsFromFirstPacket: a program that already runs in the namespace sends nothing past its policy.
func TestEgressHoldsFromFirstPacket(t *testing.T) {
	tr := newTraffic(t)
	tr.serve("open")
	tr.Run("node1", "nodectl attach --netns open --resolv-conf none --ip 10.244.1.60")
	tr.send("allowed", tr.Workload(1, "web", ""), "10.244.1.60:7000")
	tr.addPolicy("node1", "policy db {\n select app=db\n deny egress\n}\n")
	tr.Netns("db")
	var udp *net.UDPConn
	tr.must(netns.In("/run/netns/db", func() (err error) { udp, err = net.ListenUDP("udp4", nil); return err }))
	tr.closeAtEnd(udp)
	tr.repeat(100*time.Microsecond, func() {
		_, _ = udp.WriteToUDPAddrPort([]byte("denied db"), netip.MustParseAddrPort("10.244.1.60:7000"))
	})
	for range 5 {
		tr.Run("node1", attachDB)
		tr.Run("node1", "nodectl detach db")
		tr.holds("around attach and detach")
	}
	tr.Run("node1", "nodectl detach open")
}
