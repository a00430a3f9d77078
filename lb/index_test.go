package lb

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"pgregory.net/rapid"

	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/spec"
	"nodenet/test/harness/bubble"
)

// world is what views are made of. Services are replaced, never changed in
// place, as in real views.
type world struct {
	rev       uint64
	local     Local
	nodes     []state.NodeView
	networks  []state.NetworkView
	publishes []spec.Publish
	endpoints map[string]*state.EndpointView
	services  map[string]*state.ServiceView
}

func newWorld() *world {
	v := testView()
	return &world{rev: 1, local: testLocal(), networks: v.Networks,
		nodes:     []state.NodeView{{ID: selfID, Self: true, Node: state.Node{Zone: "a"}}},
		endpoints: map[string]*state.EndpointView{}, services: map[string]*state.ServiceView{}}
}

func (w *world) view() *state.View {
	v := state.View{Rev: w.rev, Self: selfID, Nodes: w.nodes, Networks: slices.Clone(w.networks), Publishes: slices.Clone(w.publishes)}
	var es []*state.EndpointView
	var ss []*state.ServiceView
	for _, e := range w.endpoints {
		es = append(es, e)
	}
	for _, s := range w.services {
		ss = append(ss, s)
	}
	return state.NewView(v, es, ss)
}

// mutate changes one thing and reports whether services alone can follow it.
func (w *world) mutate(t *rapid.T) (small bool) {
	w.rev++
	switch what := rapid.IntRange(0, 15).Draw(t, "what"); {
	case what > 11:
		w.mutateNodes(t)
		return true
	case what < 8: // a service comes, changes or goes
		i := rapid.IntRange(0, 6).Draw(t, "service")
		name := fmt.Sprintf("s%d", i)
		if rapid.IntRange(0, 4).Draw(t, "gone") == 0 {
			delete(w.services, name)
			return true
		}
		// Some share addresses, ports and node ports; some are not balanced.
		vip := rapid.SampledFrom([]string{"10.96.1.1", "10.96.1.2", fmt.Sprintf("10.96.1.%d", i+1), "10.96.0.10", "203.0.113.1", "2001:db8::1", ""}).Draw(t, "vip")
		s := svc(name, vip, "tcp", 80, 0)
		s.Ports = nil
		if rapid.Bool().Draw(t, "dual") {
			s.VIP6 = addr(rapid.SampledFrom([]string{"fd00:10:96::1:1", fmt.Sprintf("fd00:10:96::1:%d", i+1), "2001:db8::2"}).Draw(t, "vip6"))
		}
		for range rapid.IntRange(1, 3).Draw(t, "ports") {
			s.Ports = append(s.Ports, spec.ServicePort{
				Protocol: rapid.SampledFrom([]string{"tcp", "udp", "sctp"}).Draw(t, "proto"),
				Port:     rapid.SampledFrom([]uint16{80, 81}).Draw(t, "port"),
				NodePort: rapid.SampledFrom([]uint16{0, 0, 30001, 30002, 99}).Draw(t, "nodeport"),
			})
		}
		for _, n := range rapid.SliceOfNDistinct(rapid.IntRange(1, 14), 0, 7, rapid.ID).Draw(t, "backends") {
			b := state.BackendOf{Addr: netip.AddrFrom4([4]byte{10, 244, byte(n % 2), byte(n)}), Node: selfID, Ready: n != 14}
			if n%2 == 1 {
				b.Node = otherID
			}
			if id := fmt.Sprintf("e%d", n); w.endpoints[id] != nil {
				b.Endpoint = id
			}
			if n%3 == 0 {
				b.Addr = twin(b.Addr)
			}
			switch rapid.IntRange(0, 9).Draw(t, "state") {
			case 0:
				b.Ready, b.Draining = false, true
			case 1:
				b.Ready, b.Failed = false, true
			}
			b.Weight = rapid.SampledFrom([]uint16{0, 1, 2, 3, 256}).Draw(t, "weight")
			for range s.Ports {
				b.Targets = append(b.Targets, rapid.SampledFrom([]uint16{8080, 8080, 5353, 0}).Draw(t, "target"))
			}
			s.Backends = append(s.Backends, b)
		}
		options(t, s)
		w.services[name] = s
		return true
	case what == 8: // an endpoint comes, or goes with those that show it
		n := rapid.IntRange(1, 7).Draw(t, "endpoint")*2 - 1
		id := fmt.Sprintf("e%d", n)
		if w.endpoints[id] == nil {
			network := rapid.SampledFrom([]string{"pods", "lab"}).Draw(t, "network")
			w.endpoints[id] = &state.EndpointView{Endpoint: &state.Endpoint{ID: id, Network: network}, Owner: otherID}
			return true
		}
		for _, s := range w.services {
			if slices.ContainsFunc(s.Backends, func(b state.BackendOf) bool { return b.Endpoint == id }) {
				return true
			}
		}
		delete(w.endpoints, id)
		return true
	case what == 9: // an endpoint moves under services that do not show it
		for _, id := range []string{"e1", "e3", "e5"} {
			if e := w.endpoints[id]; e != nil {
				network := map[string]string{"pods": "lab", "lab": "pods"}[e.Network]
				w.endpoints[id] = &state.EndpointView{Endpoint: &state.Endpoint{ID: id, Network: network}, Owner: otherID}
				return false
			}
		}
		return true
	case what == 10:
		w.publishes = nil
		for i := range rapid.IntRange(0, 4).Draw(t, "publishes") {
			host := rapid.SampledFrom([]string{"", "192.0.2.11", "198.51.100.1", "127.0.0.1"}).Draw(t, "host")
			if rapid.Bool().Draw(t, "six") {
				host6 := rapid.SampledFrom([]string{"", "::", "2001:db8::11", "::1", "127.0.0.1", "192.0.2.11"}).Draw(t, "host6")
				w.publishes = append(w.publishes, pub(host6, "udp", uint16(8000+i%3), fmt.Sprintf("[fd00:10:244::%d]:8080", 2+i%2)))
				continue
			}
			w.publishes = append(w.publishes, pub(host, rapid.SampledFrom([]string{"tcp", "udp", "sctp"}).Draw(t, "proto"),
				uint16(8000+i%3), fmt.Sprintf("10.244.%d.%d:8080", i%2, rapid.IntRange(1, 5).Draw(t, "target"))))
		}
		return true
	}
	switch rapid.IntRange(0, 4).Draw(t, "base") {
	case 4:
		w.local.Range6 = rapid.SampledFrom([]netip.Prefix{pfx("fd00:10:96::/108"), {}}).Draw(t, "range6")
	case 0:
		w.local.Bridges = testLocal().Bridges[:rapid.IntRange(1, 3).Draw(t, "bridges")]
	case 1:
		w.local.Resolver = rapid.SampledFrom([]netip.Addr{addr("10.96.0.10"), addr("10.96.1.2")}).Draw(t, "resolver")
	case 2:
		w.local.NodePortLast = rapid.SampledFrom([]uint16{30001, 32767}).Draw(t, "last")
	case 3:
		w.networks = slices.Clone(w.networks)
		w.networks[0].Overlay = rapid.SampledFrom([]string{spec.OverlayNone, spec.OverlayVXLAN}).Draw(t, "overlay")
	}
	return false
}

// mutateNodes changes another node, or the blocks and addresses of this one.
func (w *world) mutateNodes(t *rapid.T) {
	blocks := rapid.SliceOfNDistinct(rapid.SampledFrom([]netip.Prefix{pfx("10.244.0.0/24"), pfx("10.244.1.0/29"),
		pfx("10.244.1.8/29"), pfx("fd00:10:244::/120")}), 0, 3, rapid.ID).Draw(t, "blocks")
	addrs := rapid.SliceOfNDistinct(rapid.SampledFrom([]netip.Addr{addr("192.0.2.11"), addr("198.51.100.1"),
		addr("10.244.1.1"), addr("fd00:10:244::1")}), 1, 3, rapid.ID).Draw(t, "addresses")
	switch rapid.IntRange(0, 5).Draw(t, "of nodes") {
	case 0:
		w.local.Bridges, w.networks = slices.Clone(w.local.Bridges), slices.Clone(w.networks)
		w.local.Bridges[0].Own, w.networks[0].Own = blocks, blocks
	case 1:
		w.local.NodeAddrs = addrs
	case 2:
		w.local.StandIns = addrs
	case 3:
		w.local.Bridges = slices.Clone(w.local.Bridges)
		w.local.Bridges[0].Arrived = []netip.Prefix{host(addrs[0])}
	case 4:
		w.nodes = w.nodes[:1]
	default:
		standing := rapid.SampledFrom([]state.Standing{state.Fit, state.Withdrawn}).Draw(t, "standing")
		n := state.NodeView{ID: otherID, Verdict: state.Verdict{Standing: standing}, Node: state.Node{Addrs: addrs,
			VTEPMAC: otherID.VTEPMAC(), Zone: rapid.SampledFrom([]string{"a", "b"}).Draw(t, "zone")}}
		for _, p := range blocks {
			n.Blocks = append(n.Blocks, state.Block{Network: "pods", Prefix: p})
		}
		w.nodes = []state.NodeView{w.nodes[0], n}
	}
}

// options draws what else a service can ask for.
func options(t *rapid.T, s *state.ServiceView) {
	policy := rapid.SampledFrom([]string{spec.PolicyAll, spec.PolicyAll, spec.PolicyLocal, spec.PolicyPreferNode, spec.PolicyPreferZone})
	s.Balance = rapid.SampledFrom([]string{spec.BalanceRandom, spec.BalanceRandom, spec.BalanceRandom, spec.BalanceSource, spec.BalanceSource, spec.BalanceMaglev}).Draw(t, "balance")
	s.Affinity = rapid.SampledFrom([]spec.Duration{0, 0, seconds(60), seconds(10800)}).Draw(t, "affinity")
	s.Inside, s.Outside = policy.Draw(t, "inside"), policy.Draw(t, "outside")
	for _, a := range rapid.SliceOfN(rapid.SampledFrom([]string{"203.0.113.1", "203.0.113.2", "2001:db8:113::1", "10.96.9.9", "192.0.2.11"}), 0, 2).Draw(t, "external") {
		s.Addresses = append(s.Addresses, addr(a))
	}
	for _, p := range rapid.SliceOfN(rapid.SampledFrom([]string{"192.0.2.0/24", "192.0.2.0/28", "198.51.100.7/32", "2001:db8::/64", "0.0.0.0/0"}), 0, 2).Draw(t, "sources") {
		s.Sources = append(s.Sources, pfx(p))
	}
	for _, p := range rapid.SliceOfN(rapid.SampledFrom([]string{"192.0.2.11/32", "192.0.2.0/25", "::/0"}), 0, 1).Draw(t, "on") {
		s.NodeAddrs = append(s.NodeAddrs, pfx(p))
	}
	for i := range s.Ports {
		if p := &s.Ports[i]; rapid.IntRange(0, 3).Draw(t, "range") == 0 {
			p.NodePort = 0
			p.Last = p.Port + rapid.SampledFrom([]uint16{1, 3}).Draw(t, "last")
			for b := range s.Backends {
				if rapid.Bool().Draw(t, "straight") {
					s.Backends[b].Targets[i] = p.Port
				}
			}
		}
	}
}

// TestIndexAgrees: whatever changes in whatever order, and whatever fails, what
// is kept service by service is what Derive says, the kernel holds its
// ruleset, and doing it again does nothing.
func TestIndexAgrees(t *testing.T) {
	t.Parallel() // no kernel here: beside what else takes long
	rapid.Check(t, func(rt *rapid.T) {
		k := newFake()
		b, err := New(Options{Kernel: k, Loopback: deaf{}})
		if err != nil {
			rt.Fatal(err)
		}
		b.hold = fakeHold(rt)
		w := newWorld()
		check(rt, t, b, k, w)
		for range rapid.IntRange(1, 25).Draw(rt, "steps") {
			small, had := true, maps.Clone(w.endpoints)
			for range rapid.IntRange(1, 3).Draw(rt, "coalesced") {
				small = w.mutate(rt) && small
			}
			for id, e := range w.endpoints { // one that went and came back elsewhere has moved
				small = small && (had[id] == nil || had[id].Network == e.Network)
			}
			was := b.index
			if rapid.IntRange(0, 5).Draw(rt, "fails") == 0 {
				k.fail, k.late = errors.New("no buffer"), rapid.Bool().Draw(rt, "late")
				err := b.apply(&desired{w.view(), w.local})
				k.fail = nil
				if err != nil {
					b.index, was = nil, nil // as Run does
				}
			}
			check(rt, t, b, k, w)
			if small && was != nil && b.index != was {
				rt.Fatal("everything was looked at for the sake of a service, a node or a block")
			}
		}
	})
}

func check(rt *rapid.T, t *testing.T, b *LB, k *fakeKernel, w *world) {
	v := w.view()
	if err := b.apply(&desired{v, w.local}); err != nil {
		rt.Fatal(err)
	}
	if what := b.index.agrees(); what != "" {
		rt.Fatalf("%s differ from those derived from scratch:\n%s", what,
			cmp.Diff(Derive(v, w.local).Ruleset().String(), indexTable(b).Ruleset().String()))
	}
	tab := indexTable(b)
	wantKernel(t, k, &tab)
	if b.hold != nil {
		_, copies := layOut(b.hold.tables(&tab, tab.full()))
		wantTables(t, b.hold.conn.(*fakeKernel), copies)
	}
	if t.Failed() {
		rt.FailNow()
	}
	calls := k.applies()
	w.rev++ // a view of the same content
	for _, book := range []*index{b.index, nil} {
		keep := b.index
		if b.index = book; book == nil {
			if err := b.apply(&desired{w.view(), w.local}); err != nil {
				rt.Fatal(err)
			}
			b.index = keep
		} else if err := b.apply(&desired{w.view(), w.local}); err != nil {
			rt.Fatal(err)
		}
	}
	if n := k.applies() - calls; n != 0 {
		rt.Fatalf("%d transactions for the same view", n)
	}
}

// fakeHold returns the tables nodenet-hold in a kernel of their own.
func fakeHold(rt *rapid.T) *hold {
	h := &hold{conn: newFake()}
	var create nft.Ops
	h.layout, create.Replace = layOut(h.tables(new(Table), Table{}.full()))
	if err := h.conn.Apply(create); err != nil {
		rt.Fatal(err)
	}
	return h
}

// deaf opens no sockets: nothing of the machine's is touched.
type deaf struct{}

var errDeaf = errors.New("deaf")

func (deaf) Listen(context.Context, string, string) (net.Listener, error) { return nil, errDeaf }
func (deaf) ListenPacket(context.Context, string, string) (net.PacketConn, error) {
	return nil, errDeaf
}
func (deaf) DialContext(context.Context, string, string) (net.Conn, error) { return nil, errDeaf }

func indexTable(b *LB) Table { return b.index.table() }

// recorder keeps the newest transaction.
type recorder struct {
	*fakeKernel
	last nft.Ops
}

func (r *recorder) Apply(o nft.Ops) error { r.last = o; return r.fakeKernel.Apply(o) }

// TestChangesAreSmall: what a change of one of many services takes. The
// backends of the other services keep all sizes of buckets, and all sets, in use.
func TestChangesAreSmall(t *testing.T) {
	k := &recorder{fakeKernel: newFake()}
	b, err := New(Options{Kernel: k, Loopback: deaf{}})
	if err != nil {
		t.Fatal(err)
	}
	w := newWorld()
	for i := range 5 {
		w.services[fmt.Sprint(i)] = svc(fmt.Sprint(i), fmt.Sprintf("10.96.9.%d", i+1), "tcp", 80, 30090+uint16(i),
			[]string{"10.244.1.1:1", "10.244.1.2:1", "10.244.1.3:1", "10.244.1.4:1"}[:i]...)
	}
	w.services["near"] = svc("near", "10.96.9.9", "tcp", 80, 0, "10.244.0.9:1")
	w.services["web"] = svc("web", "10.96.0.24", "tcp", 80, 0, "10.244.1.1:80", "10.244.1.2:80", "10.244.1.4:80")
	steps := []struct {
		name string
		web  *state.ServiceView
		want string
	}{
		{"at first", w.services["web"], ""},
		{"a backend more takes the next slot", svc("web", "10.96.0.24", "tcp", 80, 0, "10.244.1.1:80", "10.244.1.2:80", "10.244.1.3:80", "10.244.1.4:80"), `
delete element inet nodenet svc { 10.96.0.24 . tcp . 80 : 0:3 }
add element inet nodenet svc { 10.96.0.24 . tcp . 80 : 0:4 }
add element inet nodenet eps { 10.96.0.24 . tcp . 80 . 3 : 10.244.1.3 . 80 }
`},
		{"a backend less leaves its slot to the last", svc("web", "10.96.0.24", "tcp", 80, 0, "10.244.1.2:80", "10.244.1.3:80", "10.244.1.4:80"), `
delete element inet nodenet svc { 10.96.0.24 . tcp . 80 : 0:4 }
add element inet nodenet svc { 10.96.0.24 . tcp . 80 : 0:3 }
delete element inet nodenet eps { 10.96.0.24 . tcp . 80 . 0 : 10.244.1.1 . 80 }
delete element inet nodenet eps { 10.96.0.24 . tcp . 80 . 3 : 10.244.1.3 . 80 }
add element inet nodenet eps { 10.96.0.24 . tcp . 80 . 0 : 10.244.1.3 . 80 }
`},
		{"the same in another revision", svc("web", "10.96.0.24", "tcp", 80, 0, "10.244.1.2:80", "10.244.1.3:80", "10.244.1.4:80"), "\n"},
		{"a backend on this node in place of another", svc("web", "10.96.0.24", "tcp", 80, 0, "10.244.0.2:80", "10.244.1.3:80", "10.244.1.4:80"), `
delete element inet nodenet eps { 10.96.0.24 . tcp . 80 . 1 : 10.244.1.2 . 80 }
add element inet nodenet eps { 10.96.0.24 . tcp . 80 . 1 : 10.244.0.2 . 80 }
add element inet nodenet hairpin { 10.244.0.2 . 10.244.0.2 }
add element bridge nodenet backends { 10.244.0.2 . tcp . 80 : 02:00:00:00:00:01 }
add element bridge nodenet senders { 10.244.0.2 : 02:00:00:00:00:01 }
`},
		{"the only port of an address gets a node port", svc("web", "10.96.0.24", "tcp", 80, 30001, "10.244.0.2:80", "10.244.1.3:80"), `
delete element inet nodenet svc { 10.96.0.24 . tcp . 80 : 0:3 }
add element inet nodenet svc { 10.96.0.24 . tcp . 80 : 0:2 }
add element inet nodenet npsvc { tcp . 30001 : 20:2 }
delete element inet nodenet eps { 10.96.0.24 . tcp . 80 . 2 : 10.244.1.4 . 80 }
add element inet nodenet npeps { tcp . 30001 . 0 : 10.244.0.2 . 80 }
add element inet nodenet npeps { tcp . 30001 . 1 : 10.244.1.3 . 80 }
add element inet nodenet nppackets { tcp . 30001 }
add element inet nodenet npconns { tcp . 30001 }
add element inet nodenet remote { 10.244.1.3 . tcp . 80 }
`},
		{"another address", svc("web", "10.96.0.25", "tcp", 80, 0, "10.244.1.3:80"), `
delete element inet nodenet svc { 10.96.0.24 . tcp . 80 : 0:2 }
add element inet nodenet svc { 10.96.0.25 . tcp . 80 : 0:1 }
delete element inet nodenet npsvc { tcp . 30001 : 20:2 }
delete element inet nodenet eps { 10.96.0.24 . tcp . 80 . 0 : 10.244.1.3 . 80 }
delete element inet nodenet eps { 10.96.0.24 . tcp . 80 . 1 : 10.244.0.2 . 80 }
add element inet nodenet eps { 10.96.0.25 . tcp . 80 . 0 : 10.244.1.3 . 80 }
delete element inet nodenet npeps { tcp . 30001 . 0 : 10.244.0.2 . 80 }
delete element inet nodenet npeps { tcp . 30001 . 1 : 10.244.1.3 . 80 }
delete element inet nodenet packets { 10.96.0.24 . tcp . 80 }
add element inet nodenet packets { 10.96.0.25 . tcp . 80 }
delete element inet nodenet nppackets { tcp . 30001 }
delete element inet nodenet conns { 10.96.0.24 . tcp . 80 }
add element inet nodenet conns { 10.96.0.25 . tcp . 80 }
delete element inet nodenet npconns { tcp . 30001 }
delete element inet nodenet vips { 10.96.0.24 }
add element inet nodenet vips { 10.96.0.25 }
delete element inet nodenet hairpin { 10.244.0.2 . 10.244.0.2 }
delete element inet nodenet remote { 10.244.1.3 . tcp . 80 }
delete element bridge nodenet backends { 10.244.0.2 . tcp . 80 : 02:00:00:00:00:01 }
delete element bridge nodenet senders { 10.244.0.2 : 02:00:00:00:00:01 }
`},
		{"gone", nil, `
delete element inet nodenet svc { 10.96.0.25 . tcp . 80 : 0:1 }
delete element inet nodenet eps { 10.96.0.25 . tcp . 80 . 0 : 10.244.1.3 . 80 }
delete element inet nodenet packets { 10.96.0.25 . tcp . 80 }
delete element inet nodenet conns { 10.96.0.25 . tcp . 80 }
delete element inet nodenet vips { 10.96.0.25 }
`},
	}
	for _, s := range steps {
		if s.web != nil {
			w.services["web"] = s.web
		} else {
			delete(w.services, "web")
		}
		w.rev++
		k.last = nft.Ops{}
		if err := b.apply(&desired{w.view(), w.local}); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(s.want, "\n"+opsText(k.last)); diff != "" && s.want != "" {
			t.Errorf("%s (-want +got):\n%s", s.name, diff)
		}
	}
}

// TestBookInKernel is TestIndexAgrees against nf_tables: its elements are
// listed after every change.
func TestBookInKernel(t *testing.T) {
	k := newSpace(t).kernel()
	n := 0
	rapid.Check(t, func(rt *rapid.T) {
		if n++; n > 10 {
			return // each step lists the kernel
		}
		b, err := New(Options{Kernel: k, Loopback: deaf{}}) // finds what the last one left
		if err != nil {
			rt.Fatal(err)
		}
		w := newWorld()
		for range rapid.IntRange(4, 12).Draw(rt, "steps") {
			w.mutate(rt)
			if err := b.apply(&desired{w.view(), w.local}); err != nil {
				rt.Fatal(err)
			}
			tab := indexTable(b)
			wantKernel(t, k, &tab)
			if t.Failed() {
				rt.FailNow()
			}
		}
	})
}

// TestIndexIsChecked: an index that went wrong is noticed within ten minutes and
// made anew.
func TestIndexIsChecked(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		k := newFake()
		b, err := New(Options{Kernel: k, Loopback: deaf{}})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- b.Run(ctx) }()
		b.Set(testView(), testLocal())
		synctest.Wait()
		b.index.live.count(setVIPs, addr("10.96.0.20"), nft.Key(nil).Addr(addr("10.96.0.20")), "", -1) // Run waits for its tick
		if b.index.agrees() != "addresses, targets or policies" {
			t.Errorf("a lost address is not seen: %q", b.index.agrees())
		}
		k.with(func() {
			els := k.tables["inet"].Elems
			els["vips"] = els["vips"][1:]
		})
		time.Sleep(checkEvery + time.Minute)
		synctest.Wait()
		tab := indexTable(b)
		wantKernel(t, k, &tab)
		if what := b.index.agrees(); what != "" || len(tab.elems[setVIPs][nft.V4]) != 6 {
			t.Errorf("not made anew: %s, %d addresses", what, len(tab.elems[setVIPs][nft.V4]))
		}
		if n := testutil.ToFloat64(b.m.disagreements); n != 1 {
			t.Errorf("%v disagreements counted, want 1", n)
		}
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}
