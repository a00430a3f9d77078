package gossip

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"time"

	"nodenet/gossip/identity"
	"nodenet/gossip/internal/wire"
	"nodenet/internal/base/release"
	"nodenet/internal/state"
)

// Codes of a refusal.
const (
	codeSecret    = "secret"    // another cluster secret
	codeCluster   = "cluster"   // another cluster ID
	codeRing      = "ring"      // another ring ID
	codeNone      = "none"      // neither side has a cluster
	codeProto     = "protocol"  // no common protocol version
	codeOutdated  = "outdated"  // a release before release.Baseline
	codeClone     = "clone"     // two machines with one node key: the receiver is the copy
	codeCopy      = "copy"      // likewise: the sender is the copy
	codeSelf      = "self"      // called itself
	codeDuplicate = "duplicate" // there is a connection already
	codeBusy      = "busy"
	codeToken     = "token"   // join token not accepted
	codeHost      = "host"    // the token is for another host than that of the connection
	codeRetired   = "retired" // a cluster secret that was rotated away
	codeEvicted   = "evicted" // shut out by an operator
	codeHorizon   = "horizon" // never sent: tombstones were collected that are not due
)

// errBusy ends the handshake of one too many from the same place.
var errBusy = errors.New("too many connections from there")

// quiet refusals are part of normal operation.
func quiet(code string) bool { return code == codeSelf || code == codeDuplicate }

// RefusedError is a refusal by either side of a connection.
type RefusedError struct {
	Code   string
	Reason string
}

func (e *RefusedError) Error() string { return "refused: " + e.Reason }

// Refusal is the last refusal between this node and an address: `status`
// shows it, because it is nearly always a mistake in somebody's set-up.
type Refusal struct {
	Addr   string // host:port dialed, or the host that called us
	Node   state.NodeID
	Code   string
	Reason string
	When   time.Time
}

// accept takes connections on the sync port.
func (g *Gossip) accept(ctx context.Context, ln net.Listener) error {
	for {
		c, err := ln.Accept()
		if ctx.Err() != nil {
			if err == nil {
				c.Close()
			}
			return nil
		}
		if err != nil {
			// Out of descriptors, most likely: others need the time more.
			if g.logRate.allow("accept", g.now()) {
				g.log.Error("accept on the sync port", "err", err)
			}
			select {
			case <-ctx.Done():
				return nil
			case <-time.After(100 * time.Millisecond):
			}
			continue
		}
		remote := remoteIP(c)
		slot := g.early.admit(c, remote)
		if slot == nil {
			g.met.refused.WithLabelValues(codeBusy).Inc()
			c.Close()
			continue
		}
		c = &heardConn{c, slot}
		g.wg.Go(func() {
			if !g.o.Part.Do(func() { g.answer(ctx, c, remote, slot) }) {
				c.Close()
			}
		})
	}
}

func remoteIP(c net.Conn) netip.Addr {
	if a, ok := c.RemoteAddr().(*net.TCPAddr); ok {
		return a.AddrPort().Addr().Unmap()
	}
	return netip.Addr{}
}

// answer handles a connection that somebody opened to us. It gives its early
// slot back when the peer is verified or gone.
func (g *Gossip) answer(ctx context.Context, raw net.Conn, remote netip.Addr, slot *pass) {
	defer slot.done()
	stop := context.AfterFunc(ctx, func() { raw.Close() })
	defer stop()
	_ = raw.SetDeadline(time.Now().Add(g.t.handshake + g.lag.slack()))
	c := tlsConfig(g.keeper.Held().Cert, alpnSync, alpnJoin, alpnStream)
	c.GetConfigForClient = func(h *tls.ClientHelloInfo) (*tls.Config, error) {
		member := g.keeper.Held().Caller(h.ServerName)
		if !slot.greet(member) {
			return nil, errBusy
		}
		if member != "" {
			return nil, raw.SetDeadline(time.Now().Add(g.t.slowHandshake() + g.lag.slack()))
		}
		return nil, nil
	}
	conn := g.o.net.server(raw, c)
	if err := conn.HandshakeContext(ctx); err != nil {
		raw.Close()
		g.met.refused.WithLabelValues("tls").Inc()
		g.log.Debug("TLS handshake on the sync port", "remote", remote, "err", err)
		return
	}
	if tc, ok := conn.(*tls.Conn); ok && conn.ConnectionState().NegotiatedProtocol == alpnJoin {
		g.answerJoin(tc, remote, "")
		return
	}
	held := g.keeper.Held()
	id, err := held.Verify(conn.ConnectionState())
	if err != nil {
		g.refuse(conn, remote.String(), id, g.secretRefusal(id, err))
		return
	}
	if conn.ConnectionState().NegotiatedProtocol == alpnStream {
		slot.done()
		g.answerStream(ctx, id, conn)
		return
	}
	f, _, err := readFrame(conn, maxEarly)
	if err != nil {
		conn.Close()
		g.log.Debug("no hello", "remote", remote, "err", err)
		return
	}
	h, ok := f.(*hello)
	if r, isRefusal := f.(*refuse); isRefusal {
		conn.Close()
		g.noteRefusal(remote.String(), id, g.refusedBy(r))
		return
	}
	if !ok {
		conn.Close()
		return
	}
	if r := g.check(id, h); r != nil {
		g.refuse(conn, remote.String(), id, r)
		return
	}
	if h.Probe {
		g.answerProbe(ctx, conn, id)
		return
	}
	if r := g.resolveClone(ctx, id, h); r != nil {
		g.refuse(conn, remote.String(), id, r)
		return
	}
	mine := g.hello(id)
	l := g.newLink(conn, id, h, remote.String(), false)
	l.proof = provedBy(held)
	if !g.addLink(l) {
		g.refuse(conn, remote.String(), id, &refuse{Code: codeDuplicate, Reason: "there is a connection already"})
		return
	}
	slot.done()
	if err := writeFrame(conn, mine); err != nil {
		g.dropLink(l, fmt.Errorf("send hello: %w", err))
		return
	}
	stop()
	g.serveLink(ctx, l)
}

// dialTLS connects to a sync port. The connection ends with ctx until stop is called.
func (g *Gossip) dialTLS(ctx context.Context, addr, protocol string) (conn secureConn, stop func() bool, err error) {
	dialing, cancel := context.WithTimeout(ctx, g.t.handshake+g.lag.slack())
	defer cancel()
	raw, err := g.o.net.dialFrom(dialing, g.sourceFor(addr), addr)
	if err != nil {
		return nil, nil, err
	}
	deadline, _ := ctx.Deadline()
	raw.SetDeadline(deadline)
	stop = context.AfterFunc(ctx, func() { raw.SetDeadline(time.Unix(1, 0)) })
	s := g.keeper.Held()
	c := tlsConfig(s.Cert, protocol)
	c.ServerName = s.Greeting(g.self)
	conn = g.o.net.client(raw, c)
	if err := conn.HandshakeContext(ctx); err != nil {
		stop()
		raw.Close()
		hint := "is that nodenet's sync port?"
		if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded) {
			hint = "the daemon there may be frozen or overloaded"
		}
		return nil, nil, fmt.Errorf("TLS handshake with %s: %w: %s", addr, err, hint)
	}
	return conn, stop, nil
}

// connect opens a connection to an address and returns the link that came of
// it, which serves in a goroutine of its own.
func (g *Gossip) connect(ctx context.Context, addr string) (*link, error) {
	hctx, cancel := context.WithTimeout(ctx, g.t.slowHandshake()+g.lag.slack())
	defer cancel()
	conn, stop, err := g.dialTLS(hctx, addr, alpnSync)
	if err != nil {
		return nil, err
	}
	defer stop()
	held := g.keeper.Held()
	id, err := held.Verify(conn.ConnectionState())
	if err != nil {
		r := g.secretRefusal(id, err)
		if g.toldRetired(conn, err) {
			r = g.ownRetired(id)
		}
		g.refuse(conn, addr, id, r)
		return nil, &RefusedError{r.Code, r.Reason}
	}
	if g.linked(id, addr) {
		// Two names of one node: the connection that is there stays.
		conn.Close()
		return nil, &RefusedError{codeDuplicate, "there is a connection already"}
	}
	l, err := g.greet(hctx, conn, id, addr, provedBy(held))
	if err != nil {
		conn.Close()
		if re, ok := errors.AsType[*RefusedError](err); ok {
			g.noteRefusal(addr, id, re)
		}
		return nil, err
	}
	stop()
	g.wg.Go(func() {
		g.o.Part.Do(func() { g.serveLink(g.runCtx(ctx), l) })
	})
	return l, nil
}

// greet exchanges hellos as the caller.
func (g *Gossip) greet(ctx context.Context, conn secureConn, id state.NodeID, addr string, proof linkProof) (*link, error) {
	if err := writeFrame(conn, g.hello(id)); err != nil {
		return nil, fmt.Errorf("send hello to %s: %w", addr, err)
	}
	f, _, err := readFrame(conn, maxEarly)
	if err != nil {
		return nil, fmt.Errorf("read hello of %s: %w", addr, err)
	}
	switch f := f.(type) {
	case *refuse:
		if f.Code == codeSelf && id != g.self {
			f.Code = codeBusy // only this node itself may end the dialing of an address
		}
		return nil, g.refusedBy(f)
	case *hello:
		r := g.check(id, f)
		if r == nil {
			r = g.resolveClone(ctx, id, f)
		}
		if r != nil {
			writeFrame(conn, r)
			return nil, &RefusedError{r.Code, r.Reason}
		}
		l := g.newLink(conn, id, f, addr, true)
		l.proof = proof
		if !g.addLink(l) {
			return nil, &RefusedError{codeDuplicate, "there is a connection already"}
		}
		return l, nil
	}
	return nil, fmt.Errorf("read hello of %s: another frame came first", addr)
}

// check decides whether a verified peer belongs to us, and learns from its hello.
func (g *Gossip) check(id state.NodeID, h *hello) *refuse {
	h.Name, h.Cluster = wire.Printable(h.Name), wire.Printable(h.Cluster)
	h.ClusterID, h.RingID = wire.Printable(h.ClusterID), wire.Printable(h.RingID)
	h.Addr = wire.Printable(h.Addr)
	switch {
	case h.Proto != protoVersion:
		return &refuse{Code: codeProto, Reason: fmt.Sprintf("%s uses version %d of the sync protocol, %s version %d: "+
			"upgrade the older one",
			g.o.Name, protoVersion, h.Name, h.Proto)}
	case h.Node != id:
		return &refuse{Code: codeSecret, Reason: "the hello names another node than the certificate"}
	case id == g.self && bytes.Equal(h.Instance, g.instance):
		return &refuse{Code: codeSelf, Reason: "that is this node itself"}
	case id == g.self:
		return g.resolveOwnClone(h)
	}
	if r := cmp.Or(g.shutOut(id), g.tooOld(id, h.Name, h.Features)); r != nil {
		return r
	}
	return g.adoptCluster(h)
}

// tooOld returns the refusal for a node before the baseline, or for a new node that would ignore a setting in use, or
// nil. A member that only lacks such a setting stays connected: cut off, it would ignore all later changes too.
func (g *Gossip) tooOld(id state.NodeID, name string, features []string) *refuse {
	if state.BeforeBaseline(features) {
		return &refuse{Code: codeOutdated, Reason: fmt.Sprintf("%s runs a release of nodenet before %s, which would "+
			"ignore restrictions of the cluster: upgrade nodenet there", cmp.Or(name, id.Short()), release.Baseline)}
	}
	if sn := g.store.Snapshot(); sn.Has(state.SelfID(id)) && !sn.Gone().Node(id) {
		return nil
	}
	if err := g.store.Admits(features); err != nil {
		return &refuse{Code: codeProto, Reason: err.Error()}
	}
	return nil
}

// shutOut returns the refusal for a node that was evicted, or nil.
func (g *Gossip) shutOut(id state.NodeID) *refuse {
	r, _ := g.store.Snapshot().Get(state.EvictedID(id))
	e, ok := state.Claim[state.Evicted](&r)
	if !ok {
		return nil
	}
	return &refuse{Code: codeEvicted, Reason: fmt.Sprintf("node %s was evicted from the cluster at %s: `nodectl node "+
		"readmit %s` on a member lets it in again", cmp.Or(e.Name, id.Short()), e.At.Go().UTC().Format(time.RFC3339), id)}
}

func (g *Gossip) secretRefusal(id state.NodeID, err error) *refuse {
	if errors.Is(err, identity.ErrNotSigned) {
		return &refuse{Code: codeSecret, Reason: fmt.Sprintf("%s (%s) and node %s do not hold the same cluster "+
			"secret: "+
			"copy the secret file of the right cluster, or join with `nodectl join TOKEN`", g.o.Name,
			g.self.Short(), id.Short())}
	}
	if re, ok := errors.AsType[*identity.RetiredError](err); ok {
		return &refuse{Code: codeRetired, Reason: fmt.Sprintf("node %s holds the cluster secret that was retired at "+
			"%s: on that node, copy the secret file of a member, "+
			"or run `nodectl join TOKEN`", id.Short(), re.At.UTC().Format(time.RFC3339))}
	}
	return &refuse{Code: codeSecret, Reason: "peer not verified: " + err.Error()}
}

// toldRetired asks a peer that does not hold our secret whether it knows why.
// Nothing proves who it is: only the code of its refusal is used, never its words.
func (g *Gossip) toldRetired(conn net.Conn, err error) bool {
	if !errors.Is(err, identity.ErrNotSigned) {
		return false
	}
	conn.SetReadDeadline(time.Now().Add(min(time.Second, g.t.handshake)))
	f, _, err := readFrame(conn, maxEarly)
	r, ok := f.(*refuse)
	return err == nil && ok && r.Code == codeRetired
}

// ownRetired is what a node says that was away while the secret was rotated.
func (g *Gossip) ownRetired(id state.NodeID) *refuse {
	return &refuse{Code: codeRetired, Reason: fmt.Sprintf("node %s reports that the cluster secret of %s was retired "+
		"while it was away (rotated with `nodectl secret rotate`): copy the secret file of a member to this node, "+
		"or run `nodectl join TOKEN`", id.Short(), g.o.Name)}
}

// refuse tells the peer why, keeps the reason for status, and closes.
func (g *Gossip) refuse(conn net.Conn, addr string, id state.NodeID, r *refuse) {
	g.met.refused.WithLabelValues(r.Code).Inc()
	g.noteRefusal(addr, id, &RefusedError{r.Code, r.Reason})
	writeFrame(conn, r)
	drain(conn, min(time.Second, g.t.handshake))
}

// noteRefusal keeps and, once a minute, logs a refusal by either side.
func (g *Gossip) noteRefusal(addr string, id state.NodeID, r *RefusedError) {
	if quiet(r.Code) {
		return
	}
	now := g.now()
	g.mu.Lock()
	if len(g.refusals) >= 256 {
		for k, v := range g.refusals {
			if now.Sub(v.When) > time.Minute || len(g.refusals) >= 512 {
				delete(g.refusals, k)
			}
		}
	}
	if len(g.refusals) < 512 {
		g.refusals[addr] = Refusal{Addr: addr, Node: id, Code: r.Code, Reason: r.Reason, When: now}
	}
	g.mu.Unlock()
	if g.logRate.allow("refuse "+addr+r.Code, now) {
		g.log.Warn("peer refused", "addr", addr, "node", id, "reason", r.Reason)
	}
}
