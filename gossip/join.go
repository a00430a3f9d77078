package gossip

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"nodenet/gossip/identity"
	"nodenet/gossip/internal/wire"
	"nodenet/gossip/jointoken"
	"nodenet/internal/state"
)

const (
	exporterLabel = "EXPORTER-nodenet-join"
	joinTimeout   = 10 * time.Second // for each address
	joinStagger   = 200 * time.Millisecond
)

// Join redeems a token: it tries the issuer's addresses in it, checks that
// the node there belongs to the cluster, proves that it knows the code, and saves the
// secret it is given in secretPath and the cluster in dir. This host's own address on the
// connection is the one that the node will advertise. A nil log discards. If the issuer of the token connects,
// Join waits for that at the sync port listen.
//
// The exchange, on a TLS connection of its own protocol (ALPN):
//
//	joiner ── which code ───────────────────► issuer
//	joiner ◄─ CA key ───────────────────────  issuer   must match the token, and have signed the certificate
//	joiner ── HMAC(code, this connection) ──► issuer   marks the code used
//	joiner ◄─ HMAC the other way, secret ───  issuer
func Join(ctx context.Context, token string, dir, secretPath string, listen netip.AddrPort,
	log *slog.Logger) (*identity.Cluster, error) {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	t, err := jointoken.Parse(token)
	if err != nil {
		return nil, err
	}
	if err := joinable(t, dir, secretPath); err != nil {
		return nil, err
	}
	id, err := identity.Load(dir)
	if err != nil {
		return nil, err
	}
	cert, err := id.SelfSigned()
	if err != nil {
		return nil, err
	}
	var g *grant
	var at netip.Addr
	if t.Dial == "" {
		g, at, err = redeemAny(ctx, &network{}, t, cert, id.ID)
	} else {
		g, at, err = awaitIssuer(ctx, listen, t, cert)
	}
	if err != nil {
		return nil, fmt.Errorf("join %s: %w", label("", t.ClusterID), err)
	}
	c := &identity.Cluster{ID: g.ClusterID, Name: wire.Printable(g.Cluster), RingID: g.RingID, Ranges: t.Ranges}
	if old, err := identity.LoadCluster(dir); err == nil && old.ID == c.ID {
		c = old // it was a member before and missed a rotation
	}
	c.Ports = cmp.Or(t.Ports, c.Ports)
	c.Seeds, c.Addr, c.Dialed = g.Seeds, at, t.Dial != ""
	if c.Dialed {
		c.Endpoint = t.Dial
		if t.Dial == netip.AddrPortFrom(at, listen.Port()).String() { // no router translates it
			c.Endpoint = ""
		}
	}
	r := identity.Keyring{Cluster: g.ClusterID, Primary: g.Secret, Next: g.Next, Previous: g.Previous}
	if len(g.Primary) > 0 {
		r.Primary = g.Primary
	}
	// The secret first: a cluster without its secret could not start.
	if err := identity.WriteSecret(secretPath, r.Primary); err != nil {
		return nil, err
	}
	if err := r.Save(dir); err != nil {
		return nil, err
	}
	if err := c.Save(dir); err != nil {
		return nil, err
	}
	log.Info("joined cluster", "cluster", c.Name, "id", c.ID, "own", at)
	return c, nil
}

// joinable refuses to overwrite another cluster's state.
func joinable(t *jointoken.Token, dir, secretPath string) error {
	c, err := identity.LoadCluster(dir)
	switch {
	case err == nil && c.ID != "" && c.ID != t.ClusterID:
		return fmt.Errorf("join %s: this node belongs to %s: run `nodectl leave` first, then remove the state "+
			"directory %s",
			label("", t.ClusterID), label(c.Name, c.ID), dir)
	case err == nil && c.ID == t.ClusterID:
		return nil
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return err
	}
	if _, err := os.Stat(secretPath); err == nil {
		return fmt.Errorf("join %s: there is a secret in %s that belongs to another cluster, or was copied there: "+
			"remove it to join with a token, or keep it and configure `join` instead",
			label("", t.ClusterID), secretPath)
	}
	return nil
}

// redeemAny redeems a token at the first seed that answers, and returns this host's address on
// the connection too. It calls all, each a moment after the one before it: nobody knows which of
// the issuer's addresses can be reached from here, and one that cannot takes long to say so.
func redeemAny(ctx context.Context, n *network, t *jointoken.Token, cert tls.Certificate,
	self state.NodeID) (*grant, netip.Addr, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // ends the other calls
	type call struct {
		seed int
		conn *tls.Conn
		err  error
	}
	calls := make(chan call, len(t.Seeds))
	for i, seed := range t.Seeds {
		time.AfterFunc(time.Duration(i)*joinStagger, func() {
			conn, err := callSeed(ctx, n, hostPort(seed, DefaultSyncPort), cert, self)
			calls <- call{i, conn, err}
		})
	}
	errs := make([]error, len(t.Seeds))
	for range t.Seeds {
		c := <-calls
		if c.err == nil {
			var g *grant
			if g, c.err = redeem(c.conn, t); c.err == nil {
				if found := c.conn.RemoteAddr().String(); !slices.Contains(g.Seeds, found) { // a router leads there
					g.Seeds = slices.Insert(g.Seeds, 0, found)
				}
				return g, own(c.conn), nil
			}
		}
		errs[c.seed] = fmt.Errorf("%s: %w", t.Seeds[c.seed], c.err)
		if _, refused := errors.AsType[*RefusedError](c.err); refused {
			return nil, netip.Addr{}, errs[c.seed] // no other address of that node helps
		}
	}
	return nil, netip.Addr{}, fmt.Errorf("%w\nif the token's issuer is behind NAT and this host is not, create the token "+
		"with `nodectl token --for HOST`", errors.Join(errs...))
}

// callSeed connects to a seed until ctx ends.
func callSeed(ctx context.Context, n *network, addr string, cert tls.Certificate, self state.NodeID) (*tls.Conn, error) {
	dialing, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	raw, err := n.dialFrom(dialing, netip.Addr{}, addr)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { raw.Close() })
	raw.SetDeadline(time.Now().Add(joinTimeout))
	conn := tls.Client(raw, tlsConfig(cert, alpnJoin))
	if err := conn.HandshakeContext(ctx); err != nil {
		return nil, fmt.Errorf("TLS handshake: %w: is that nodenet's sync port?", err)
	}
	if id, err := identity.PeerID(conn.ConnectionState()); err == nil && id == self {
		return nil, errors.New("this machine has the same address itself")
	}
	return conn, nil
}

// redeem asks the node at the other end.
func redeem(conn *tls.Conn, t *jointoken.Token) (*grant, error) {
	name, _ := os.Hostname()
	cs := conn.ConnectionState()
	exporter, err := cs.ExportKeyingMaterial(exporterLabel, nil, 32)
	if err != nil {
		return nil, fmt.Errorf("bind to the connection: %w", err)
	}
	if err := writeFrame(conn, &joinHello{Proto: protoVersion, ClusterID: t.ClusterID, Code: t.ID,
		Name: name, Features: state.Features()}); err != nil {
		return nil, err
	}
	ch, err := expect[*challenge](conn)
	if err != nil {
		return nil, err
	}
	if !identity.SameCA(ch.CA, t.CA) {
		return nil, errors.New("the node there holds another cluster's secret than the token was created with: " +
			"check the address")
	}
	if _, err := identity.VerifyPeer(cs, ed25519.PublicKey(ch.CA)); err != nil {
		return nil, fmt.Errorf("the node there is not of the cluster: %w", err)
	}
	key := jointoken.CodeKey(t.Code)
	if err := writeFrame(conn, &proof{MAC: jointoken.CodeMAC(key, exporter, "joiner")}); err != nil {
		return nil, err
	}
	g, err := expect[*grant](conn)
	if err != nil {
		return nil, err
	}
	err = identity.CheckSecret(g.Secret)
	switch {
	case !hmac.Equal(g.MAC, jointoken.CodeMAC(key, exporter, "issuer")):
		return nil, errors.New("the node there does not have the token's code")
	case g.ClusterID != t.ClusterID:
		return nil, fmt.Errorf("the node there belongs to %s",
			label(wire.Printable(g.Cluster), wire.Printable(g.ClusterID)))
	case err != nil:
		return nil, err
	case !identity.SameCA(identity.CAOf(g.Secret), t.CA):
		return nil, errors.New("the received secret is not the one that the token was created with")
	}
	for _, s := range [][]byte{g.Primary, g.Next, g.Previous} {
		if len(s) > 0 && len(s) != identity.SecretSize {
			return nil, fmt.Errorf("received a secret of %d bytes: want %d", len(s), identity.SecretSize)
		}
	}
	return g, nil
}

// expect reads one frame of a type, or the reason of a refusal.
func expect[T frame](conn net.Conn) (T, error) {
	var want T
	f, _, err := readFrame(conn, maxEarly)
	if err != nil {
		return want, fmt.Errorf("connection ended early: %w", err)
	}
	switch f := f.(type) {
	case T:
		return f, nil
	case *refuse:
		return want, &RefusedError{f.Code, wire.Printable(f.Reason)}
	}
	return want, errors.New("unexpected response: another version?")
}

// answerJoin is the issuer's side. dialed is the token's address if this node opened the connection.
func (g *Gossip) answerJoin(conn *tls.Conn, remote netip.Addr, dialed string) {
	h, r := g.admit(conn, remote, dialed)
	if r != nil && r.Code == codeHost && dialed != "" { // two tokens name one host differently; see awaitIssuer
		_ = writeFrame(conn, r)
	} else if r != nil {
		g.met.refused.WithLabelValues(r.Code).Inc()
		if g.logRate.allow("join "+remote.String(), g.now()) {
			g.log.Warn("join refused", "remote", remote, "peer", h, "reason", r.Reason)
		}
		g.mu.Lock()
		if len(g.refusals) < 256 {
			g.refusals[remote.String()] = Refusal{Addr: remote.String(), Reason: "join: " + r.Reason, When: g.now()}
		}
		g.mu.Unlock()
		writeFrame(conn, r)
	}
	drain(conn, min(time.Second, g.t.handshake))
}

// admit carries out one join exchange and returns the joiner's name. Attempts are not
// counted: that would let strangers keep good tokens out, and nobody guesses a code of 128
// bits. The gate limits the connections of each source.
func (g *Gossip) admit(conn *tls.Conn, remote netip.Addr, dialed string) (string, *refuse) {
	no := func(format string, a ...any) *refuse {
		return &refuse{Code: codeToken, Reason: fmt.Sprintf(format, a...)}
	}
	h, err := expect[*joinHello](conn)
	if err != nil {
		return "", no("no request came: %v", err)
	}
	name := wire.Printable(h.Name)
	c := g.Cluster()
	switch {
	case h.Proto != protoVersion:
		return name, no("%s uses version %d of the join protocol, the other side %d: upgrade the older one", g.o.Name,
			protoVersion, h.Proto)
	case c.ID == "":
		return name, no("%s belongs to no cluster yet", g.o.Name)
	case h.ClusterID != c.ID:
		return name, no("the token is for %s, %s belongs to %s", label("", wire.Printable(h.ClusterID)),
			g.o.Name, label(c.Name, c.ID))
	}
	tok, err := g.tokens.Find(h.Code)
	if err != nil {
		return name, no("%s: %v", g.o.Name, err)
	}
	if tok.Dial != dialed {
		return name, &refuse{Code: codeHost, Reason: g.o.Name + ": the token is for another host: " +
			"create a new one with `nodectl token`"}
	}
	if r := g.awaitTables(&tok); r != nil {
		return name, r
	}
	if _, err := tok.Usable(g.store.Snapshot(), g.now()); err != nil {
		return name, no("%s: %v", g.o.Name, err)
	}
	cs := conn.ConnectionState()
	if id, err := identity.PeerID(cs); err == nil {
		if r := cmp.Or(g.shutOut(id), g.tooOld(id, name, h.Features)); r != nil {
			return name, r
		}
	}
	exporter, err := cs.ExportKeyingMaterial(exporterLabel, nil, 32)
	if err != nil {
		return name, no("bind to the connection: %v", err)
	}
	held := g.keeper.Held()
	i := slices.IndexFunc(held.CAs, func(ca ed25519.PublicKey) bool { return identity.SameCA(ca, tok.CA) })
	if i < 0 {
		return name, no("the token was created with a cluster secret that has been rotated since: " +
			"create a new one with `nodectl token`")
	}
	if err := writeFrame(conn, &challenge{CA: held.CAs[i]}); err != nil {
		return name, no("connection lost")
	}
	p, err := expect[*proof](conn)
	if err != nil {
		return name, no("the joiner gave up: %v", err)
	}
	if !hmac.Equal(p.MAC, jointoken.CodeMAC(tok.Key, exporter, "joiner")) {
		return name, no("the token's code is wrong: copy the whole line that `nodectl token` printed")
	}
	by := name
	if id, err := identity.PeerID(cs); err == nil {
		by = fmt.Sprintf("%s (node %s, %s)", cmp.Or(name, "unnamed"), id.Short(), remote)
	}
	if err := g.tokens.Use(&tok, by); err != nil {
		return name, no("%s: %v", g.o.Name, err)
	}
	var seeds []string
	if dialed == "" {
		seeds = g.seeds(own(conn))
	} else {
		g.addSeed(dialed)
	}
	err = writeFrame(conn, &grant{
		MAC: jointoken.CodeMAC(tok.Key, exporter, "issuer"), Secret: held.All()[i],
		ClusterID: c.ID, Cluster: c.Name, RingID: c.RingID, Seeds: seeds,
		Primary: held.Primary, Next: held.Next, Previous: held.Previous,
	})
	if err != nil {
		return name, no("the secret could not be sent: %v: this counts as a use of the token", err)
	}
	g.log.Info("node admitted with a join token", "peer", by)
	return name, nil
}

// awaitTables waits until the tables can tell whether a token was used. If it is from the disk, which may be
// a backup, only a peer knows.
func (g *Gossip) awaitTables(tok *jointoken.Issued) *refuse {
	if tok.SinceStart && tok.Dial != "" && !g.fresh() { // its only peer may be the node that the joiner replaces
		return nil
	}
	known, advice := g.current, "cannot check with its peers whether the token was used: try again in a few seconds, "+
		"or create a new one with `nodectl token`"
	if tok.SinceStart {
		known, advice = g.synced, "has no connection to its peers yet: try again in a few seconds"
	}
	select {
	case <-known:
		return nil
	case <-time.After(g.t.handshake / 2):
		return &refuse{Code: codeBusy, Reason: g.o.Name + " has just started and " + advice}
	}
}
