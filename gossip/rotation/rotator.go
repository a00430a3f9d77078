package rotation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"nodenet/gossip/identity"
	"nodenet/gossip/internal/wire"
	"nodenet/internal/state"
)

const (
	secretTimeout = 3 * time.Second // for one node's answer
	rotateAtOnce  = 16              // nodes asked at the same time
)

// Steps of a rotation, in Rotation.Step.
const (
	StepNone   = "none"   // no rotation is under way
	StepAdd    = "add"    // the nodes get the new secret; all use the old one
	StepUse    = "use"    // all hold both; one after the other uses the new one
	StepRetire = "retire" // all use the new one; the old one is removed
	StepDone   = "done"
	StepAbort  = "abort"
)

// RotateOptions says how to rotate.
type RotateOptions struct {
	// Force goes on without nodes that have not answered for ForceAfter.
	Force      bool
	ForceAfter time.Duration // 0: 5 s
	// Abort drops a new secret that no node uses yet.
	Abort bool
	// Evict names members that do not get the new secret.
	Evict []state.NodeID
	// Progress, which may be nil, is called after each look at the nodes.
	Progress func(Rotation)
}

// Rotation is how far a rotation has come. Secrets are named by their fingerprints.
type Rotation struct {
	Step     string
	From, To string
	Nodes    []NodeSecrets // by name
	Waiting  []string      // what has to happen before it goes on
	Skipped  []string      // names of nodes that Force went on without
	Left     []string      // names of nodes that are not to get the new secret
	Dropped  []string      // new secrets that were on their way and were not this node's, with their holders
}

// NodeSecrets is what one node holds.
type NodeSecrets struct {
	ID       state.NodeID
	Name     string
	State    state.Liveness
	Answered bool
	Primary  string
	Next     string
	Previous string
	Note     string // what its operator should know
	Err      string // why it did not answer, or did not do what was asked

	retired []string
	prevCA  []byte
	own     bool
	order   *identity.Order
}

// take notes what the node answered.
func (n *NodeSecrets) take(a *Answer) {
	n.Answered = true
	n.Primary, n.Next = wire.Printable(a.Primary), wire.Printable(a.Next)
	n.Previous, n.Note = wire.Printable(a.Previous), wire.Printable(a.Note)
	n.retired, n.prevCA, n.own, n.order = a.Retired, a.PrevCA, a.Own, a.Order
}

func (n *NodeSecrets) holds(print string) bool { return n.Primary == print || n.Next == print }

// rotator drives a rotation. It keeps nothing on disk and decides only by what
// the nodes answer. It ends when all use a secret that this node made, in this run or
// in an earlier one: anybody with the old secret can bring a new one under way, and
// know it. Such a secret is dropped. Where it is in use already, it is replaced in turn.
type rotator struct {
	self  state.NodeID
	nodes func() []NodeSecrets // who counts: ID, Name and State
	ask   func(context.Context, state.NodeID, Request) (*Answer, error)
	fresh func() []byte
	sign  func(print string, members []state.NodeID) *identity.Order
	now   func() time.Time
	pause func(context.Context, time.Duration) error
	tick  time.Duration // between looks while something is missing
	rest  time.Duration // between use and retire: what is on the way arrives
	lanes int           // nodes asked at the same time
	o     RotateOptions

	begun   time.Time
	heard   map[state.NodeID]time.Time
	target  string // the secret of this node that is to be used in the end
	signed  bool   // with the nodes that are to get it
	dropped []string
	refused map[state.NodeID]string
	rested  bool
	// reported is the result when time runs out during a look, which then knows less.
	reported Rotation
}

// Rotate replaces the cluster's secret, or goes on with a rotation that is
// under way, until it is finished or ctx ends. Ending it loses nothing: the
// next call goes on, or on another node begins again. Existing connections are not touched.
func (k *Keeper) Rotate(ctx context.Context, o RotateOptions) (Rotation, error) {
	if k.o.ClusterID() == "" {
		return Rotation{Step: StepNone}, errors.New("rotate the cluster secret: this node belongs to no cluster yet")
	}
	if !k.rotating.CompareAndSwap(false, true) {
		return Rotation{Step: StepNone}, errors.New("rotate the cluster secret: this node does that already; wait, " +
			"or interrupt the other command")
	}
	defer k.rotating.Store(false)
	r := k.rotator(o)
	if o.Abort {
		return r.abort(ctx)
	}
	return r.run(ctx)
}

// Status asks every node what it holds.
func (k *Keeper) Status(ctx context.Context) Rotation {
	r := k.rotator(RotateOptions{})
	s := r.look(ctx)
	s.evaluate(r)
	return s.Rotation
}

func (k *Keeper) rotator(o RotateOptions) *rotator {
	return &rotator{
		self: k.self, nodes: k.rotateNodes, ask: k.Ask, fresh: identity.NewSecret, sign: k.order, now: time.Now,
		tick: k.o.Tick, rest: k.o.Rest, lanes: rotateAtOnce,
		pause: func(ctx context.Context, d time.Duration) error {
			t := time.NewTimer(d)
			defer t.Stop()
			select {
			case <-t.C:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		}, o: o,
	}
}

// rotateNodes lists the nodes that have to take part: all that have a record
// and have neither left nor been forgotten, and this one.
func (k *Keeper) rotateNodes() []NodeSecrets {
	sn := k.o.Store.Snapshot()
	gone, live := sn.Gone(), sn.Live()
	out := []NodeSecrets{{ID: k.self, Name: cmp.Or(k.o.Name, k.self.Short()), State: state.Alive}}
	for r, n := range state.All[state.Node](sn) {
		if id := r.ID.Owner; id != k.self && !n.Left && !gone.Node(id) {
			out = append(out, NodeSecrets{ID: id, Name: cmp.Or(n.Name, id.Short()), State: live[id].State})
		}
	}
	slices.SortFunc(out, func(a, b NodeSecrets) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), strings.Compare(string(a.ID), string(b.ID)))
	})
	return out
}

// look asks all nodes what they hold.
func (r *rotator) look(ctx context.Context) *inventory {
	if r.heard == nil {
		r.heard, r.refused, r.begun = map[state.NodeID]time.Time{}, map[state.NodeID]string{}, r.now()
		r.reported.Step = StepNone
	}
	s := &inventory{Rotation: Rotation{Step: StepNone, Nodes: r.nodes()}}
	s.Nodes = slices.DeleteFunc(s.Nodes, func(n NodeSecrets) bool {
		out := slices.Contains(r.o.Evict, n.ID)
		if out {
			s.Left = append(s.Left, n.Name)
		}
		return out
	})
	var mu sync.Mutex
	r.each(s.Nodes, func(n *NodeSecrets) {
		a, err := r.ask(ctx, n.ID, Request{Op: OpState})
		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			n.Err = err.Error()
			return
		}
		r.heard[n.ID] = r.now()
		n.take(a)
		n.Err = r.refused[n.ID]
	})
	return s
}

func (r *rotator) each(nodes []NodeSecrets, fn func(*NodeSecrets)) {
	slots := make(chan struct{}, r.lanes)
	var wg sync.WaitGroup
	for i := range nodes {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			fn(&nodes[i])
		})
	}
	wg.Wait()
}

// skips says whether to go on without a node that has not answered.
func (r *rotator) skips(n *NodeSecrets) bool {
	since := r.heard[n.ID]
	if since.IsZero() {
		since = r.begun
	}
	return r.o.Force && r.now().Sub(since) >= cmp.Or(r.o.ForceAfter, 5*time.Second)
}

func (r *rotator) report(s *inventory) {
	s.Dropped = r.dropped
	r.reported = s.Rotation
	if r.o.Progress != nil {
		r.o.Progress(s.Rotation)
	}
}

// evicts reports whether an order names a node that is to be left out.
func (r *rotator) evicts(o *identity.Order) bool { return slices.ContainsFunc(r.o.Evict, o.Has) }

// run looks, does what the next step asks, and looks again, until nothing is
// left. Each step rests on a fresh answer of every node that takes part.
func (r *rotator) run(ctx context.Context) (Rotation, error) {
	for {
		s := r.look(ctx)
		if err := ctx.Err(); err != nil {
			return r.reported, err
		}
		conflict := s.evaluate(r)
		moved := false
		var err error
		if unwanted := s.unwanted(r); len(unwanted) > 0 {
			moved = r.clear(ctx, s, unwanted)
		} else if conflict != nil {
			r.report(s)
			return s.Rotation, conflict
		} else if s.To != "" {
			moved, err = r.forward(ctx, s)
		} else if r.target == "" {
			r.report(s)
			moved, err = true, r.begin(ctx, s, r.fresh())
		} else if s.From != r.target {
			err = fmt.Errorf("the new secret %s was dropped before it was used: by an abort on another node, or by a "+
				"member that disturbs the rotation; see the nodes' logs, and leave that member out with --evict",
				r.target)
		} else {
			s.Step = StepDone
			r.report(s)
			return s.Rotation, nil
		}
		if err != nil {
			return s.Rotation, err
		}
		if !moved {
			if err := r.pause(ctx, r.tick); err != nil {
				return s.Rotation, err
			}
		}
	}
}

// begin brings a secret under way, for the nodes of an inventory.
func (r *rotator) begin(ctx context.Context, s *inventory, secret []byte) error {
	print := identity.Fingerprint(secret)
	var members []state.NodeID
	for i := range s.Nodes {
		members = append(members, s.Nodes[i].ID)
	}
	if _, err := r.ask(ctx, r.self, Request{Op: OpAdd, Print: print, Secret: secret, Order: r.sign(print,
		members)}); err != nil {
		return fmt.Errorf("begin the rotation: %w", err)
	}
	r.target, r.signed = print, true
	return nil
}

// forward does the next step of the rotation that is under way.
func (r *rotator) forward(ctx context.Context, s *inventory) (moved bool, err error) {
	if own := s.node(r.self); own != nil && own.own && cmp.Or(own.Next, own.Primary) == s.To && !r.evicts(own.order) {
		r.target = s.To
		if own.Next != "" && !r.signed { // from an earlier run: the members may be others now
			secret, err := r.secret(ctx, s)
			if err != nil {
				return false, err
			}
			return true, r.begin(ctx, s, secret)
		}
	}
	r.report(s)
	return r.step(ctx, s)
}

// step does for each node what the inventory allows, and reports whether any
// node did something.
func (r *rotator) step(ctx context.Context, s *inventory) (moved bool, err error) {
	var secret []byte
	own := s.node(r.self)
	asks := map[state.NodeID]Request{}
	for i := range s.Nodes {
		n := &s.Nodes[i]
		switch {
		case !n.Answered || s.outside(n):
		case !n.holds(s.To):
			if own == nil || !own.holds(s.To) {
				continue // those that hold it hand it over, see Keeper.follow
			}
			if secret == nil {
				if secret, err = r.secret(ctx, s); err != nil {
					return false, err
				}
			}
			asks[n.ID] = Request{Op: OpAdd, Print: s.To, Secret: secret, Order: s.order}
		case n.Primary != s.To && s.Step != StepAdd:
			asks[n.ID] = Request{Op: OpUse, Print: s.To}
		case n.Previous != "" && s.Step == StepRetire:
			asks[n.ID] = Request{Op: OpRetire, Print: s.To, OldCA: s.oldCA}
		case s.Step == StepRetire && s.oldCA != nil && !slices.Contains(n.retired, identity.CAPrint(s.oldCA)):
			asks[n.ID] = Request{Op: OpRetire, Print: s.To, OldCA: s.oldCA} // it never held the old one
		}
	}
	if s.Step == StepRetire && !r.rested {
		r.rested = true
		if err := r.pause(ctx, r.rest); err != nil {
			return false, err
		}
		return true, nil // and look again: somebody new may have come
	}
	// The others first: while they have not done it, this node still shows
	// that there is something to go on with.
	last, mine := asks[r.self]
	delete(asks, r.self)
	moved = r.askNodes(ctx, s, asks)
	if mine && ctx.Err() == nil {
		moved = r.askNodes(ctx, s, map[state.NodeID]Request{r.self: last}) || moved
	}
	return moved, ctx.Err()
}

func (r *rotator) askNodes(ctx context.Context, s *inventory, asks map[state.NodeID]Request) (moved bool) {
	var mu sync.Mutex
	r.each(s.Nodes, func(n *NodeSecrets) {
		q, ok := asks[n.ID]
		if !ok {
			return
		}
		_, err := r.ask(ctx, n.ID, q)
		mu.Lock()
		defer mu.Unlock()
		delete(r.refused, n.ID)
		if err != nil {
			r.refused[n.ID] = err.Error()
			return
		}
		moved = true
	})
	return moved
}

// secret returns the new secret, which this node holds.
func (r *rotator) secret(ctx context.Context, s *inventory) ([]byte, error) {
	a, err := r.ask(ctx, r.self, Request{Op: OpFetch, Print: s.To})
	if err != nil {
		return nil, fmt.Errorf("get the new secret %s: %w", s.To, err)
	}
	return a.Secret, nil
}
