package node

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	mdns "github.com/miekg/dns"
	"github.com/prometheus/client_golang/prometheus"

	"nodenet/daemon/controller/leases"
	"nodenet/daemon/diag/inventory"
	"nodenet/dhcp"
	"nodenet/dns"
	"nodenet/gossip"
	"nodenet/gossip/identity"
	"nodenet/ingress"
	"nodenet/ingress/process"
	"nodenet/internal/paths/standby"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/lb"
	"nodenet/lb/announce"
	"nodenet/lb/nft"
	"nodenet/lb/passon"
	"nodenet/overlay"
	"nodenet/overlay/host"
	"nodenet/overlay/link"
	"nodenet/test/harness/fake"
)

// FuzzAnyRecords: whatever well-typed records peers write, no component panics,
// the view is the one from scratch, and the balancer's transactions are such
// that the kernel takes them.
func FuzzAnyRecords(f *testing.F) {
	r := rand.New(rand.NewPCG(1, 2))
	for i := range 30 {
		b := make([]byte, 40*(i+1))
		for j := range b {
			b[j] = byte(r.Uint32())
		}
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if len(b) > 16<<10 {
			return // nothing new in so many records
		}
		tryRecords(t, &draws{b})
	})
}

// TestAnyRecords is the same for a few inputs that differ from run to run.
func TestAnyRecords(t *testing.T) {
	for range 25 {
		seed := rand.Uint64()
		r := rand.New(rand.NewPCG(seed, 0))
		b := make([]byte, 1+r.IntN(6000))
		for j := range b {
			b[j] = byte(r.Uint32())
		}
		if !t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { tryRecords(t, &draws{b}) }) {
			return
		}
	}
}

func tryRecords(t *testing.T, d *draws) {
	n, log := newFakedNode(t)
	nodes := []state.NodeID{otherNode(1), otherNode(2), n.Self, otherNode(3)}
	defer n.runFaked(t)()
	owned := map[state.NodeID]uint64{}
	var clock state.HLC = 1 << 40
	for len(d.left) > 0 {
		for range 1 + d.n(12) { // as many as come between two views
			r := d.record(nodes)
			clock++
			r.Version = state.Version{HLC: clock, Node: pick(d, nodes), Gen: uint64(d.n(3))}
			if r.ID.Owner == n.Self {
				if v := r.Val(); v != nil {
					_, err := n.Store.Write(t.Context(), func(*state.Snapshot) ([]state.Op, error) {
						return []state.Op{state.Put(state.Owner, r.ID.Kind, r.ID.Key, v)}, nil
					})
					_, older := errors.AsType[*state.Unsupported](err) // the drawn peers list no features
					if err != nil && !older && r.ID.Validate() == nil {
						t.Fatal(err)
					}
				}
				continue
			}
			if r.ID.Class == state.Owner {
				from := state.Mark{Epoch: 1 << 40, Seq: owned[r.ID.Owner]}
				if from.Seq == 0 {
					from = n.Store.Snapshot().Head(r.ID.Owner).Mark
				}
				owned[r.ID.Owner]++
				to := state.Mark{Epoch: 1 << 40, Seq: owned[r.ID.Owner]}
				r.Version = state.Version{Epoch: to.Epoch, Seq: to.Seq}
				if _, err := n.Store.MergeDelta(state.Delta{Owner: r.ID.Owner, From: from, To: to, Records: []state.Record{r}}); err != nil {
					owned[r.ID.Owner]-- // an ID that no record may have
				}
				continue
			}
			_, _ = n.Store.Merge([]state.Record{r}, false) // the same
		}
		if d.n(3) == 1 {
			live := map[state.NodeID]state.Live{}
			for _, id := range nodes {
				live[id] = state.Live{State: state.Liveness(d.n(5)), Serving: d.n(2) == 0}
			}
			n.Store.SetLiveness(live)
		}
		n.lookAtAll(t, log)
	}
}

// lookAtAll hands the newest view to everybody who derives something from it.
func (n *Node) lookAtAll(t *testing.T, log *record) {
	t.Helper()
	sn := n.Store.Snapshot()
	v := sn.View()
	n.sync.apply(sn)
	n.health.Derive(sn)
	var errs []error
	answer := func(_ any, err error) { errs = append(errs, err) }
	answer(n.status(t.Context()))
	answer(n.space.ListConflicts(t.Context()))
	inventory.Endpoints(v, nil)
	answer(n.policies.List(t.Context()))
	leases.List(sn)
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
	trouble := func() string {
		for _, name := range []string{"overlay", "lb", "dns", "dhcp", "announce", "paths", "encryption"} {
			if text := n.parts.of(name).Trouble(); text != "" {
				return name + " " + text
			}
		}
		if s := n.lb.Status().Line(); s.Error != "" {
			return "lb: " + s.Error
		}
		return ""
	}
	for n.lb.Status().Applied < v.Rev || n.dns.Status().Applied < v.Rev {
		if trouble() != "" {
			break
		}
		time.Sleep(100 * time.Microsecond)
	}
	for s := range v.Services() {
		for _, kind := range []uint16{mdns.TypeA, mdns.TypeAAAA, mdns.TypeSRV, mdns.TypeANY} {
			q := new(mdns.Msg)
			q.SetQuestion(mdns.Fqdn(s.FullName()+".svc."+dns.ClusterZone(n.Config.Servers)), kind)
			if r, err := n.dns.Query(t.Context(), q, netip.MustParseAddrPort("192.0.2.1:0"), false, nil); err == nil && r.Rcode == mdns.RcodeServerFailure {
				t.Fatalf("%s %s: %s\n%s", mdns.TypeToString[kind], s.FullName(), r, log)
			}
		}
	}
	if text := trouble(); text != "" {
		t.Fatalf("%s\n%s", text, log)
	}
	for _, r := range v.Invalid {
		if strings.Contains(r.Why, "cannot be derived") {
			t.Fatalf("%s: %s\n%s", r.ID, r.Why, log)
		}
	}
	if err := n.Store.CheckView(); err != nil {
		t.Fatal(err)
	}
}

// runFaked runs the components until the function that it returns is called.
func (n *Node) runFaked(t *testing.T) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 4)
	for _, run := range []func(context.Context) error{n.overlay.Run, n.lb.Run, n.dns.Run, n.dhcp.Run} {
		go func() { ended <- run(ctx) }()
	}
	return func() {
		cancel()
		for range 4 {
			<-ended
		}
	}
}

// record is a log in memory.
type record struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (r *record) Write(b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.b.Write(b)
}

func (r *record) String() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.b.String()
}

func otherNode(i byte) state.NodeID { return state.NodeIDFromKey(bytes.Repeat([]byte{i}, 32)) }

// newTestNode is a node whose components run without a kernel or sockets. Its
// commands return as soon as their records are written.
func newTestNode(t *testing.T) *Node {
	n, _ := newFakedNode(t)
	return n
}

func newFakedNode(t *testing.T) (*Node, *record) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	log := new(record)
	env := fake.New(t)
	n := &Node{Env: env.Env, dir: env.Dir, cluster: identity.NewCluster("test")}
	n.parts.log = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelError}))
	n.RingID = func() string { return n.cluster.RingID }
	n.alloc = ipam.NewAllocator(n.Store)
	t.Cleanup(n.alloc.Close)
	n.host.cfg = n.Config
	n.host.local = overlay.Local{
		Self:         n.Self,
		ServiceRange: n.Config.ServiceRange.Prefix, Resolver: n.Config.ServiceRange.DNS, Advertise: netip.MustParseAddr("192.0.2.1"),
		Net: host.Net{Underlay: netip.MustParseAddr("192.0.2.1"), UnderlayDev: "eth0",
			OnLink: []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}}}
	var err error
	n.identity, err = identity.Load(n.dir)
	must(err)
	n.gossip, err = gossip.New(gossip.Options{Identity: n.identity, Cluster: n.cluster, Secret: identity.NewSecret(), Store: n.Store,
		Name: "node1", Advertise: netip.MustParseAddr("127.0.0.1")})
	must(err)
	n.Peers = n.gossip
	n.overlay, err = overlay.New(overlay.Options{Kernel: noLinks{}, Part: n.parts.of("overlay")})
	must(err)
	n.openMesh() // it does not run
	n.openPaths(prometheus.NewRegistry())
	n.lb, err = lb.New(lb.Options{Kernel: &elements{}, Loopback: noSockets{}, Part: n.parts.of("lb")})
	must(err)
	resolvConf := filepath.Join(t.TempDir(), "resolv.conf") // or the machine's nameserver would get probes
	must(os.WriteFile(resolvConf, []byte("nameserver 127.0.2.53\n"), 0o644))
	n.dns, err = dns.New(dns.Options{
		Servers: n.Config.Servers, Part: n.parts.of("dns"), Logger: n.parts.log, ResolvConf: resolvConf,
		Listen:       func(context.Context, string, string) (net.Listener, error) { return nil, errNoSockets },
		ListenPacket: func(context.Context, string, string) (net.PacketConn, error) { return nil, errNoSockets },
	})
	must(err)
	n.openDNSStandby()
	n.standby = standby.New(standby.Options{})
	n.announce, err = announce.New(announce.Options{Part: n.parts.of("announce")})
	must(err)
	n.passOn = passon.New(passon.Options{Part: n.parts.of("pass on")})
	n.ingress = process.New(process.Options{Options: ingress.Options{Part: n.parts.of("ingress")}})
	n.openLeases()
	n.dhcp = dhcp.New(dhcp.Options{Leases: n.leases, Owns: n.overlay.Owns, Part: n.parts.of("dhcp")})
	n.certs = n.newCerts()
	must(n.openControllers(prometheus.NewRegistry(), false))
	n.ports.Sockets = nil
	must(n.declarer.Declare(t.Context(), n.Config))
	return n, log
}

var errNoSockets = errors.New("no sockets in this test")

type noSockets struct{}

func (noSockets) Listen(context.Context, string, string) (net.Listener, error) {
	return nil, errNoSockets
}
func (noSockets) ListenPacket(context.Context, string, string) (net.PacketConn, error) {
	return nil, errNoSockets
}
func (noSockets) DialContext(context.Context, string, string) (net.Conn, error) {
	return nil, errNoSockets
}

// noLinks is a kernel that has nothing and takes everything.
type noLinks struct{}

func (noLinks) Observe(*overlay.Plan) (overlay.Observed, error) { return overlay.Observed{}, nil }
func (noLinks) AddLink(link.Link) error                         { return nil }
func (noLinks) Release(string, overlay.FormerPort) error        { return nil }
func (noLinks) DelLink(string) error                            { return nil }
func (noLinks) SetLink(link.Link) error                         { return nil }
func (noLinks) AddAddr(string, netip.Prefix) error              { return nil }
func (noLinks) DelAddr(string, netip.Prefix) error              { return nil }
func (noLinks) SetNeighbor(overlay.Neighbor) error              { return nil }
func (noLinks) DelNeighbor(overlay.Neighbor) error              { return nil }
func (noLinks) SetRoute(overlay.Route) error                    { return nil }
func (noLinks) DelRoute(overlay.Route) error                    { return nil }
func (noLinks) AddRule(overlay.Rule) error                      { return nil }
func (noLinks) DelRule(overlay.Rule) error                      { return nil }
func (noLinks) AddMember(overlay.Member) error                  { return nil }
func (noLinks) DelMember(overlay.Member) error                  { return nil }
func (noLinks) SetSysctl(overlay.Sysctl) error                  { return nil }
func (noLinks) Watch(ctx context.Context, _ func())             { <-ctx.Done() }

// elements is an nftables that refuses what the kernel refuses: two elements
// with one key, and the deletion of one that is not there.
type elements struct {
	generation uint32
	sets       map[string]map[string]nft.Elem // by family, table and set, then key
}

func (e *elements) Observe(bool) ([]nft.Observed, error) { return nil, nil }
func (e *elements) Generation() (uint32, error)          { return e.generation, nil }
func (e *elements) Close() error                         { return nil }

// Describe names the sets, since a table with other ones is replaced.
func (e *elements) Describe(t nft.TableSpec) nft.Shape {
	s := nft.Shape{Fixed: map[string]string{}}
	for _, set := range t.Sets {
		s.Fixed[set.Name] = "set"
	}
	return s
}

func (e *elements) Apply(o nft.Ops) error {
	next := maps.Clone(e.sets)
	if next == nil {
		next = map[string]map[string]nft.Elem{}
	}
	add := func(set string, list []nft.Elem) error {
		have := maps.Clone(next[set])
		if have == nil {
			have = map[string]nft.Elem{}
		}
		for _, x := range list {
			if was, there := have[x.Key]; there {
				return fmt.Errorf("set %s: add %+v: %+v is there", set, x, was)
			}
			have[x.Key] = x
		}
		next[set] = have
		return nil
	}
	for _, t := range o.Replace {
		table := t.Family + " " + cmp.Or(t.Name, nft.TableName) + " "
		maps.DeleteFunc(next, func(set string, _ map[string]nft.Elem) bool { return strings.HasPrefix(set, table) })
		for _, s := range t.Sets {
			if err := add(table+s.Name, s.Elems); err != nil {
				return err
			}
		}
	}
	for _, s := range o.Sets {
		set := s.Family + " " + cmp.Or(s.Table, nft.TableName) + " " + s.Set.Name
		if s.Delete {
			delete(next, set)
			continue
		}
		have := maps.Clone(next[set])
		if s.Flush {
			have = nil
		}
		for _, x := range s.Del {
			if _, there := have[x.Key]; !there {
				return fmt.Errorf("set %s: delete %+v: it is not there", set, x)
			}
			delete(have, x.Key)
		}
		next[set] = have
		if err := add(set, s.Add); err != nil {
			return err
		}
	}
	e.sets = next
	e.generation++
	return nil
}
