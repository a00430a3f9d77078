package members

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"nodenet/internal/controller"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/spec/word"
)

// compareTimeout bounds how long a command waits for members that do not respond.
const compareTimeout = 2 * time.Second

// Compare reports whether all members confirm that they have the same objects as this node. The warning is that of
// Isolated, for the members that did not respond.
func (m *Members) Compare(ctx context.Context) (current bool, warning string) {
	sn := m.Store.Snapshot()
	v, sum, buckets := sn.View(), sn.ObjectSum(), sn.Buckets()
	live, silent := others(v)
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	var mu sync.Mutex
	equal := true
	m.Each(ctx, live, func(ctx context.Context, id state.NodeID) {
		inTime := ctx.Err() == nil // a node of a large cluster may not get its turn
		a, err := controller.Ask[holdsAnswer](ctx, m.Peers, id, methodHolds, compareTimeout,
			holdsAsk{Buckets: buckets[:], Objects: true})
		mu.Lock()
		defer mu.Unlock()
		if err != nil && inTime {
			silent = append(silent, v.NodeName(id))
		} else if err != nil || len(a.Differ) > 0 && !bytes.Equal(a.Objects, sum) {
			equal = false
		}
	})
	return equal && len(silent) == 0, minorityWarning(len(v.Nodes), silent)
}

// Isolated returns a warning for a change if no majority of the members is live, or else "".
func (m *Members) Isolated() string {
	v := m.Store.Snapshot().View()
	_, dead := others(v)
	return minorityWarning(len(v.Nodes), dead)
}

// others returns the other members that may respond, and the names of the rest.
func others(v *state.View) (live []state.NodeID, dead []string) {
	for i := range v.Nodes {
		switch n := &v.Nodes[i]; {
		case n.Self:
		case n.State == state.Dead || n.State == state.Unknown:
			dead = append(dead, n.Name)
		default:
			live = append(live, n.ID)
		}
	}
	return live, dead
}

func minorityWarning(members int, silent []string) string {
	if len(silent) == 0 || placement.SideOf(members-len(silent), members) == placement.Majority {
		return ""
	}
	slices.Sort(silent)
	return fmt.Sprintf("this node reaches only %d of %d nodes, itself included: changes arrive later on %s, and "+
		"`nodectl wait --for majority` waits for them", members-len(silent), members, word.List(silent, 3))
}
