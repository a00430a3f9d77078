package gossip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"nodenet/gossip/internal/wire"
	"nodenet/gossip/rotation"
	"nodenet/internal/state"
)

const (
	callTimeout = 10 * time.Second // without a deadline in the caller's context
	callMax     = time.Minute
)

// ErrNoPeer: the node is not connected and cannot be reached now.
var ErrNoPeer = errors.New("node cannot be reached")

// ErrConnectionLost means that the connection ended during a call, as when a newer one replaces it.
var ErrConnectionLost = errors.New("connection lost")

// RemoteError is an error that the other node's handler returned.
type RemoteError struct {
	Node    state.NodeID
	Method  string
	Message string
}

func (e *RemoteError) Error() string {
	return fmt.Sprintf("%s on node %s: %s", e.Method, e.Node.Short(), e.Message)
}

// Call asks another node and waits for its answer. It connects first when
// there is no link. The error is a *RemoteError when the other side's handler
// failed, wraps ErrNoPeer when it cannot be reached; after any other error the
// request may or may not have been carried out.
func (g *Gossip) Call(ctx context.Context, to state.NodeID, method string, req []byte) ([]byte, error) {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, callTimeout)
		defer cancel()
	}
	if to == g.self {
		b, err := g.dispatch(ctx, to, method, req)
		if err != nil {
			return nil, &RemoteError{to, method, err.Error()}
		}
		return b, nil
	}
	l := g.link(to)
	if l == nil {
		var err error
		if l, err = g.reach(ctx, to); err != nil {
			return nil, fmt.Errorf("call %s on node %s: %w", method, to.Short(), err)
		}
	}
	resp, err := l.call(ctx, method, req)
	g.met.calls.WithLabelValues(callResult(resp, err)).Inc()
	if err != nil {
		return nil, fmt.Errorf("call %s on node %s: %w", method, to.Short(), err)
	}
	if resp.Error != "" {
		return nil, &RemoteError{to, method, wire.Printable(resp.Error)}
	}
	return resp.Body, nil
}

func callResult(r *response, err error) string {
	switch {
	case err != nil:
		return "failed"
	case r.Error != "":
		return "error"
	}
	return "ok"
}

// syncAddr returns the advertised address of a node's sync port; invalid: unknown.
func (g *Gossip) syncAddr(id state.NodeID) netip.AddrPort {
	if n, ok := state.Lookup[state.Node](g.store.Snapshot(), state.SelfID(id)); ok && n.Advertise.IsValid() {
		return netip.AddrPortFrom(n.Advertise, cmp.Or(n.SyncPort, DefaultSyncPort))
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if p := g.peers[id]; p != nil && p.addr.IsValid() {
		return netip.AddrPortFrom(p.addr, p.sync)
	}
	m, _ := g.monitor.Member(id)
	return netip.AddrPortFrom(m.Addr, m.SyncPort)
}

// reach connects to a node by what is known of its address.
func (g *Gossip) reach(ctx context.Context, to state.NodeID) (*link, error) {
	g.mu.Lock()
	running := g.ctx != nil && g.ctx.Err() == nil
	g.mu.Unlock()
	addrs := g.tunnels.Load().syncAddrs(to, g.syncAddr(to))
	if !running || len(addrs) == 0 {
		return nil, ErrNoPeer
	}
	// A tunnel address can be reached wherever the node is. But a large cluster sets up tunnels on demand, and a new
	// node's key may not have arrived there yet.
	addr, other := addrs[len(addrs)-1], addrs[0]
	if g.large() && g.nearLink(other.Addr()) {
		addr, other = other, addr
	}
	l, err := g.connect(ctx, addr.String())
	if (err != nil || l.peer != to) && len(addrs) > 1 && g.link(to) == nil {
		addr = other
		l, err = g.connect(ctx, addr.String())
	}
	switch {
	case err == nil && l.peer == to:
		return l, nil
	case err == nil:
		return nil, fmt.Errorf("%w: node %s responds at %s", ErrNoPeer, l.peer.Short(), addr)
	}
	if l := g.link(to); l != nil {
		return l, nil // it came the other way meanwhile
	}
	return nil, fmt.Errorf("%w: %w", ErrNoPeer, err)
}

// nearLink reports whether this node has a link outside the tunnel into the /24 or /64 of an address, and so probably
// reaches that address too.
func (g *Gossip) nearLink(a netip.Addr) bool {
	subnet := netip.PrefixFrom(a, min(a.BitLen()-8, 64))
	return slices.ContainsFunc(g.someLinks(), func(l *link) bool { return subnet.Contains(g.outside(l.remote())) })
}

// call sends a request and waits.
func (l *link) call(ctx context.Context, method string, req []byte) (*response, error) {
	c := make(chan *response, 1)
	l.callMu.Lock()
	l.callID++
	id := l.callID
	l.calls[id] = c
	l.callMu.Unlock()
	defer func() {
		l.callMu.Lock()
		delete(l.calls, id)
		l.callMu.Unlock()
	}()
	deadline, _ := ctx.Deadline()
	if err := l.send(&request{ID: id, Method: method, Body: req,
		Timeout: time.Until(deadline).Milliseconds()}); err != nil {
		return nil, err
	}
	select {
	case r, ok := <-c:
		if !ok {
			return nil, fmt.Errorf("%w: %w", ErrConnectionLost, cmp.Or(l.err, ErrNoPeer))
		}
		return r, nil
	case <-l.closed:
		return nil, fmt.Errorf("%w: %w", ErrConnectionLost, cmp.Or(l.err, ErrNoPeer))
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// busy reports whether either side waits for the answer to a call.
func (l *link) busy() bool {
	l.callMu.Lock()
	defer l.callMu.Unlock()
	return len(l.calls) > 0 || l.serving.Load() > 0
}

func (l *link) answered(r *response) {
	l.callMu.Lock()
	defer l.callMu.Unlock()
	if c := l.calls[r.ID]; c != nil {
		c <- r // has room for the one answer
		delete(l.calls, r.ID)
	}
}

// serve runs a peer's request on a slot of the pool, of which one peer can
// have two thirds; with none free it says so at once instead of letting
// requests pile up.
func (l *link) serve(ctx context.Context, r *request) {
	g := l.g
	free := l.serving.Add(1) <= peerHandlers
	if free {
		select {
		case g.handlers <- struct{}{}:
		default:
			free = false
		}
	}
	if !free {
		l.serving.Add(-1)
		l.send(&response{ID: r.ID, Error: "node is busy with other requests: try again"})
		return
	}
	g.wg.Go(func() {
		defer func() { <-g.handlers; l.serving.Add(-1) }()
		d := time.Duration(r.Timeout) * time.Millisecond
		if d <= 0 || d > callMax {
			d = callTimeout
		}
		ctx, cancel := context.WithTimeout(ctx, d)
		defer cancel()
		resp := &response{ID: r.ID}
		b, err := g.dispatch(ctx, l.peer, r.Method, r.Body)
		if err != nil {
			resp.Error = cmp.Or(err.Error(), "unknown error")
		} else {
			resp.Body = b
		}
		if err := l.send(resp); err != nil {
			_ = l.send(&response{ID: r.ID, Error: fmt.Sprintf("response of %d bytes: %v", len(b), err)})
		}
	})
}

func (g *Gossip) dispatch(ctx context.Context, from state.NodeID, method string, req []byte) (resp []byte, err error) {
	h := g.o.Handlers[method]
	switch method {
	case rotation.Method:
		h = g.keeper.Serve
	case methodAttest:
		h = g.serveAttest
	case methodLiving:
		h = g.serveLiving
	}
	if h == nil {
		return nil, fmt.Errorf("no such method %q: the node may run another version", wire.Printable(method))
	}
	err = fmt.Errorf("request %s panicked: see the log of the node that received it", method)
	g.o.Part.Do(func() { resp, err = h(ctx, from, req) })
	return resp, err
}
