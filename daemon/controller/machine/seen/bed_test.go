package seen

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/base/arp"
	"nodenet/internal/paths/lanlink"
	"nodenet/internal/paths/neighbor"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/bubble"
	"nodenet/test/harness/fake"
)

var (
	ownMAC = macOf(0xff01)
	subnet = netip.MustParsePrefix("192.168.1.0/24")
	ip     = netip.MustParseAddr
)

func macOf(n int) neighbor.MAC { return neighbor.MAC{2, 0, 0, byte(n >> 16), byte(n >> 8), byte(n)} }

// at returns an address of the LAN.
func at(host byte) netip.Addr { return netip.AddrFrom4([4]byte{192, 168, 1, host}) }

// fakeLAN is a Kernel with eth0 at 192.168.1.11/24, and the machines on its cable.
type fakeLAN struct {
	mu        sync.Mutex
	machines  map[neighbor.MAC][]netip.Addr // that respond to requests
	entries   []kernelEntry
	sockets   []*fakeSocket
	sent      []time.Time
	reads     int // of links and neighbours
	listenErr error
	detached  bool // eth0 is on no LAN
}

type kernelEntry struct {
	lanlink.Neighbor
	confirmed time.Time
}

type fakeSocket struct {
	lan    *fakeLAN
	frames chan neighbor.Frame
}

func (l *fakeLAN) Links(lanlink.Known) ([]neighbor.Link, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reads++
	if l.detached {
		return nil, nil
	}
	return []neighbor.Link{{Index: 2, Name: "eth0", MAC: ownMAC, Up: true,
		Addrs: []netip.Prefix{netip.PrefixFrom(at(11), 24), netip.MustParsePrefix("10.0.0.11/16")}}}, nil
}

func (l *fakeLAN) Neighbors() (list []lanlink.Neighbor, _ error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reads++
	for _, e := range l.entries {
		e.Age = time.Since(e.confirmed)
		list = append(list, e.Neighbor)
	}
	return list, nil
}

func (l *fakeLAN) Listen(_ neighbor.Link, receive func(neighbor.Frame, error)) (neighbor.Socket, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.listenErr != nil {
		return nil, l.listenErr
	}
	s := &fakeSocket{l, make(chan neighbor.Frame, 256)}
	l.sockets = append(l.sockets, s)
	go func() {
		for f := range s.frames {
			receive(f, nil)
		}
	}()
	return s, nil
}

func (s *fakeSocket) Close() {
	s.lan.mu.Lock()
	defer s.lan.mu.Unlock()
	s.lan.sockets = slices.DeleteFunc(s.lan.sockets, func(x *fakeSocket) bool { return x == s })
	close(s.frames)
}

func (s *fakeSocket) Send(f neighbor.Frame) error {
	m, err := neighbor.Parse(&f)
	s.lan.mu.Lock()
	defer s.lan.mu.Unlock()
	s.lan.sent = append(s.lan.sent, time.Now())
	for mac, addrs := range s.lan.machines {
		if slices.Contains(addrs, m.Addr) && (f.To == mac || f.To == neighbor.Broadcast) {
			s.lan.deliver(arp.Reply(mac, m.Addr, m.MAC, at(11)))
		}
	}
	return err
}

// deliver drops a packet for which a socket has no room. l.mu is held.
func (l *fakeLAN) deliver(packet []byte) {
	for _, s := range l.sockets {
		select {
		case s.frames <- neighbor.Frame{Proto: unix.ETH_P_ARP, Payload: packet}:
		default:
		}
	}
}

// locked changes or reads the LAN.
func (l *fakeLAN) locked(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
}

// bed is node1 with a running Watcher, in a bubble of package synctest.
type bed struct {
	*fake.Env
	*fakeLAN
	t      *testing.T
	w      *Watcher
	budget *neighbor.Budget
	skew   atomic.Int64 // of the wall clock
	stop   func()
}

// inBed runs a test of a node that serves no LAN yet.
func inBed(t *testing.T, test func(*bed)) {
	bubble.Test(t, func(t *testing.T) {
		b := newBed(t)
		b.start()
		test(b)
	})
}

func newBed(t *testing.T) *bed {
	b := &bed{Env: fake.New(t), fakeLAN: &fakeLAN{machines: map[neighbor.MAC][]netip.Addr{}}, t: t}
	b.Now = func() time.Time { return time.Now().Add(time.Duration(b.skew.Load())) }
	b.Put(state.Put(state.Owner, state.KindNode, "self", nodeAt("node1", 11, ownMAC)))
	return b
}

func nodeAt(name string, host byte, mac neighbor.MAC) state.Node {
	return state.Node{Name: name, Advertise: at(host), Features: state.Features(),
		LANs: []state.LAN{{Addr: netip.PrefixFrom(at(host), 24), MAC: mac[:]}}}
}

func (b *bed) start() {
	w := New(Options{Env: b.Env.Env, Dir: b.Dir, Kernel: b.fakeLAN, Budget: b.budget})
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	go func() { done <- w.Run(ctx) }()
	b.w = w
	b.stop = sync.OnceFunc(func() {
		cancel()
		must(b.t, <-done)
		synctest.Wait()
	})
	b.t.Cleanup(b.stop)
	synctest.Wait()
}

func (b *bed) restart() {
	b.stop()
	b.start()
}

// store adds a machine, which also makes the node watch.
func (b *bed) store(name string, macs ...neighbor.MAC) {
	m := spec.Machine{ID: spec.MachineID(macs[0].String(), netip.Addr{}), Name: name}
	for _, mac := range macs {
		m.MACs = append(m.MACs, mac.String())
	}
	b.Put(state.Put(state.Cluster, state.KindMachine, m.ID, m))
	synctest.Wait()
}

func (b *bed) watch() { b.store("", macOf(0xfffe)) }

// plug gives a machine addresses, of which it says nothing. Without any, it is switched off.
func (b *bed) plug(mac neighbor.MAC, addrs ...netip.Addr) {
	b.locked(func() { b.machines[mac] = addrs })
}

// talk has a machine ask for the router, and lets a second pass.
func (b *bed) talk(mac neighbor.MAC, from netip.Addr) {
	b.locked(func() { b.deliver(arp.Request(mac, from, at(1))) })
	b.pass(time.Second)
}

// use plugs a machine in, and has it talk from each address.
func (b *bed) use(mac neighbor.MAC, addrs ...netip.Addr) {
	b.plug(mac, addrs...)
	for _, a := range addrs {
		b.talk(mac, a)
	}
}

// kernelHas adds an entry of eth0 that was confirmed some time ago.
func (b *bed) kernelHas(mac neighbor.MAC, a netip.Addr, age time.Duration) {
	b.locked(func() {
		b.entries = slices.DeleteFunc(b.entries, func(e kernelEntry) bool { return e.Addr == a })
		b.entries = append(b.entries, kernelEntry{lanlink.Neighbor{Link: 2, Addr: a, MAC: mac}, time.Now().Add(-age)})
	})
}

func (b *bed) pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (b *bed) all() []Sighting {
	b.t.Helper()
	list, missing := b.w.All(b.t.Context())
	if len(missing) > 0 {
		b.t.Fatalf("missing: %v", missing)
	}
	return list
}

func (b *bed) sighting(mac neighbor.MAC) Sighting {
	b.t.Helper()
	for _, s := range b.all() {
		if s.MAC == mac.String() {
			return s
		}
	}
	b.t.Fatalf("%s is not listed", mac)
	return Sighting{}
}

// brief has the last byte of each MAC with its addresses. Former ones are in brackets, and a conflict has a "!".
func brief(list []Sighting) string {
	var rows []string
	for _, s := range list {
		row := s.MAC[15:] + ":"
		for _, a := range s.Addrs {
			text := strings.TrimPrefix(a.Addr.String(), "192.168.1")
			if a.Conflict {
				text += "!"
			}
			if a.Former {
				text = "(" + text + ")"
			}
			row += " " + text
		}
		rows = append(rows, row)
	}
	return strings.Join(rows, ", ")
}

func (b *bed) want(rows string) {
	b.t.Helper()
	if got := brief(b.all()); got != rows {
		b.t.Errorf("sightings:\n got %s\nwant %s", got, rows)
	}
}

func (b *bed) problems() (texts []string) {
	for _, p := range b.w.Status().Problems {
		texts = append(texts, fmt.Sprintf("%s: %s", p.Code, p.Text))
	}
	return texts
}

func (b *bed) wantProblems(texts ...string) {
	b.t.Helper()
	if got := b.problems(); !slices.Equal(got, texts) {
		b.t.Errorf("problems:\n got %q\nwant %q", got, texts)
	}
}

// calm fails if there is a problem at any time in a minute.
func (b *bed) calm() {
	b.t.Helper()
	for range 120 {
		if b.pass(time.Second / 2); len(b.problems()) > 0 {
			b.t.Fatalf("problems: %q", b.problems())
		}
	}
}

// fakePeers passes calls to the handlers of Watchers. A node without one does not respond.
type fakePeers struct {
	mu       sync.Mutex
	watchers map[state.NodeID]*Watcher
	called   []state.NodeID
}

func (p *fakePeers) Call(ctx context.Context, to state.NodeID, method string, req []byte) ([]byte, error) {
	p.mu.Lock()
	p.called = append(p.called, to)
	w := p.watchers[to]
	p.mu.Unlock()
	if w == nil {
		<-ctx.Done()
		return nil, errors.New("no response")
	}
	return w.Handlers()[method](ctx, "", req)
}

func (*fakePeers) Synced() <-chan struct{} { return nil }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
