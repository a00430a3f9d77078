package gossip

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"

	"nodenet/gossip/identity"
	"nodenet/gossip/internal/wire"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/state"
)

// methodSecret is the RPC by which the nodes change their secret. The new
// secret goes from node to node in it, inside TLS, whose session keys do not
// follow from the old secret. It never enters the tables: there it would lie
// in every state file and snapshot, under the very secret that may have leaked.
const methodSecret = "gossip.secret"

// Operations of methodSecret.
const (
	opState  = "state"  // say what is held
	opAdd    = "add"    // accept a new secret, too
	opUse    = "use"    // make it the primary one
	opRetire = "retire" // do not accept the former any more
	opAbort  = "abort"  // drop a new one that is not used yet
	opFetch  = "fetch"  // hand over a secret, to this node itself only
	opProve  = "prove"  // prove that a secret is held
)

type secretAsk struct {
	Op     string          `cbor:"1,keyasint"`
	Print  string          `cbor:"2,keyasint,omitempty"` // of the secret that is meant
	Secret []byte          `cbor:"3,keyasint,omitempty"` // add
	OldCA  []byte          `cbor:"4,keyasint,omitempty"` // retire: how to recognise the former
	Nonce  []byte          `cbor:"5,keyasint,omitempty"` // prove
	Order  *identity.Order `cbor:"6,keyasint,omitempty"` // add
	Proof  []byte          `cbor:"7,keyasint,omitempty"` // use, retire: that the sender holds the secret
}

// secretAnswer is what a node holds, after what was asked.
type secretAnswer struct {
	Primary  string          `cbor:"1,keyasint"`
	Next     string          `cbor:"2,keyasint,omitempty"`
	Previous string          `cbor:"3,keyasint,omitempty"`
	Retired  []string        `cbor:"4,keyasint,omitempty"` // newest last
	Note     string          `cbor:"5,keyasint,omitempty"` // what the operator should know
	Secret   []byte          `cbor:"6,keyasint,omitempty"` // fetch
	PrevCA   []byte          `cbor:"7,keyasint,omitempty"` // public key of Previous
	Proof    []byte          `cbor:"8,keyasint,omitempty"` // prove
	Own      bool            `cbor:"9,keyasint,omitempty"` // see Keyring.Own
	Order    *identity.Order `cbor:"10,keyasint,omitempty"`
}

// openSecrets reads what the node holds: the keyring of an earlier run, and
// what was put into the secret file since.
func (g *Gossip) openSecrets() error {
	r := identity.Keyring{Cluster: g.cluster.ID, Primary: g.o.Secret}
	what := identity.FileSame
	if g.o.StateDir != "" && g.cluster.ID != "" {
		saved, err := identity.LoadKeyring(g.o.StateDir)
		switch {
		case err == nil && saved.Cluster == g.cluster.ID:
			r, what = saved.WithFile(g.o.Secret)
			if what == identity.FileNew {
				if err := r.Save(g.o.StateDir); err != nil {
					return err
				}
			}
		case err != nil && !errors.Is(err, fs.ErrNotExist):
			g.log.Error("keyring not used, the secret file is", "err", err)
		}
	}
	s, err := identity.NewSecrets(r, g.o.Identity)
	if err != nil {
		return err
	}
	if g.memberKeys, err = memberlist.NewKeyring(s.MemberKeys, s.MemberKeys[0]); err != nil {
		return fmt.Errorf("make membership keyring: %w", err)
	}
	g.secrets.Store(s)
	g.fileStat, _ = g.statSecret()
	g.reportSecretFile(what, r)
	return nil
}

// reportSecretFile reacts to what the secret file holds.
func (g *Gossip) reportSecretFile(what identity.FileState, r identity.Keyring) {
	note := ""
	switch what {
	case identity.FileNew:
		g.log.Warn("the secret file holds a new secret: it is accepted, the cluster goes on with the one it had "+
			"until `nodectl secret rotate` is run",
			"file", g.o.SecretFile, "secret", identity.Fingerprint(r.Next))
	case identity.FileStale:
		note = g.writeSecret(r)
	case identity.FileRetired:
		note = fmt.Sprintf("%s holds a secret that was retired; the node goes on with the cluster's, %s: put that "+
			"one into what writes the file",
			cmp.Or(g.o.SecretFile, "the secret file"), identity.Fingerprint(r.Primary))
	case identity.FileThird:
		note = fmt.Sprintf("%s holds yet another secret in the middle of a rotation: it is not taken; finish or "+
			"abort the rotation first",
			cmp.Or(g.o.SecretFile, "the secret file"))
	}
	if note != "" {
		g.log.Error("secret file", "note", note)
	}
	g.fileNote.Store(note)
}

// writeSecret brings the secret file up to date and returns what the operator
// should know when that is not possible.
func (g *Gossip) writeSecret(r identity.Keyring) string {
	if g.o.SecretFile == "" {
		return ""
	}
	if err := identity.WriteSecret(g.o.SecretFile, r.Primary); err != nil {
		return fmt.Sprintf("the secret file is not up to date, the node itself is: %v", err)
	}
	g.fileStat, _ = g.statSecret()
	return ""
}

// fileStat tells whether a file is still the one it was.
type fileStat struct {
	size int64
	mod  time.Time
}

func (g *Gossip) statSecret() (fileStat, bool) {
	if g.o.SecretFile == "" {
		return fileStat{}, false
	}
	fi, err := os.Stat(g.o.SecretFile)
	if err != nil {
		return fileStat{}, false
	}
	return fileStat{fi.Size(), fi.ModTime()}, true
}

// readSecretFile looks whether somebody has put another secret into the file.
// g.ringMu is held.
func (g *Gossip) readSecretFile() {
	st, ok := g.statSecret()
	if !ok || st == g.fileStat {
		return
	}
	g.fileStat = st
	secret, err := identity.ReadSecret(g.o.SecretFile)
	if err != nil {
		g.fileNote.Store(err.Error())
		g.log.Error("secret file changed, but it is not usable", "err", err)
		return
	}
	r, what := g.secrets.Load().WithFile(secret)
	if what == identity.FileNew {
		if err := g.install(r); err != nil {
			g.fileStat = fileStat{} // try again
			g.log.Error("secret of the changed file not taken", "err", err)
			return
		}
	}
	g.reportSecretFile(what, r)
}

// install makes r what the node holds: on disk first, then for new connections
// and packets. Connections that exist are not touched. g.ringMu is held.
func (g *Gossip) install(r identity.Keyring) error {
	r.Cluster = g.Cluster().ID
	old := g.secrets.Load()
	s, err := identity.NewSecrets(r, g.o.Identity)
	if err != nil {
		return err
	}
	if g.o.StateDir != "" && r.Cluster != "" {
		if err := g.saveRing(r); err != nil {
			return err
		}
	}
	for _, k := range s.MemberKeys {
		if err := g.memberKeys.AddKey(k); err != nil {
			return fmt.Errorf("add membership key: %w", err)
		}
	}
	if err := g.memberKeys.UseKey(s.MemberKeys[0]); err != nil {
		return fmt.Errorf("use membership key: %w", err)
	}
	for _, k := range old.MemberKeys {
		if !slices.ContainsFunc(s.MemberKeys, func(x []byte) bool { return bytes.Equal(x, k) }) {
			if err := g.memberKeys.RemoveKey(k); err != nil {
				return fmt.Errorf("remove membership key: %w", err)
			}
		}
	}
	g.secrets.Store(s)
	if identity.Fingerprint(old.Primary) != identity.Fingerprint(r.Primary) {
		// The ring is what counts, the file follows it; a start between the
		// two writes finds the former secret there and repeats this.
		g.fileNote.Store(g.writeSecret(r))
	}
	return nil
}

func (g *Gossip) saveRing(r identity.Keyring) error {
	if g.o.saveRing != nil {
		return g.o.saveRing(r)
	}
	return r.Save(g.o.StateDir)
}

// change carries out a step.
func (g *Gossip) change(step func(identity.Keyring) (identity.Keyring, error)) error {
	g.ringMu.Lock()
	defer g.ringMu.Unlock()
	g.readSecretFile()
	old := g.secrets.Load().Keyring
	r, err := step(old)
	if err != nil || r.Equal(old) {
		return err
	}
	if err := g.install(r); err != nil {
		return err
	}
	g.log.Info("cluster secret", "uses", identity.Fingerprint(r.Primary), "next", identity.Fingerprint(r.Next), "previous",
		identity.Fingerprint(r.Previous))
	reconcile.Wake(g.wakeKeys)
	return nil
}

// serveSecret answers another node, or ourselves.
func (g *Gossip) serveSecret(_ context.Context, from state.NodeID, req []byte) ([]byte, error) {
	var q secretAsk
	if err := wire.Dec.Unmarshal(req, &q); err != nil {
		return nil, fmt.Errorf("request about the secret: %w", err)
	}
	err := g.authorize(from, &q)
	if err != nil {
		g.log.Warn("step of a rotation refused", "peer", from, "step", wire.Printable(q.Op), "secret",
			wire.Printable(q.Print), "err", err)
		return nil, err
	}
	switch q.Op {
	case opProve:
		s := g.secrets.Load().Find(q.Print)
		if s == nil {
			return nil, fmt.Errorf("secret %s is not held here", wire.Printable(q.Print))
		}
		if len(q.Nonce) > 64 {
			return nil, errors.New("a nonce of more than 64 bytes")
		}
		return wire.Enc.Marshal(&secretAnswer{Proof: identity.Proof(s, q.Nonce, from, g.self)})
	case opState, opFetch:
		g.ringMu.Lock()
		g.readSecretFile()
		g.ringMu.Unlock()
	case opAdd:
		if identity.Fingerprint(q.Secret) != q.Print || q.Print == "" {
			return nil, errors.New("the secret is not the one that its fingerprint says")
		}
		err = g.change(func(r identity.Keyring) (identity.Keyring, error) { return r.Take(q.Secret, q.Order, from == g.self) })
	case opUse:
		err = g.change(func(r identity.Keyring) (identity.Keyring, error) { return r.Use(q.Print) })
	case opRetire:
		err = g.change(func(r identity.Keyring) (identity.Keyring, error) { return r.Retire(q.Print, q.OldCA, g.now()) })
	case opAbort:
		err = g.change(func(r identity.Keyring) (identity.Keyring, error) { return r.Abort(q.Print) })
	default:
		return nil, fmt.Errorf("unknown operation %q: the other node runs another version", wire.Printable(q.Op))
	}
	if err != nil {
		return nil, err
	}
	a := g.heldSecrets()
	if q.Op == opFetch {
		if a.Secret = g.secrets.Load().Find(q.Print); a.Secret == nil {
			return nil, fmt.Errorf("secret %s is not held here", wire.Printable(q.Print))
		}
	}
	return wire.Enc.Marshal(a)
}

// heldSecrets describes what this node holds.
func (g *Gossip) heldSecrets() *secretAnswer {
	r := g.secrets.Load().Keyring
	a := &secretAnswer{Primary: identity.Fingerprint(r.Primary), Next: identity.Fingerprint(r.Next), Previous: identity.Fingerprint(r.Previous),
		Own: r.Own, Order: r.Order}
	for _, x := range r.Retired {
		a.Retired = append(a.Retired, identity.CAPrint(x.CA))
	}
	a.PrevCA = identity.CAOf(r.Previous)
	a.Note, _ = g.fileNote.Load().(string)
	return a
}

// isNode says whether a node has a record and has neither left nor been
// forgotten.
func (g *Gossip) isNode(id state.NodeID) bool {
	sn := g.store.Snapshot()
	n, ok := state.Lookup[state.Node](sn, state.SelfID(id))
	return ok && !n.Left && !sn.Gone().Node(id)
}

// askSecret asks one node, this one included.
func (g *Gossip) askSecret(ctx context.Context, to state.NodeID, q secretAsk) (*secretAnswer, error) {
	ctx, cancel := context.WithTimeout(ctx, min(secretTimeout, 30*g.t.sync))
	defer cancel()
	if s := g.secrets.Load().Find(q.Print); s != nil && (q.Op == opUse || q.Op == opRetire) {
		q.Proof = identity.Proof(s, []byte(q.Op), g.self, to)
	}
	req, err := wire.Enc.Marshal(&q)
	if err != nil {
		return nil, err
	}
	resp, err := g.Call(ctx, to, methodSecret, req)
	if err != nil {
		return nil, err
	}
	a := new(secretAnswer)
	if err := wire.Dec.Unmarshal(resp, a); err != nil {
		return nil, fmt.Errorf("answer about the secret: %w", err)
	}
	return a, nil
}

// keyLoop keeps a node that missed something of a rotation from staying
// behind, and notices a secret file that was changed.
func (g *Gossip) keyLoop(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-g.named:
	}
	g.ringMu.Lock()
	if err := g.install(g.secrets.Load().Keyring); err != nil {
		g.log.Error("keyring not saved", "err", err)
	}
	g.ringMu.Unlock()
	for {
		g.ringMu.Lock()
		g.readSecretFile()
		g.ringMu.Unlock()
		wait := 2 * g.t.sync
		if g.secrets.Load().Settled() {
			g.verifyLinks(ctx)
			wait = 5 * g.t.sync
		} else {
			g.follow(ctx)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(wait):
		case <-g.wakeKeys:
		}
	}
}

// follow compares what this node holds with those it is connected to.
func (g *Gossip) follow(ctx context.Context) {
	for _, l := range g.someLinks() {
		a, err := g.askSecret(ctx, l.peer, secretAsk{Op: opState})
		if err != nil {
			continue // it may be older than this, or just gone
		}
		switch q := lagging(g.secrets.Load().Keyring, a); {
		case q.Op == "":
		case q.Op == opAdd:
			if q.Order = g.secrets.Load().Order; !q.Order.Has(l.peer) {
				continue
			}
			if _, err := g.askSecret(ctx, l.peer, q); err == nil {
				g.log.Info("handed the new secret to a node that missed it", "peer", l.name, "secret", q.Print)
			}
		default:
			if proved, err := g.proves(ctx, l.peer, g.secrets.Load().Find(q.Print)); err != nil || !proved {
				continue // it says so only
			}
			if _, err := g.askSecret(ctx, g.self, q); err != nil {
				g.log.Error("rotation not followed", "peer", l.name, "err", err)
			}
		}
	}
}

// lagging says what a peer's state asks of this node (use, retire), or of the
// peer (add); an empty Op: nothing. Only what was decided is followed: that a
// new secret is held says nothing yet.
func lagging(r identity.Keyring, peer *secretAnswer) secretAsk {
	primary, next, prev := identity.Fingerprint(r.Primary), identity.Fingerprint(r.Next), identity.Fingerprint(r.Previous)
	switch {
	case next != "" && peer.Primary == next:
		return secretAsk{Op: opUse, Print: next}
	case prev != "" && peer.Primary == primary && slices.Contains(peer.Retired, prev):
		return secretAsk{Op: opRetire, Print: primary, OldCA: identity.CAOf(r.Previous)}
	case prev != "" && peer.Primary == prev && peer.Next == "" && peer.Previous == "":
		return secretAsk{Op: opAdd, Print: primary, Secret: r.Primary}
	}
	return secretAsk{}
}

// ValidSecrets are those that are accepted now, the one in use first. They are not to
// be changed.
func (g *Gossip) ValidSecrets() [][]byte { return g.secrets.Load().All() }

// Secret returns the secret in use. It is not to be changed.
func (g *Gossip) Secret() []byte { return g.secrets.Load().Primary }
