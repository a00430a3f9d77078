package lb

import (
	"errors"
	"os/exec"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/test/harness/needs"
)

// space is a network namespace without a name: it is gone with its last user.
type space struct {
	t  testing.TB
	ns netns.NsHandle
}

var inParallel sync.Map // *testing.T that have called Parallel

// newSpace makes a network namespace. Tests that have one run side by side: they share
// nothing, and mostly wait for the kernel.
func newSpace(t testing.TB) *space {
	t.Helper()
	needs.Root(t, "network namespaces and nftables")
	if t, ok := t.(*testing.T); ok {
		if _, has := inParallel.LoadOrStore(t, true); !has {
			t.Parallel()
		}
	}
	s := &space{t: t}
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // for good: the thread ends with the goroutine
		var err error
		s.ns, err = netns.New()
		done <- err
	}()
	if err := <-done; err != nil {
		t.Fatalf("new network namespace: %v", err)
	}
	t.Cleanup(func() { s.ns.Close() })
	return s
}

// do runs f inside the namespace and waits for it.
func (s *space) do(f func()) {
	s.t.Helper()
	done := make(chan error)
	go func() {
		defer close(done)
		runtime.LockOSThread()
		if err := netns.Set(s.ns); err != nil {
			done <- err
			return
		}
		f()
	}()
	if err := <-done; err != nil {
		s.t.Fatalf("enter network namespace: %v", err)
	}
}

// nft runs the command line tool as an independent witness.
func (s *space) nft(stdin string, args ...string) string {
	s.t.Helper()
	path := needs.Program(s.t, "nft")
	var out []byte
	var err error
	s.do(func() {
		c := exec.Command(path, args...)
		c.Stdin = strings.NewReader(stdin)
		out, err = c.CombinedOutput()
	})
	if err != nil {
		s.t.Fatalf("nft %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

func (s *space) kernel() *nft.Netlink {
	s.t.Helper()
	var k *nft.Netlink
	var err error
	s.do(func() { k, err = nft.OpenKernel() })
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { k.Close() })
	return k
}

// sync makes the namespace hold t the way LB does and returns the arranged
// table with the operations that it took.
func syncKernel(t testing.TB, k nft.Kernel, old *Table, tab Table) (*Table, nft.Ops) {
	t.Helper()
	var next Table
	var ops nft.Ops
	if old == nil {
		have, err := k.Observe(true)
		if err != nil {
			t.Fatal(err)
		}
		next = arrange(tab, slotsObserved(have))
		ops = diffRuleset(k, have, next.full())
	} else {
		next = arrange(tab, slotsOf(old))
		ops = changeTables(old.Ruleset().Tables, next.Ruleset().Tables)
	}
	if !ops.Empty() {
		if err := k.Apply(ops); err != nil {
			t.Fatalf("apply: %v\n%s", err, opsText(ops))
		}
	}
	return &next, ops
}

// slotsOf are the slots of a table that the kernel holds.
func slotsOf(t *Table) slots {
	s := slots{ports: make(map[Target]*Frontend), made: newChainset().with(t.made)}
	for i := range t.Frontends {
		s.ports[t.Frontends[i].target()] = &t.Frontends[i]
		s.made.need(&t.Frontends[i])
	}
	return s
}

// arrange gives the backends of a table the slots that they have, as newIndex does.
func arrange(t Table, had slots) Table {
	t.Frontends = slices.Clone(t.Frontends)
	for i := range t.Frontends {
		s := &t.Frontends[i]
		s.Backends = s.place(backendsOf(had.ports[s.target()]))
	}
	t.made = t.made.with(had.made)
	return t
}

// wantKernel checks that the kernel holds exactly a table's ruleset.
func wantKernel(t testing.TB, k nft.Kernel, tab *Table) {
	t.Helper()
	wantTables(t, k, tab.Ruleset().Tables)
}

func wantTables(t testing.TB, k nft.Kernel, tables []nft.TableSpec) {
	t.Helper()
	have, err := k.Observe(true)
	if err != nil {
		t.Fatal(err)
	}
	if len(have) != len(tables) {
		t.Fatalf("%d tables, want %d", len(have), len(tables))
	}
	for i, ts := range tables {
		if d := k.Describe(ts).Diff(have[i].Shape); d != "" {
			t.Errorf("table %s: %s", ts.Family, d)
		}
		for _, s := range ts.Sets {
			var want, got []string
			for _, e := range s.Elems {
				want = append(want, s.Text(e))
			}
			for _, e := range have[i].Elems[s.Name] {
				got = append(got, s.Text(e))
			}
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("set %s %s (-want +got):\n%s", ts.Family, s.Name, diff)
			}
		}
	}
}

func TestKernelApply(t *testing.T) {
	s := newSpace(t)
	k := s.kernel()
	tab := Derive(testView(), testLocal())
	next, ops := syncKernel(t, k, nil, tab)
	if ops.Empty() {
		t.Fatal("no operations on an empty kernel")
	}
	wantKernel(t, k, next)
	if _, ops := syncKernel(t, k, nil, tab); !ops.Empty() {
		t.Errorf("the same table again after a restart:\n%s", opsText(ops))
	}
	if _, ops := syncKernel(t, k, next, tab); !ops.Empty() {
		t.Errorf("the same table again:\n%s", opsText(ops))
	}
	listed := s.nft("", "list", "ruleset")
	for _, want := range []string{"chain lb-2", "10.96.0.20 . tcp . 80", "masquerade fully-random", "table bridge nodenet", `"nn-t2" . "nn-t2"`, `elements = { "nn-t2" }`} {
		if !strings.Contains(listed, want) {
			t.Errorf("nft lists no %q:\n%s", want, listed)
		}
	}
}

// TestRulesetLoads: nft reads what a ruleset prints, and then has the chains
// that the daemon programs, rule by rule. What it cannot read is said in
// learnChain.
func TestRulesetLoads(t *testing.T) {
	tables := testTables()
	tables["encrypted"] = Derive(gateView(state.PhaseOn, nil), gateLocal())
	tables["devices"] = deviceTable()
	for name, tab := range tables {
		t.Run(name, func(t *testing.T) {
			s := newSpace(t)
			next, _ := syncKernel(t, s.kernel(), nil, tab)
			wantKernel(t, s.kernel(), next)
			programmed := listedChains(s)
			for _, c := range next.Ruleset().Tables[0].Chains {
				if programmed[c.Name] == "" {
					t.Errorf("nft lists no chain %s", c.Name)
				}
			}
			if name == "sticky" {
				return
			}
			s = newSpace(t)
			loadable := loadableBy(s, tab.Ruleset())
			s.nft(loadable(tab.Ruleset().String()), "-f", "-")
			for name, rules := range programmed {
				programmed[name] = loadable(rules)
			}
			if diff := cmp.Diff(programmed, listedChains(s)); diff != "" {
				t.Errorf("chains (-programmed +loaded):\n%s", diff)
			}
		})
	}
}

// loadableBy returns a function that removes the rules that this machine's nft cannot give to its kernel. nft 1.0.6
// converts the byte order of a protocol number in the key of an interval set, which Linux 7.3 refuses. The daemon's
// own rules have no such step.
func loadableBy(s *space, r nft.Ruleset) func(string) string {
	const probe = "table inet t { set s { type inet_proto . inet_service; flags interval; }; " +
		"chain c { meta l4proto . th dport @s return; }; }"
	var out []byte
	s.do(func() { out, _ = exec.Command("nft", "--check", probe).CombinedOutput() })
	if !strings.Contains(string(out), "Operation not supported") {
		return func(text string) string { return text }
	}
	var names []string
	for _, table := range r.Tables {
		for _, set := range table.Sets {
			if set.Interval {
				names = append(names, set.Name)
			}
		}
	}
	s.t.Log("nft cannot load lookups of a protocol in interval sets: these rules are not compared")
	rule := regexp.MustCompile(`(?m)^.*meta l4proto \. (th [sd]port|ct original proto-dst) [^@\n]*@(` + strings.Join(names, "|") + `)\b.*\n`)
	return func(text string) string { return rule.ReplaceAllString(text, "") }
}

// listedChains are the chains that nft lists, by name. It leaves out how nft
// writes versions of IP and "fib … exists" only of rules that it did not compile.
func listedChains(s *space) map[string]string {
	same := strings.NewReplacer("meta nfproto ipv4 ", "", "meta nfproto ipv6 ", "", "exists/8", "exists")
	out := make(map[string]string)
	for _, c := range strings.Split(s.nft("", "list", "ruleset"), "\tchain ")[1:] {
		name, rules, _ := strings.Cut(c, " {")
		rules, _, _ = strings.Cut(rules, "\t}\n")
		out[name] = same.Replace(rules)
	}
	return out
}

// TestFailedTransaction: the error names the sets, nothing is done, and the connection stays usable.
func TestFailedTransaction(t *testing.T) {
	s := newSpace(t)
	k := s.kernel()
	tab := Derive(benchView(3), testLocal())
	cur, _ := syncKernel(t, k, nil, tab)
	sets := declared[nft.V4]
	class10 := func(vip string, n class) nft.Elem {
		return nft.Elem{Key: string(keyTarget(Target{addr(vip), nft.TCP, 80})), Val: n.elem()}
	}
	svc := &sets[setClass]
	valid := nft.SetOp{Family: "inet", Set: *svc, Add: []nft.Elem{class10("10.97.8.1", 1)}}
	for _, c := range []struct {
		name string
		op   nft.SetOp
		err  error
	}{
		{"is there", nft.SetOp{Add: []nft.Elem{class10("10.97.9.1", 1), class10("10.97.0.1", 9), class10("10.97.9.2", 1)}},
			unix.EEXIST},
		{"is not there", nft.SetOp{Del: []nft.Elem{class10("10.97.0.1", 10), class10("10.97.9.9", 1)}}, unix.ENOENT},
	} {
		c.op.Family, c.op.Set = "inet", *svc
		before, err := k.Generation()
		if err != nil {
			t.Fatal(err)
		}
		err = k.Apply(nft.Ops{Sets: []nft.SetOp{valid, c.op}})
		if !errors.Is(err, c.err) || !strings.Contains(err.Error(), "with sets svc:") {
			t.Errorf("%s: %v, want %v and the name of the set", c.name, err, c.err)
		}
		if g, err := k.Generation(); err != nil || g != before {
			t.Errorf("%s: generation %d, %v, was %d", c.name, g, err, before)
		}
		wantKernel(t, k, cur)
	}
	// Neither disturbs what comes next.
	o := nft.Ops{Sets: []nft.SetOp{valid}}
	if err := k.Apply(o); err != nil {
		t.Error(err)
	}
	s.nft("", "get", "element", "inet", "nodenet", "svc", "{ 10.97.8.1 . tcp . 80 }")
	s.nft("", "delete", "table", "inet", "nodenet")
	if err := k.Apply(o); !errors.Is(err, unix.ENOENT) {
		t.Errorf("without the table: %v", err)
	}
}
