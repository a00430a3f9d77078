package space

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"nodenet/api"
	"nodenet/internal/controller"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/spec"
)

// methodForget is the RPC by which a node asks whether another may be forgotten.
const methodForget = "node.forget"

const (
	askTimeout  = 3 * time.Second  // for one node to answer
	forgetWait  = 15 * time.Second // for a majority to agree
	forgetForce = 3 * time.Second  // the same with force
	confirmWait = 3 * time.Second  // for a majority, in the background
	// promiseTime is how long this node takes no address space from a node after it
	// agreed that the node may be forgotten.
	promiseTime = time.Minute
)

type forgetAsk struct {
	Node state.NodeID `cbor:"1,keyasint,omitempty"` // empty: only the rings are compared
	Sum  []byte       `cbor:"2,keyasint"`           // ipam.RingSum of the node that asks
}

type forgetAnswer struct {
	State state.Liveness `cbor:"1,keyasint"`
	Epoch uint64         `cbor:"2,keyasint,omitempty"`
	Same  bool           `cbor:"3,keyasint,omitempty"` // both nodes have the same rings
}

// agree answers whether another node may be forgotten. If so, this node takes no
// address space from that one for a while.
func (sp *Space) agree(_ context.Context, from state.NodeID, q forgetAsk) (a forgetAnswer, err error) {
	if q.Node == sp.Self {
		return a, errors.New("the node that is to be forgotten is this one, and it runs")
	}
	if l := sp.Store.Snapshot().Live()[q.Node]; !l.State.Living() {
		sp.promised.Store(q.Node, time.Now())
	}
	sn := sp.Store.Snapshot()
	if err := sp.Store.Flush(); err != nil { // what it agrees on must survive a crash, see ipam.Claim
		return a, err
	}
	a = forgetAnswer{State: sn.Live()[q.Node].State, Epoch: sn.EpochOf(q.Node),
		Same: bytes.Equal(q.Sum, ipam.RingSum(sn, sp.RingID()))}
	if q.Node != "" {
		sp.Log.Info("received a request to forget a node",
			"node", sn.View().NodeName(q.Node), "by", from.Short(), "state", a.State.String(), "same", a.Same)
	}
	return a, nil
}

// hasPromised reports whether this node agreed less than promiseTime ago that another may be forgotten. A voter has
// the claim on disk, so after a restart the promise begins again for each takeover that is still open.
func (sp *Space) hasPromised(id state.NodeID) bool {
	if at, ok := sp.promised.Load(id); ok && time.Since(at.(time.Time)) < promiseTime {
		return true
	}
	return time.Since(sp.started) < promiseTime && ipam.Claimed(sp.Store.Snapshot(), sp.RingID(), id)
}

// victim finds the node with a name or the start of an ID. If several have the name, it
// is the one that is not alive: a replaced disk makes a new node of the same name.
func (sp *Space) victim(sn *state.Snapshot, text string) (state.NodeID, string, error) {
	names := map[state.NodeID]string{}
	for _, r := range state.All[state.Range](sn) {
		if r.RingID == sp.RingID() {
			names[r.Owner] = r.Owner.Short() // also of a node without a record
		}
	}
	for rec, f := range state.All[state.Forgotten](sn) {
		names[state.NodeID(rec.ID.Key)] = f.Name
	}
	left := map[state.NodeID]bool{}
	for rec, nd := range state.Claims[state.Node](sn) {
		names[rec.ID.Owner], left[rec.ID.Owner] = nd.Name, nd.Left
	}
	var found, dead []state.NodeID
	gone := sn.Gone()
	for id, name := range names {
		if name == text || string(id) == text || len(text) >= 6 && strings.HasPrefix(string(id), text) {
			found = append(found, id)
			if id != sp.Self && !sn.Live()[id].State.Living() && !gone.Node(id) && !left[id] {
				dead = append(dead, id)
			}
		}
	}
	if len(found) > 1 && len(dead) > 0 {
		found = dead
	}
	slices.Sort(found)
	switch {
	case text == "" || len(found) == 0:
		return "", "", api.Errorf(api.CodeNotFound, "no node %q: `nodectl peers -o json` lists names and IDs", text)
	case len(found) > 1:
		return "", "", api.Invalid("%q matches the nodes %v: give an ID", text, found)
	}
	return found[0], names[found[0]], nil
}

// Forget takes over the space of a node that is gone for good, once a majority of the
// known nodes agrees that it is gone and has the same rings as this node.
func (sp *Space) Forget(ctx context.Context, q api.ForgetRequest) (*api.Forgotten, error) {
	if err := sp.WaitDeclared(ctx); err != nil {
		return nil, err
	}
	if err := sp.MayAllocate(); err != nil {
		return nil, err
	}
	if q.Quarantine < 0 || q.Quarantine > 0 && q.Quarantine < spec.Duration(time.Second) {
		return nil, api.Invalid("quarantine of %s: want at least 1s", q.Quarantine)
	}
	id, name, err := sp.victim(sp.Store.Snapshot(), q.Node)
	if err != nil {
		return nil, err
	}
	if id == sp.Self {
		return nil, api.Invalid("%s is this node: `nodectl leave` hands its space over in good order", name)
	}
	if _, err := handOver(ctx, sp.Store.Snapshot(), id); err != nil { // before the vote
		return nil, err
	}
	f := &api.Forgotten{Node: name, ID: string(id), Forced: q.Force, Ranges: []string{}}
	if q.Evict {
		if err := sp.evict(ctx, f); err != nil {
			return nil, err
		}
	}
	limit := forgetWait
	if q.Force {
		limit = forgetForce
	}
	sp.takingOver.Lock()
	defer sp.takingOver.Unlock()
	deadline := time.Now().Add(limit)
	written, err := sp.voteAndTakeOver(ctx, f, q, limit)
	for errors.Is(err, errStaleVote) && time.Now().Before(deadline) {
		written, err = sp.voteAndTakeOver(ctx, f, q, limit)
	}
	if errors.Is(err, errStaleVote) {
		return nil, api.Errorf(api.CodeNotReady, "forget %s: %v: try again", name, err)
	}
	if err != nil {
		return nil, err
	}
	for _, op := range written {
		if r, ok := op.Value.(state.Range); ok {
			switch {
			case strings.HasPrefix(r.Ring, "("): // the right to make rings
			case r.Ring == state.RingNodePorts:
				use := sp.Config.ServiceRange.NodePorts // the ring has all ports
				first, last := max(ipam.AddrPort(r.Prefix.Addr()), use.First), min(ipam.AddrPort(spec.Last(r.Prefix)), use.Last)
				if first <= last {
					f.Ranges = append(f.Ranges, fmt.Sprintf("node ports %d-%d", first, last))
				}
			default:
				f.Ranges = append(f.Ranges, r.Ring+" "+r.Prefix.String())
			}
		}
	}
	until, warnings, err := sp.confirm(ctx, q, limit)
	if err != nil {
		return nil, err
	}
	f.Quarantine, f.Warnings = spec.Time(until), append(f.Warnings, warnings...)
	sp.Log.Warn("forgot a node", "node", name, "id", string(id), "agreed", f.Agreed, "known", f.Known, "forced",
		q.Force, "ranges", f.Ranges, "kept", f.Kept)
	sp.Settle(ctx, sp.Store.Snapshot().Rev())
	return f, nil
}

// errStaleVote means that the rings changed after the nodes had agreed on them. Any donation does that.
var errStaleVote = errors.New("address space changed hands meanwhile")

// voteAndTakeOver is one attempt to take over the space of the node that f names. It notes the votes in f.
func (sp *Space) voteAndTakeOver(ctx context.Context, f *api.Forgotten, q api.ForgetRequest,
	limit time.Duration) ([]state.Op, error) {
	id, name := state.NodeID(f.ID), f.Node
	v, err := sp.claim(ctx, id, limit)
	if err != nil {
		return nil, err
	}
	f.Known, f.Agreed = v.known, v.names
	if !v.majority() {
		why := fmt.Sprintf("forget %s: %d of %d nodes agree (%s), more than half are needed", name, len(v.agree),
			v.known, strings.Join(v.names, ", "))
		if len(v.against) > 0 {
			why += ": " + strings.Join(v.against, "; ")
		}
		if !q.Force {
			return nil, api.Errorf(api.CodeNotReady, "%s: start other nodes, or give --force if you are certain that it "+
				"does not run anywhere", why)
		}
		f.Warnings = append(f.Warnings, why+"; done because of --force: if it or an unreachable node still allocates "+
			"addresses, some will be allocated twice")
	}
	written, kept, err := sp.takeOver(ctx, id, name, q, v)
	f.Kept = append(f.Kept, kept...)
	return written, err
}

// votes are the answers of the other nodes about one that is to be forgotten.
type votes struct {
	known   int // nodes that count, including the one to be forgotten
	agree   []state.NodeID
	names   []string // of agree
	against []string // reasons of the others
	again   bool     // some answers may still change
	epoch   uint64   // the highest that any node has of it
	sum     []byte   // of the rings, agreed on
}

func (v *votes) majority() bool { return placement.SideOf(len(v.agree), v.known) == placement.Majority }

// current reports whether the rings are still those that the others agreed on.
func (v *votes) current(sn *state.Snapshot, ringID string) bool {
	return bytes.Equal(ipam.RingSum(sn, ringID), v.sum)
}

// claim begins a takeover and asks the others for their consent; see ipam.Claim.
func (sp *Space) claim(ctx context.Context, id state.NodeID, limit time.Duration) (*votes, error) {
	_, err := sp.Store.Write(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		if sn.Live()[id].State.Living() {
			return nil, nil // poll refuses; a claim would only make that node write its ranges again
		}
		return ipam.Claim(sn, sp.Self, sp.RingID(), id), nil
	})
	if err != nil {
		return nil, err
	}
	return sp.poll(ctx, id, limit)
}

// poll asks all nodes until a majority agrees, or the time is up. Without a
// node to forget it only asks whether they have the same rings as this node.
func (sp *Space) poll(ctx context.Context, id state.NodeID, limit time.Duration) (*votes, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	tick := time.NewTicker(250 * time.Millisecond)
	defer tick.Stop()
	for {
		sn := sp.Store.Snapshot()
		if l := sn.Live()[id]; l.State.Living() {
			return nil, api.Errorf(api.CodeInvalid, "%s is %s: only a node that is gone can be forgotten; stop it, "+
				"or run `nodectl leave` there", sn.View().NodeName(id), l.State)
		}
		sp.promised.Store(id, time.Now())
		v := sp.pollOnce(ctx, sn, id)
		if !v.again || ctx.Err() != nil {
			return v, nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return v, nil
		}
	}
}

func (sp *Space) pollOnce(ctx context.Context, sn *state.Snapshot, id state.NodeID) *votes {
	view := sn.View()
	v := &votes{agree: []state.NodeID{sp.Self}, epoch: sn.EpochOf(id), sum: ipam.RingSum(sn, sp.RingID())}
	ask := slices.DeleteFunc(sp.voters(sn), func(o state.NodeID) bool { return o == id })
	v.known = len(ask) + 1
	if id != "" {
		v.known++ // it counts as well
	}
	var mu sync.Mutex
	sp.Each(ctx, ask, func(ctx context.Context, o state.NodeID) {
		a, err := controller.Ask[forgetAnswer](ctx, sp.Peers, o, methodForget, askTimeout,
			forgetAsk{Node: id, Sum: v.sum})
		mu.Lock()
		defer mu.Unlock()
		name := view.NodeName(o)
		v.epoch = max(v.epoch, a.Epoch)
		switch {
		case err != nil && sn.Live()[o].State == state.Dead:
			v.against = append(v.against, name+" is dead too")
		case err != nil:
			v.again = true
			v.against = append(v.against, fmt.Sprintf("%s: %v", name, err))
		case a.State.Living():
			v.again = true
			v.against = append(v.against, fmt.Sprintf("%s sees it %s", name, a.State))
		case !a.Same:
			v.again = true
			v.against = append(v.against, name+" has other ranges than this node, they are being compared")
		default:
			v.agree = append(v.agree, o)
		}
	})
	slices.Sort(v.against)
	slices.SortFunc(v.agree[1:], func(a, b state.NodeID) int { return cmp.Compare(view.NodeName(a), view.NodeName(b)) })
	for _, o := range v.agree {
		v.names = append(v.names, view.NodeName(o))
	}
	return v
}

// takeOver writes what makes the node's space this one's and keeps its protections, in one transaction.
// Without a node it repeats earlier takeovers that are not confirmed.
func (sp *Space) takeOver(ctx context.Context, id state.NodeID, name string, q api.ForgetRequest,
	v *votes) (done []state.Op, kept []string, _ error) {
	if err := sp.Yield(ctx); err != nil { // see ipam.ErrGiveWay
		return nil, nil, err
	}
	_, err := sp.Store.Write(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		if sn.Live()[id].State.Living() {
			return nil, api.Errorf(api.CodeInvalid, "forget %s: it came back meanwhile", name)
		}
		if !q.Force && !v.current(sn, sp.RingID()) {
			return nil, errStaleVote
		}
		var err error
		if done, err = ipam.Forget(sn, sp.Self, sp.RingID(), id); err != nil {
			return nil, api.Errorf(api.CodeNotReady, "forget %s: %v: try again", name, err)
		}
		if id != "" {
			h, err := handOver(ctx, sn, id)
			if err != nil {
				return nil, err
			}
			kept = h.kept
			done = append(done, h.copies...)
			f := state.Forgotten{By: sp.Self, At: spec.TimeOf(time.Now()), Epoch: max(v.epoch, sn.EpochOf(id)),
				Name: name, Forced: q.Force && !v.majority()}
			done = append(done, state.Put(state.Cluster, state.KindForgotten, string(id), f))
		}
		return done, nil
	})
	return done, kept, err
}

// quarantine is how long the node's ranges of a ring stay unused: a client of its DHCP
// server may have a lease that was not replicated.
func (sp *Space) quarantine(sn *state.Snapshot, id state.NodeID, ring string, q api.ForgetRequest) time.Duration {
	if q.Quarantine > 0 {
		return time.Duration(q.Quarantine)
	}
	rest := ipam.DefaultQuarantine
	network := state.ID{Class: state.Owner, Kind: state.KindNetwork, Owner: id, Key: ring}
	if nw, ok := state.Lookup[spec.Network](sn, network); ok && nw.DHCP {
		rest = max(rest, cmp.Or(time.Duration(nw.LeaseTime), spec.DefaultLeaseTime))
	}
	return rest
}
