package announce

import (
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"nodenet/internal/paths/neighbor"
	"nodenet/test/harness/memstore"
)

// TestHostStaysMember: the interface hears asks for an IPv6 address from one
// process to the next, and no longer than it is held.
func TestHostStaysMember(t *testing.T) {
	node, _ := cable(t)
	k := memstore.New(t)
	group := strings.ReplaceAll(neighbor.Group(ext6).StringExpanded(), ":", "")
	member := func() (yes bool) {
		node.do(func() error {
			b, err := os.ReadFile("/proc/thread-self/net/igmp6")
			yes = strings.Contains(string(b), group)
			return err
		})
		return yes
	}
	v := viewOf(1, nodes(1), svc("web", ext6))
	var before uint64
	for i := range 3 {
		sp, stop := node.startWith(Options{Sockets: k.Next("announce-")}, v)
		waitFor(t, "the address is announced", 10*time.Second, announces(sp, 1))
		kept := slices.Collect(maps.Values(k.Inodes()))
		if !member() || len(kept) != 1 {
			t.Fatalf("process %d: member %t, %d sockets kept", i, member(), len(kept))
		}
		if kept[0] == before {
			t.Errorf("process %d keeps the socket of the one before, whose groups are not known", i)
		}
		before = kept[0]
		stop()
		if !member() {
			t.Fatalf("process %d took the membership along", i)
		}
	}
	sp, stop := node.startWith(Options{Sockets: k.Next("announce-")}, v)
	defer stop()
	waitFor(t, "the address is announced", 10*time.Second, announces(sp, 1))
	list := nodes(1)
	list[0].LANs = nil
	gone := viewOf(1, list, svc("web", ext6))
	gone.Rev++
	sp.Set(gone)
	waitFor(t, "it is no member", 5*time.Second, func() bool { return !member() && len(k.Names()) == 0 })
}
