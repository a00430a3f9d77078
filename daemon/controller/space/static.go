package space

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"nodenet/api"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/ipam"
)

// methodStatic is the RPC by which a node asks for a container's static address.
const methodStatic = "ipam.static"

// staticRequest carries the requester's version of the address's record, which may be ahead of gossip.
type staticRequest struct {
	Ask   ipam.StaticAsk `cbor:"1,keyasint"`
	Known []state.Record `cbor:"2,keyasint,omitempty"`
}

// staticResponse has the records that name the address's node, and the owner of its range.
type staticResponse struct {
	Records []state.Record `cbor:"1,keyasint,omitempty"`
	Refusal string         `cbor:"2,keyasint,omitempty"` // what has the address
}

// maxReferrals bounds how many nodes are asked for one address. Each may know of a later holder.
const maxReferrals = 5

// obtainStatic returns once an address is durably assigned to this node.
func (sp *Space) obtainStatic(ctx context.Context, q ipam.StaticAsk) error {
	what := fmt.Sprintf("allocate %s on network %s", q.Addr, q.Network)
	for range maxReferrals {
		sn := sp.Store.Snapshot()
		node, assigned := ipam.Assigner(sn, sp.RingID(), q)
		switch {
		case node == "": // this part of the ring is not created yet
			if err := sp.grow(ctx, q.Network, netip.PrefixFrom(q.Addr, sp.blockBits(sn, q)).Masked()); err != nil {
				return err
			}
			continue
		case node == sp.Self && assigned:
			return nil
		}
		response, err := sp.askStatic(ctx, node, staticRequest{Ask: q, Known: staticRecord(sn, q)})
		if err != nil {
			name := sn.View().NodeName(node)
			return api.Errorf(api.CodeNotReady, "%s: only %s can assign it, and that failed (%v): start that node, or run "+
				"`nodectl node forget %[2]s` if it is gone for good", what, name, err)
		}
		if response.Refusal != "" {
			return api.Errorf(api.CodeExists, "%s: %s", what, response.Refusal)
		}
		if err := sp.mergeStatic(q, response.Records); err != nil {
			return fmt.Errorf("%s: %w", what, err)
		}
	}
	return api.Errorf(api.CodeNotReady, "%s: other nodes keep requesting it: try again", what)
}

func (sp *Space) blockBits(sn *state.Snapshot, q ipam.StaticAsk) int {
	if nw, ok := sp.Network(sn, q.Network); ok {
		return ipam.BlockBits(*nw)
	}
	return q.Addr.BitLen()
}

func (sp *Space) askStatic(ctx context.Context, node state.NodeID, r staticRequest) (staticResponse, error) {
	if node == sp.Self {
		return sp.assignStatic(ctx, node, r)
	}
	response, err := controller.Ask[staticResponse](ctx, sp.Peers, node, methodStatic, ipam.AskTimeout(sp.Store.Snapshot()), r)
	if err == nil && sp.hasPromised(node) {
		err = errors.New("it is being forgotten")
	}
	return response, err
}

// assignStatic assigns an address to the requester, if that is up to this node.
func (sp *Space) assignStatic(ctx context.Context, from state.NodeID, r staticRequest) (out staticResponse, _ error) {
	if err := sp.MayAllocate(); err != nil {
		return out, err
	}
	if err := sp.mergeStatic(r.Ask, r.Known); err != nil {
		return out, err
	}
	_, err := sp.Store.Write(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		nw, ok := sp.Network(sn, r.Ask.Network)
		if !ok {
			return nil, fmt.Errorf("it has no network %s", r.Ask.Network)
		}
		return sp.Alloc.Assign(sn, sp.Self, sp.RingID(), *nw, r.Ask, from, sp.Now())
	})
	if errors.Is(err, ipam.ErrInUse) || errors.Is(err, ipam.ErrNotOurs) {
		return staticResponse{Refusal: err.Error()}, nil
	}
	sn := sp.Store.Snapshot()
	out.Records = append(staticRecord(sn, r.Ask), ipam.RingRecords(sn, r.Ask.Network, sp.RingID())...)
	return out, err
}

// staticRecord returns the record or tombstone of an address, if there is one.
func staticRecord(sn *state.Snapshot, q ipam.StaticAsk) []state.Record {
	if r, ok := sn.Get(q.RecordID()); ok {
		return []state.Record{r}
	}
	return nil
}

// mergeStatic stores what a peer knows of an address.
func (sp *Space) mergeStatic(q ipam.StaticAsk, records []state.Record) error {
	unrelated := func(r state.Record) bool { return r.ID != q.RecordID() && r.ID.Class != state.Ring }
	if slices.ContainsFunc(records, unrelated) {
		return errors.New("the peer sent a record that is not about the address")
	}
	_, err := sp.Store.Merge(records, true)
	return err
}

// releaseStatics deletes the records of static addresses that are no longer needed.
func (sp *Space) releaseStatics(ctx context.Context) error {
	err := sp.Ensure(ctx, func(sn *state.Snapshot) []state.Op {
		return ipam.ReleaseStatics(sn, sp.Self, sp.RingID(), sp.Now())
	})
	if err != nil {
		return fmt.Errorf("release unused static addresses: %w", err)
	}
	return nil
}
