package lb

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

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/spec"
	"nodenet/test/harness/bubble"
)

var errRefused = errors.New("refused by the test")

// fault decides about a transaction. It may panic.
type fault func(nft.Ops) error

// refuse returns the fault of a kernel that lacks some statements.
func refuse(lacks func(nft.Stmt) bool) fault {
	return func(o nft.Ops) error {
		var chains []nft.Chain
		for _, t := range o.Replace {
			chains = append(chains, t.Chains...)
		}
		for _, op := range o.Chains {
			if !op.Delete {
				chains = append(chains, op.Chain)
			}
		}
		for _, c := range chains {
			if slices.ContainsFunc(slices.Concat(c.Rules...), lacks) {
				return errRefused
			}
		}
		return nil
	}
}

func is[T nft.Stmt](s nft.Stmt) bool {
	_, ok := s.(T)
	return ok
}

func writesHeader(s nft.Stmt) bool {
	return is[nft.Lift](s) || is[nft.Answer](s) || is[nft.ClampMSS](s)
}

// faults holds the present fault of a test's kernel. The zero value has none.
type faults struct{ now atomic.Pointer[fault] }

func (f *faults) set(now fault) { f.now.Store(&now) }

func (f *faults) apply(k owner, o nft.Ops) error {
	if now := f.now.Load(); now != nil && *now != nil {
		if err := (*now)(o); err != nil {
			return err
		}
	}
	return k.Apply(o)
}

type faultyKernel struct {
	nft.Kernel
	faults *faults
}

func (k faultyKernel) Apply(o nft.Ops) error { return k.faults.apply(k.Kernel, o) }

type faultyOwner struct {
	owner
	faults *faults
}

func (k faultyOwner) Apply(o nft.Ops) error { return k.faults.apply(k.owner, o) }

// startFaulty replaces the LB by one with a fault. With boot, the kernel has no rules.
func (tp *topology) startFaulty(first fault, boot bool) *faults {
	tp.t.Helper()
	tp.halt()
	if boot {
		tp.node.nft("", "flush", "ruleset")
	}
	var err error
	tp.node.do(func() { tp.lb, err = New(Options{Loopback: tp.node, Conntrack: tableIn{tp.node}}) })
	if err != nil {
		tp.t.Fatal(err)
	}
	f := new(faults)
	f.set(first)
	tp.lb.opt.Kernel = faultyKernel{tp.lb.opt.Kernel, f}
	tp.lb.hold.conn = faultyOwner{tp.lb.hold.conn, f}
	ctx, cancel := context.WithCancel(context.Background())
	tp.stop = cancel
	tp.ended = make(chan error, 1)
	go func(b *LB, ended chan error) { ended <- b.Run(ctx) }(tp.lb, tp.ended)
	return f
}

// setFilters hands in a view and the trusted clients, and waits for their filters.
func (tp *topology) setFilters(v *state.View, trusted ...string) {
	tp.t.Helper()
	l := testLocal()
	l.Boundary.Trusted = []netip.Prefix{pfx("10.244.0.0/16"), pfx("fd00:10:244::/112")}
	for _, p := range trusted {
		l.Boundary.Trusted = append(l.Boundary.Trusted, pfx(p))
	}
	tp.lb.Set(v, l)
	ctx, cancel := context.WithTimeout(tp.t.Context(), patience)
	defer cancel()
	if err := tp.lb.WaitFilters(ctx, v.Rev); err != nil {
		tp.t.Fatal(err)
	}
}

// attempt is a TCP connection and its outcome.
type attempt struct {
	from     *space
	to, want string
}

// expect makes all attempts at once, because the denied ones take their time.
func expect(t *testing.T, step string, attempts ...attempt) {
	t.Helper()
	var wg sync.WaitGroup
	for _, a := range attempts {
		wg.Go(func() {
			if got := a.from.call("tcp", a.to, a.want); got != a.want {
				t.Errorf("%s: to %s: %s, want %s", step, a.to, got, a.want)
			}
		})
	}
	wg.Wait()
}

// closedWorld has both workloads of a topology, in both IP versions.
func closedWorld() *policyWorld {
	w := newPolicyWorld()
	w.rev = 100
	w.endpoint("w1.a", selfID, "10.244.0.2")
	w.endpoint("w2.b", selfID, "10.244.0.3")
	for _, e := range w.endpoints {
		e.Addrs = append(e.Addrs, twin(e.Addrs[0]))
	}
	return w
}

func (w *policyWorld) viewWith(services ...*state.ServiceView) *state.View {
	v := w.view()
	return state.NewView(*v, slices.Collect(v.Endpoints()), services)
}

func problemCodes(b *LB) (codes []string) {
	for _, p := range b.Status().Problems {
		if p.Severity == api.SeverityFail {
			codes = append(codes, p.Code)
		}
	}
	return codes
}

const (
	toW1, toW1v6 = "10.244.0.2:8080", "[fd00:10:244::2]:8080"
	toW2, toW2v6 = "10.244.0.3:8080", "[fd00:10:244::3]:8080"
)

var denyW1 = &spec.Policy{Namespace: "a", Name: "deny", DenyIngress: true}

// TestFiltersLoadAlone: after a boot at which other rules fail, trust and policies are in force and follow changes.
func TestFiltersLoadAlone(t *testing.T) {
	for name, first := range map[string]fault{
		"no translation":   refuse(is[nft.DNATMap]),
		"no header writes": refuse(writesHeader),
		"no rejects":       refuse(is[nft.Reject]),
		"a panic": func(o nft.Ops) error {
			if err := refuse(is[nft.DNATMap])(o); err != nil {
				panic(err)
			}
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			tp, w := newTopology(t, testView()), closedWorld()
			outside := []string{"192.0.2.0/24", "2001:db8::/64"}
			tp.outer.route("10.244.0.0/24", "192.0.2.11", "", "192.0.2.1")
			tp.outer.route("fd00:10:244::/120", "2001:db8::11", "", "2001:db8::1")
			web := svc("web", "10.96.0.21", "tcp", 80, 0, toW2)
			tp.startFaulty(first, true)

			tp.setFilters(w.viewWith(web))
			expect(t, "at boot", attempt{tp.outer, toW2, "timeout"}, attempt{tp.outer, toW2v6, "timeout"},
				attempt{tp.w2, toW1, "w1 10.244.0.3"})
			eventually(t, "status has the cause", func() bool {
				return slices.Equal(problemCodes(tp.lb), []string{"not-applied", "filters-only"})
			})

			w.policies[denyW1.Key()] = denyW1
			tp.setFilters(w.viewWith(web), outside...)
			changed := []attempt{
				{tp.outer, toW2, "w2 192.0.2.1"}, {tp.outer, toW2v6, "w2 2001:db8::1"},
				{tp.outer, toW1, "timeout"}, {tp.outer, toW1v6, "timeout"},
				{tp.w2, toW1, "timeout"}, {tp.w2, toW1v6, "timeout"},
			}
			expect(t, "with trust and a policy", changed...)
			tp.halt()
			expect(t, "without a daemon", changed...)

			f := tp.startFaulty(first, false)
			clear(w.policies)
			tp.setFilters(w.viewWith(web))
			expect(t, "taken back", attempt{tp.outer, toW2, "timeout"}, attempt{tp.w2, toW1, "w1 10.244.0.3"})

			f.set(nil)
			eventually(t, "all rules return by themselves", func() bool { return tp.lb.Status().Line().OK })
			expect(t, "recovered", attempt{tp.w1, "10.96.0.21:80", "w2 10.244.0.2"}, attempt{tp.outer, toW2, "timeout"})
		})
	}
}

// TestServicesOutlastRefusal: a service that the kernel refuses takes neither the others nor a new policy with it.
func TestServicesOutlastRefusal(t *testing.T) {
	w := closedWorld()
	web, bad := svc("web", "10.96.0.21", "tcp", 80, 0, toW2), svc("bad", "10.96.0.22", "tcp", 80, 0, toW1)
	tp := newTopology(t, w.viewWith(web))
	tp.startFaulty(func(o nft.Ops) error {
		for _, op := range o.Sets {
			if op.Set.Name == "svc" {
				return errRefused
			}
		}
		return nil
	}, false)
	w.policies[denyW1.Key()] = denyW1
	tp.setFilters(w.viewWith(web, bad))
	expect(t, "refused", attempt{tp.w1, "10.96.0.21:80", "w2 10.244.0.2"}, attempt{tp.w2, toW1, "timeout"})
	if s := tp.lb.Status().Line(); !strings.Contains(s.Error, errRefused.Error()) {
		t.Errorf("status %+v", s)
	}
}

// runFaulty runs an LB on a fake kernel until the test ends.
func runFaulty(t *testing.T, first fault) (*LB, *fakeKernel, *faults) {
	k, f := newFake(), new(faults)
	f.set(first)
	b, err := New(Options{Kernel: faultyKernel{k, f}, Loopback: deaf{}})
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() { _ = b.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return b, k, f
}

// TestWaitFilters: it returns only while the filters are loaded, and otherwise has the cause.
func TestWaitFilters(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		all := func(nft.Ops) error { return errRefused }
		b, _, f := runFaulty(t, all)
		w := closedWorld()
		wait := func(rev uint64) error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // virtual
			defer cancel()
			return b.WaitFilters(ctx, rev)
		}
		if wait(0) == nil {
			t.Error("filters are reported before the first view")
		}
		b.Set(w.view(), testLocal())
		if err := wait(0); !errors.Is(err, errRefused) {
			t.Errorf("while all is refused: %v", err)
		}
		if diff := cmp.Diff([]string{"not-applied", "filters-not-loaded"}, problemCodes(b)); diff != "" {
			t.Errorf("problems (-want +got):\n%s", diff)
		}
		f.set(nil)
		if err := wait(w.rev); err != nil {
			t.Errorf("after the fault: %v", err)
		}
		if wait(w.rev+1) == nil {
			t.Error("filters are reported for a later revision")
		}
		f.set(all)
		w.policies[denyW1.Key()] = denyW1
		b.Set(w.view(), testLocal())
		synctest.Wait()
		if err := wait(0); !errors.Is(err, errRefused) {
			t.Errorf("while a policy is refused: %v", err)
		}
	})
}

// TestFiltersFollowBeforeFirstSync: a node without peers does not mistake its own filters for inherited ones.
func TestFiltersFollowBeforeFirstSync(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b, k, _ := runFaulty(t, refuse(is[nft.Masquerade]))
		w, l := closedWorld(), testLocal()
		l.Stale = true
		for _, policies := range []map[string]*spec.Policy{nil, {denyW1.Key(): denyW1}, nil} {
			w.policies = policies
			b.Set(w.view(), l)
			synctest.Wait()
			k.with(func() {
				if got := len(k.tables["inet"].Elems["polin"]); got != len(policies) {
					t.Errorf("%d isolated addresses with %d policies", got, len(policies))
				}
			})
		}
	})
}

// TestFiltersAgree: from any state of the kernel, the filters alone get the elements that the complete ruleset has for
// them, services stay as they are, and the complete ruleset follows.
func TestFiltersAgree(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(rt *rapid.T) {
		k := newFake()
		b, err := New(Options{Kernel: k, Loopback: deaf{}})
		if err != nil {
			rt.Fatal(err)
		}
		b.hold = fakeHold(rt)
		w := newWorld()
		alone := func() (transactions int) {
			before := k.applies()
			b.failClosed(&desired{w.view(), w.local})
			if s := b.filterState(); !s.loaded {
				rt.Fatal(s.err)
			}
			return k.applies() - before
		}
		for range rapid.IntRange(1, 6).Draw(rt, "steps") {
			for range rapid.IntRange(1, 6).Draw(rt, "changes") {
				w.mutate(rt)
			}
			w.local.Boundary.Trusted = rapid.SampledFrom([][]netip.Prefix{nil, {pfx("192.0.2.0/24")}}).Draw(rt, "trusted")
			services := serviceElements(k)
			alone()
			if diff := cmp.Diff(services, serviceElements(k)); diff != "" {
				rt.Fatalf("services (-before +after):\n%s", diff)
			}
			wantFilterElements(rt, k, Derive(w.view(), w.local))
			if alone() != 0 {
				rt.Fatal("the same filters were programmed again")
			}
			if rapid.Bool().Draw(rt, "recovers") {
				check(rt, t, b, k, w)
			}
		}
	})
}

func serviceElements(k *fakeKernel) map[string][]nft.Elem {
	all := map[string][]nft.Elem{}
	for family, table := range k.tables {
		for name, elems := range table.Elems {
			if serviceSets()[setName{family, name}] && len(elems) > 0 {
				all[fmt.Sprint(family, " ", name)] = slices.Clone(elems)
			}
		}
	}
	return all
}

// wantFilterElements fails if a set that services fill is missing from serviceSets.
func wantFilterElements(rt *rapid.T, k *fakeKernel, t Table) {
	keepsServices := t.full()
	have, _ := k.Observe(true)
	keepServices(keepsServices, have)
	for _, table := range keepsServices.Tables {
		for _, s := range t.filtersOf(table, nil).Sets {
			if diff := cmp.Diff(s.Elems, k.tables[table.Family].Elems[s.Name], cmpopts.EquateEmpty()); diff != "" {
				rt.Fatalf("set %s (-want +got):\n%s", s.Name, diff)
			}
		}
	}
}
