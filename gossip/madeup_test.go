package gossip

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/hashicorp/memberlist"

	"nodenet/gossip/internal/wire"
	"nodenet/internal/state"
)

// madeUp returns the ID of a node that nobody has.
func madeUp(i int) state.NodeID {
	digits := strings.NewReplacer("0", "a", "1", "b", "8", "c", "9", "d").Replace(fmt.Sprintf("%026d", i))
	return state.NodeID(strings.NewReplacer("2", "e", "3", "f", "4", "g", "5", "h", "6", "i", "7", "j").Replace(digits))
}

// A member can make up any number of nodes, and the memory that they take stays bounded.
func TestMadeUpNodesAreForgotten(t *testing.T) {
	if !madeUp(12345).Valid() || madeUp(1) == madeUp(2) {
		t.Fatal("the IDs are not valid, or equal")
	}
	virtual(t, func(t *testing.T, l *lab) {
		n := l.cluster(1)[0]
		meta, err := wire.Enc.Marshal(&metaOf{Name: "made-up"})
		if err != nil {
			t.Fatal(err)
		}
		for i := range 100 {
			m := &memberlist.Node{Name: memberName(madeUp(i), 1), Addr: net.IP{192, 0, 2, 1}, Port: 7946, Meta: meta}
			n.memberUp(m)
			n.memberDown(m)
		}
		n.mu.Lock()
		defer n.mu.Unlock()
		if len(n.monitor.Members()) > 1 || len(n.peers) > 1 {
			t.Errorf("%d members and %d peers are remembered", len(n.monitor.Members()), len(n.peers))
		}
	})
	var e extents
	for i := range 2 * maxExtents {
		e.note(madeUp(0), 1, []extent{{Node: madeUp(i), HLC: 1}}, 1)
	}
	if len(e.held) > maxExtents {
		t.Errorf("the extents of %d nodes are kept", len(e.held))
	}
}
