package lb

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"nodenet/internal/state"
	"nodenet/lb/nft"
)

// TestRepairElements: what somebody changes inside our sets is put right
// within a second, other elements stay, and a foreign table is not touched.
func TestRepairElements(t *testing.T) {
	tp := newTopology(t, testView())
	tp.node.nft("table inet other {\n set s { type ipv4_addr; elements = { 192.0.2.9 }; }\n chain c { ip saddr @s counter drop; }\n}\n", "-f", "-")
	other := tp.node.nft("", "-j", "list", "table", "inet", "other")
	eventually(t, "settled", func() bool { return tp.lb.Status().Line().OK })
	whole := tp.node.nft("", "-s", "list", "ruleset")
	for _, cmd := range []string{
		"delete element inet nodenet vips { 10.96.0.20 }",
		"add element inet nodenet vips { 10.96.77.1 }",
		"flush set inet nodenet masq",
		"flush map inet nodenet svc",
		"flush map inet nodenet eps",
		"delete element inet nodenet publishany { tcp . 8080 }",
		"flush chain inet nodenet dispatch",
		"flush table bridge nodenet",
		"flush ruleset",
	} {
		t.Run(cmd, func(t *testing.T) {
			tp.node.nft(cmd+"\n", "-f", "-")
			start := time.Now()
			if cmd == "flush ruleset" {
				tp.node.nft("table inet other {\n set s { type ipv4_addr; elements = { 192.0.2.9 }; }\n chain c { ip saddr @s counter drop; }\n}\n", "-f", "-")
			}
			eventually(t, "the ruleset is whole", func() bool {
				now := tp.node.nft("", "-s", "list", "ruleset")
				return sortedTables(now) == sortedTables(whole)
			})
			t.Logf("whole after %v", time.Since(start).Round(time.Millisecond)) // a second is the promise
			calls(t, tp.outer, "tcp", "10.96.0.21:80", "w1 192.0.2.1")
		})
	}
	if cmd := "list table inet other"; tp.node.nft("", append([]string{"-j"}, strings.Fields(cmd)...)...) == other {
		t.Error("the foreign table was flushed and made anew, its handles must differ: the test sees nothing")
	}
}

// sortedTables makes rulesets comparable whose tables were made in another order.
func sortedTables(s string) string {
	parts := strings.SplitAfter(s, "\n}\n")
	for i := range parts {
		for j := i + 1; j < len(parts); j++ {
			if parts[j] < parts[i] {
				parts[i], parts[j] = parts[j], parts[i]
			}
		}
	}
	return strings.Join(parts, "")
}

// counting counts what is asked of a kernel.
type counting struct {
	nft.Kernel
	lists, shapes int
	before        func() // each transaction
}

func (c *counting) Apply(o nft.Ops) error {
	if c.before != nil {
		c.before()
	}
	return c.Kernel.Apply(o)
}

func (c *counting) Observe(elements bool) ([]nft.Observed, error) {
	if elements {
		c.lists++
	} else {
		c.shapes++
	}
	return c.Kernel.Observe(elements)
}

// watched is an LB that does not run but listens.
func watched(t *testing.T, s *space, k nft.Kernel) (b *LB, stop func()) {
	t.Helper()
	b, err := New(Options{Kernel: k, Loopback: s})
	if err != nil {
		t.Fatal(err)
	}
	s.do(func() { b.watch, err = nft.OpenWatch(func() {}) })
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() { b.watch.Read(); close(ended) }()
	return b, func() {
		b.watch.Close()
		<-ended
		b.loopback.Close()
	}
}

// TestWatchKnowsWhoseChange: other people's transactions and our own cause no
// listing at all, those on our elements cause one.
func TestWatchKnowsWhoseChange(t *testing.T) {
	s := newSpace(t)
	k := &counting{Kernel: s.kernel()}
	b, stop := watched(t, s, k)
	defer stop()
	set := func() {
		t.Helper()
		v := testView()
		if err := b.apply(&desired{v, testLocal()}); err != nil {
			t.Fatal(err)
		}
	}
	set()
	if k.lists != 1 || k.shapes != 0 {
		t.Fatalf("the start listed %d times with elements, %d without; want 1, 0", k.lists, k.shapes)
	}
	look := func(what string, intact bool, lists, shapes int) {
		t.Helper()
		k.lists, k.shapes = 0, 0
		if got := b.intact(); got != intact {
			t.Errorf("%s: intact %t, want %t", what, got, intact)
		}
		if !intact {
			b.index = nil
			set()
			if !b.intact() {
				t.Errorf("%s: not intact after the repair", what)
			}
		}
		if k.lists != lists || k.shapes != shapes {
			t.Errorf("%s: listed %d times with elements, %d without; want %d, %d", what, k.lists, k.shapes, lists, shapes)
		}
	}
	for range 50 {
		s.nft("", "add", "table", "inet", "other")
		s.nft("", "delete", "table", "inet", "other")
	}
	look("a hundred transactions of others", true, 0, 0)
	s.nft("add element inet nodenet vips { 10.96.77.1 }\n", "-f", "-")
	look("an element of ours", false, 1, 1)
	s.nft("add chain inet nodenet x\ndelete chain inet nodenet x\n", "-f", "-")
	look("nothing in the end", true, 0, 1)
	s.nft("add chain inet nodenet x\n", "-f", "-")
	look("a chain in our table", false, 1, 2)
	// Package announce has a table of our name, of another family, and renews
	// its elements all the time.
	s.nft("add table netdev nodenet\nadd set netdev nodenet addrs-2 { type ipv4_addr; flags timeout; }\n", "-f", "-")
	look("the announcer's table", true, 0, 0)
	before := b.expected
	for range 10 {
		s.nft("add element netdev nodenet addrs-2 { 192.0.2.200 timeout 10s }\n", "-f", "-")
		s.nft("delete element netdev nodenet addrs-2 { 192.0.2.200 }\n", "-f", "-")
	}
	look("the announcer's elements", true, 0, 0)
	if b.watch.Reshaped(before) {
		t.Error("other firewalls would be looked at for elements of somebody else")
	}
	before = b.expected
	s.nft("", "add", "table", "inet", "firewall")
	look("somebody's table", true, 0, 0)
	if !b.watch.Reshaped(before) {
		t.Error("other firewalls would not be looked at for a new table")
	}
	// What is lost is looked for.
	s.nft("", "add", "table", "inet", "other")
	g, err := k.Generation()
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, "told", func() bool { _, known := b.watch.Between(g-1, g); return known })
	b.watch.Lose()
	repairs := testutil.ToFloat64(b.m.repairs)
	look("a loss", false, 1, 1)
	if testutil.ToFloat64(b.m.repairs) != repairs {
		t.Error("lost notices are reported as a change from outside")
	}
}

// TestWatchKnowsOwnChanges: nothing is listed for changes of our own, and one of
// somebody else's among them is noticed.
func TestWatchKnowsOwnChanges(t *testing.T) {
	s := newSpace(t)
	k := &counting{Kernel: s.kernel()}
	b, stop := watched(t, s, k)
	defer stop()
	for i := range 10 {
		l := testLocal()
		l.Links = append(l.Links, fmt.Sprint("nv-", i))
		if err := b.apply(&desired{testView(), l}); err != nil {
			t.Fatal(err)
		}
		k.lists, k.shapes = 0, 0
		for _, do := range []string{"add", "delete"} {
			s.nft("", do, "table", "inet", "other")
			if !b.intact() || k.lists+k.shapes > 0 {
				t.Errorf("after transaction %d: not intact, or listed to know it", i)
			}
		}
	}
	// Somebody's transaction comes just before ours, whose generation is not the expected one then.
	k.before = func() { s.nft("", "add", "table", "inet", "between") }
	if err := b.apply(&desired{benchView(3), testLocal()}); err != nil {
		t.Fatal(err)
	}
	k.before = nil
	if !b.intact() {
		t.Error("a change of our own is taken for somebody's")
	}
	s.nft("flush map inet nodenet eps\n", "-f", "-")
	if b.intact() {
		t.Error("what somebody else does to our elements is not told")
	}
}

// TestWatchLeaves: a large transaction of ours is not told, and is known to be
// ours all the same; what somebody else does at that moment is noticed.
func TestWatchLeaves(t *testing.T) {
	for name, slip := range map[string]bool{"alone": false, "with somebody else": true} {
		t.Run(name, func(t *testing.T) {
			s := newSpace(t)
			k := &counting{Kernel: s.kernel()}
			if slip {
				k.before = func() {
					s.nft("add table inet nodenet\ndelete table inet nodenet\n", "-f", "-")
				}
			}
			b, stop := watched(t, s, k)
			defer stop()
			want := &desired{benchView(30), testLocal()}
			if err := b.apply(want); err != nil {
				t.Fatal(err)
			}
			if told, _ := b.watch.Between(b.expected-1, b.expected); len(told) != 0 {
				t.Errorf("%d transactions on our tables were told", len(told))
			}
			k.lists = 0
			if got := b.intact(); got == slip || k.lists != 0 {
				t.Errorf("intact %t after %d listings, want %t after none", got, k.lists, !slip)
			}
			if slip {
				return
			}
			s.nft("delete element inet nodenet vips { 10.97.0.3 }\n", "-f", "-")
			if b.intact() {
				t.Error("an element of ours that somebody deletes afterwards is not noticed")
			}
		})
	}
}

// TestWatchSlip: what somebody does to our elements just before a transaction
// of ours, whose generation is another then, is noticed, whether we are deaf to our
// own by then or not, and with copies that a flush would leave which hold nothing.
func TestWatchSlip(t *testing.T) {
	for name, held := range map[string]bool{"alone": false, "with copies": true} {
		t.Run(name, func(t *testing.T) {
			s := newSpace(t)
			k := &counting{Kernel: s.kernel()}
			b, stop := watched(t, s, k)
			defer stop()
			if held {
				var err error
				s.do(func() { b.hold, err = openHold() })
				if err != nil {
					t.Fatal(err)
				}
				defer b.hold.close()
			}
			v := state.NewView(state.View{Rev: 1}, nil, []*state.ServiceView{svc("far", "10.96.0.20", "tcp", 80, 0, "10.244.1.2:8080@other")})
			for i := range 6 {
				l := testLocal()
				l.Links = append(l.Links, fmt.Sprint("nv-", i))
				b.index = nil // as Run does when something has changed
				if i > 0 {
					k.before = func() { s.nft("flush map inet nodenet eps\n", "-f", "-") }
				}
				for _, want := range []bool{i == 0, true} {
					if err := b.apply(&desired{v, l}); err != nil {
						t.Fatal(err)
					}
					k.before = nil
					got := b.intact()
					for again := 0; want && !got && again < 20; again++ { // what we did ourselves can be reported late
						b.index = nil
						if err := b.apply(&desired{v, l}); err != nil {
							t.Fatal(err)
						}
						got = b.intact()
					}
					if got != want {
						t.Fatalf("transaction %d: intact %t, want %t", i, got, want)
					}
					if want {
						break
					}
					b.index = nil
				}
			}
		})
	}
}

// TestWatchAfterEmptyRepair: a repair that finds nothing to do makes no transaction, so the next change from outside
// is not taken for it. That happens when the repair before has listed the second of two changes already.
func TestWatchAfterEmptyRepair(t *testing.T) {
	for _, change := range []string{"flush chain inet nodenet dispatch", "flush map inet nodenet eps", "flush ruleset"} {
		t.Run(change, func(t *testing.T) {
			s := newSpace(t)
			b, stop := watched(t, s, s.kernel())
			defer stop()
			repair := func() {
				t.Helper()
				b.index = nil
				if err := b.apply(&desired{testView(), testLocal()}); err != nil {
					t.Fatal(err)
				}
			}
			repair()
			s.nft("flush map inet nodenet svc\n", "-f", "-")
			repair()
			s.nft("", "add", "table", "inet", FlowsName)
			repair()
			s.nft(change+"\n", "-f", "-")
			if b.intact() {
				t.Error("the change is not noticed")
			}
		})
	}
}

// TestWatchEnds: without traffic the reader ends when the watch is closed.
func TestWatchEnds(t *testing.T) {
	s := newSpace(t)
	var w *nft.Watch
	var err error
	s.do(func() { w, err = nft.OpenWatch(func() {}) })
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() { w.Read(); close(ended) }()
	w.Close()
	<-ended
	if _, known := w.Between(1, 2); known {
		t.Error("a closed watch knows everything")
	}
}

// TestWatchInterfered: what others do to their own tables counts, elements too, and what the daemon
// does to any of its tables does not.
func TestWatchInterfered(t *testing.T) {
	s := newSpace(t)
	b, stop := watched(t, s, s.kernel())
	defer stop()
	generation := func() uint32 {
		t.Helper()
		g, err := b.opt.Kernel.Generation()
		if err != nil {
			t.Fatal(err)
		}
		return g
	}
	const set = " s { type ipv4_addr; }\n"
	s.nft("add table inet first\n", "-f", "-")
	for _, tt := range []struct {
		do   string
		want bool
	}{
		{"add table ip other", true},
		{"add set ip other" + set, true},
		{"add element ip other s { 192.0.2.1 }", true},
		{"add table inet " + nft.TableName, false},
		{"add set inet " + nft.TableName + set, false},
		{"add element inet " + nft.TableName + " s { 192.0.2.1 }", false},
		{"add table inet " + FlowsName, false},
	} {
		before := generation()
		s.nft(tt.do+"\n", "-f", "-")
		eventually(t, "the watch has seen: "+tt.do, func() bool { return b.watch.UpTo(generation()) && !b.watch.UpTo(before) })
		if got := b.watch.Interfered(before); got != tt.want {
			t.Errorf("%s: interfered %t, want %t", tt.do, got, tt.want)
		}
	}
}
