package explain

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"nodenet/api"
	"nodenet/daemon/controller/publish/sockets"
	"nodenet/internal/controller"
	"nodenet/internal/state"
)

// methodArrive is the RPC for the end of a connection, on the target's node.
const methodArrive = "explain.arrive"

const stepListener = "listener"

// arrival is a connection to a workload of a node, or to the node itself.
type arrival struct {
	From     netip.Addr     `cbor:"1,keyasint"`
	To       netip.AddrPort `cbor:"2,keyasint"`
	Protocol string         `cbor:"3,keyasint"`
}

// arriveAt is arrive on any node.
func (x *Explainer) arriveAt(ctx context.Context, v *state.View, node state.NodeID, q arrival) ([]api.Check, error) {
	if node == x.Self {
		return x.arrive(ctx, q)
	}
	steps, err := controller.Ask[[]api.Check](ctx, x.Peers, node, methodArrive, 2*askLimit, q)
	switch name := v.NodeName(node); {
	case err == nil:
		return foundBy(name, steps), nil
	case x.Refused(err):
		return []api.Check{skip("workload", "%s cannot check it, and may be older: %v", name, err)}, nil
	default:
		return []api.Check{warn("peer", "`nodectl explain node "+name+"`", "%s does not respond: %v", name, err)}, nil
	}
}

// arrive checks the target's interface, the way of the replies, and the target's socket.
func (x *Explainer) arrive(ctx context.Context, q arrival) (steps []api.Check, _ error) {
	if !q.From.IsValid() || !q.To.IsValid() {
		return nil, api.Invalid("%s to %s: want two addresses", q.From, q.To)
	}
	v := x.Store.Snapshot().View()
	at, name := place{}, v.NodeName(x.Self)
	if e := v.WorkloadAt(q.To.Addr()); e != nil && e.Owner == x.Self {
		step, err := x.checkWorkload(ctx, "workload", e)
		if err != nil {
			return nil, err
		}
		steps, at, name = append(steps, step), placeOf(e), nameOf(e)
		if v.WorkloadAt(q.From) != nil {
			steps = append(steps, detour(v, e, q.From)...)
		}
	} else if n := nodeAt(v, q.To.Addr()); n == nil || !n.Self {
		return []api.Check{fail("workload", "`nodectl wait --converged`, then try again",
			"%s has no workload with the address %s", name, q.To.Addr())}, nil
	}
	mac := ""
	if e := v.WorkloadAt(q.From); e != nil {
		mac = e.MAC
	}
	back, err := x.Links.Explain(q.From, mac)
	if err != nil {
		return nil, err
	}
	steps = append(steps, fold("way back", "to "+q.From.String()+" "+lastDetail(back), back))
	var bound []sockets.Socket
	if err := at.do(func() (err error) { bound, err = sockets.Kernel{}.Bound(); return err }); err != nil {
		return append(steps, skip(stepListener, "not seen: %v", err)), nil
	}
	return append(steps, listener(name, bound, q)), nil
}

// listener looks for the socket that takes a connection, or for the one that was meant to.
func listener(name string, bound []sockets.Socket, q arrival) api.Check {
	to := q.To.Addr()
	var elsewhere []netip.AddrPort
	var ports []uint16
	for _, s := range bound {
		at := s.At.Addr().Unmap()
		anyAddr := at.IsUnspecified() && (at.Is4() == to.Is4() || at.Is6() && !s.V6)
		switch {
		case s.Proto != q.Protocol:
		case s.At.Port() != q.To.Port():
			if !at.IsLoopback() {
				ports = append(ports, s.At.Port())
			}
		case at != to && !anyAddr:
			elsewhere = append(elsewhere, s.At)
		case s.Waiting > 1 && s.Proto == "tcp": // one may be our own
			step := warn(stepListener, "", "%s listens on %s, and %d connections wait for it", name, s.At, s.Waiting)
			if s.Waiting > s.Backlog {
				step.Status = api.CheckFail
				step.Detail += ": its accept queue is full"
			}
			return guessing(step, "the program hangs or is overloaded")
		default:
			return ok(stepListener, "%s listens on %s", name, s.At)
		}
	}
	if len(elsewhere) > 0 {
		all := netip.IPv6Unspecified()
		if to.Is4() {
			all = netip.IPv4Unspecified()
		}
		return fail(stepListener, fmt.Sprintf("let the program listen on %s", netip.AddrPortFrom(all, q.To.Port())),
			"%s listens only on %s", name, some(elsewhere))
	}
	fix := "start the program, or read its log"
	if slices.Sort(ports); len(ports) > 0 {
		fix = "start the program, or use a port that is open there: " + some(slices.Compact(ports))
	}
	return fail(stepListener, fix, "nothing listens on port %d/%s in %s", q.To.Port(), q.Protocol, name)
}
