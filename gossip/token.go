package gossip

import (
	"bytes"
	"cmp"
	"context"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"nodenet/gossip/identity"
	"nodenet/gossip/internal/wire"
	"nodenet/internal/base/atomicfile"
	"nodenet/internal/state"
	"nodenet/spec"
)

const (
	tokenPrefix = "nn1."
	tokenFile   = "tokens.json"
	tokenKeep   = 24 * time.Hour // used and expired ones are remembered, to say which it was
	maxTokens   = 256
	maxTTL      = 30 * 24 * time.Hour
	maxOwnSeeds = 8
)

// Token is what a join token says. It is a credential: anyone who redeems it
// gets the cluster secret.
type Token struct {
	Seeds     []string `cbor:"1,keyasint"` // host:port of the issuer's sync port, the best first
	ClusterID string   `cbor:"2,keyasint"`
	CA        []byte   `cbor:"3,keyasint"` // SHA-256 of the CA's public key
	ID        []byte   `cbor:"4,keyasint"` // names the code
	Code      []byte   `cbor:"5,keyasint"` // the secret part; never sent
	Expires   int64    `cbor:"6,keyasint"` // Unix seconds, by the issuer's clock
}

// String returns the printable form.
func (t *Token) String() string {
	b, err := wire.Enc.Marshal(t)
	if err != nil {
		return ""
	}
	return tokenPrefix + base64.RawURLEncoding.EncodeToString(b)
}

// ParseToken reads the printable form.
func ParseToken(s string) (*Token, error) {
	s = strings.TrimSpace(s)
	rest, ok := strings.CutPrefix(s, tokenPrefix)
	if !ok {
		return nil, fmt.Errorf("join token: it does not begin with %q: copy the whole line that `nodectl token` printed",
			tokenPrefix)
	}
	if len(rest) > maxEarly {
		return nil, errors.New("join token: too long")
	}
	b, err := base64.RawURLEncoding.DecodeString(rest)
	if err != nil {
		return nil, errors.New("join token: damaged: copy the whole line that `nodectl token` printed")
	}
	var t Token
	if err := wire.Dec.Unmarshal(b, &t); err != nil {
		return nil, errors.New("join token: damaged or cut off: copy the whole line that `nodectl token` printed")
	}
	switch {
	case len(t.Seeds) == 0 || len(t.Seeds) > 64:
		return nil, errors.New("join token: no address in it: make a new one with `nodectl token`")
	case t.ClusterID == "" || len(t.CA) != sha256.Size || len(t.ID) != 8 || len(t.Code) != 16:
		return nil, errors.New("join token: incomplete: make a new one with `nodectl token`")
	}
	return &t, nil
}

// codeKey is what both sides derive from the code. The issuer keeps only this.
func codeKey(code []byte) []byte {
	k, err := hkdf.Key(sha256.New, code, nil, "nodenet join code v1", 32)
	if err != nil {
		panic(err) // only for a length beyond HKDF's limit
	}
	return k
}

// codeMAC proves knowledge of the code, bound to one TLS connection (exporter,
// RFC 8446 §7.5) and to one side of it.
func codeMAC(key, exporter []byte, side string) []byte {
	m := hmac.New(sha256.New, key)
	m.Write([]byte("nodenet join " + side))
	m.Write(exporter)
	return m.Sum(nil)
}

// issued is a token as its issuer remembers it. What became of it is in the tables, where a
// backup of this node's disk that is restored cannot undo it.
type issued struct {
	ID      []byte `json:"id"`
	Key     []byte `json:"key"`
	Expires int64  `json:"expires"`
	CA      []byte `json:"ca,omitempty"` // hash of the CA in the token

	sinceStart bool // this process issued it
}

// tokens is the issuer's list, in memory and in dir/tokens.json.
type tokens struct {
	path string // empty: memory only

	mu   sync.Mutex
	list []issued
}

// loadTokens reads the list. It is usable even with an error: then it is empty.
func loadTokens(dir string) (*tokens, error) {
	if dir == "" {
		return &tokens{}, nil
	}
	t := &tokens{path: filepath.Join(dir, tokenFile)}
	b, err := os.ReadFile(t.path)
	if errors.Is(err, fs.ErrNotExist) {
		return t, nil
	}
	if err != nil {
		return t, fmt.Errorf("read join tokens: %w", err)
	}
	if err := json.Unmarshal(b, &t.list); err != nil {
		return t, fmt.Errorf("read join tokens %s: %w: make new ones with `nodectl token`", t.path, err)
	}
	return t, nil
}

// save writes a changed list, which takes effect only when that succeeded.
func (t *tokens) save(list []issued) error {
	if t.path != "" {
		b, err := json.Marshal(list)
		if err != nil {
			return fmt.Errorf("save join tokens: %w", err)
		}
		if err := atomicfile.Write(t.path, b, 0o600); err != nil {
			return fmt.Errorf("save join tokens: %w", err)
		}
	}
	t.list = list
	return nil
}

func (t *tokens) add(n issued, now time.Time) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	list := make([]issued, 0, len(t.list)+1)
	for _, i := range t.list {
		if now.Unix()-i.Expires < int64(tokenKeep/time.Second) {
			list = append(list, i)
		}
	}
	if len(list) >= maxTokens {
		return fmt.Errorf("issue join token: %d are kept already: wait until some are a day past their end", len(list))
	}
	return t.save(append(list, n))
}

// find returns the token with an ID.
func (t *tokens) find(id []byte) (issued, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, i := range t.list {
		if bytes.Equal(i.ID, id) {
			return i, nil
		}
	}
	return issued{}, errors.New("this node did not issue the token, or has forgotten it: make a new one with " +
		"`nodectl token`")
}

// usable returns why a token is of no use, or its record.
func (i *issued) usable(sn *state.Snapshot, now time.Time) (state.JoinToken, error) {
	t, ok := state.Lookup[state.JoinToken](sn, state.TokenID(i.ID))
	switch {
	case !ok:
		return state.JoinToken{}, errors.New("the token was revoked: make a new one with `nodectl token`")
	case t.Used != 0 && t.Uses > 1:
		return *t, fmt.Errorf("the token was for %d nodes, and the last was %s at %s: make a new one with `nodectl token`; "+
			"if `nodectl token ls` shows a node that is not yours, rotate the cluster secret", t.Uses,
			cmp.Or(t.By, "an unnamed node"), t.Used.Go().UTC().Format(time.RFC3339))
	case t.Used != 0:
		return *t, fmt.Errorf("the token was used at %s by %s: make a new one with `nodectl token`; if that was not you, "+
			"rotate the cluster secret", t.Used.Go().UTC().Format(time.RFC3339), cmp.Or(t.By, "an unnamed node"))
	case now.Unix() >= i.Expires:
		return *t, fmt.Errorf("the token expired at %s by the issuer's clock: make a new one with `nodectl token`",
			time.Unix(i.Expires, 0).UTC().Format(time.RFC3339))
	}
	return *t, nil
}

// useToken records a use of a token, durably, before the secret leaves this node.
func (g *Gossip) useToken(i *issued, by string) error {
	_, err := g.store.Write(context.Background(), func(sn *state.Snapshot) ([]state.Op, error) {
		t, err := i.usable(sn, g.now())
		if err != nil {
			return nil, err
		}
		t.Used, t.By = spec.TimeOf(g.now()), by
		key := state.TokenID(i.ID).Key
		if use := state.TokenUses(sn, key) + 1; use < t.Uses {
			key, t.Uses = fmt.Sprintf("%s.%d", key, use), 0
		}
		return []state.Op{state.Put(state.Cluster, state.KindToken, key, t)}, nil
	})
	return err
}

// IssueToken makes a credential with which up to uses nodes join the cluster. It can be
// redeemed at this node only, until expires (by this node's clock); a restart
// does not lose it, retiring the secret that it was made with voids it. ttl 0 means one hour; more than 30
// days is an error.
func (g *Gossip) IssueToken(ttl time.Duration, uses int) (token string, expires time.Time, err error) {
	if ttl == 0 {
		ttl = time.Hour
	}
	if ttl < 0 || ttl > maxTTL {
		return "", time.Time{}, fmt.Errorf("issue join token for %s: want up to %s", ttl, maxTTL)
	}
	if uses < 1 || uses > state.MaxTokenUses {
		return "", time.Time{}, fmt.Errorf("issue join token for %d nodes: want 1 to %d", uses, state.MaxTokenUses)
	}
	c := g.Cluster()
	if c.ID == "" {
		return "", time.Time{}, errors.New("issue join token: this node belongs to no cluster yet")
	}
	now := g.now()
	expires = now.Add(ttl).Truncate(time.Second)
	t := &Token{ClusterID: c.ID, CA: identity.CAHash(g.keeper.Held().CAs[0]), ID: make([]byte, 8), Code: make([]byte, 16),
		Expires: expires.Unix()}
	rand.Read(t.ID) // never fails, see crypto/rand
	rand.Read(t.Code)
	t.Seeds = g.ownSeeds()
	kept := issued{ID: t.ID, Key: codeKey(t.Code), Expires: t.Expires, CA: t.CA, sinceStart: true}
	if err := g.tokens.add(kept, now); err != nil {
		return "", time.Time{}, err
	}
	_, err = g.store.Write(context.Background(), func(sn *state.Snapshot) ([]state.Op, error) {
		record := state.JoinToken{Issuer: g.self, Expires: spec.TimeOf(expires)}
		if uses > 1 {
			record.Uses = uses
		}
		ops := []state.Op{state.Put(state.Cluster, state.KindToken, state.TokenID(t.ID).Key, record)}
		for r, old := range state.All[state.JoinToken](sn) {
			if old.Issuer == g.self && now.Sub(old.Expires.Go()) >= tokenKeep {
				ops = append(ops, state.Del(state.Cluster, state.KindToken, r.ID.Key))
			}
		}
		return ops, nil
	})
	if err != nil {
		return "", time.Time{}, fmt.Errorf("issue join token: %w", err)
	}
	g.log.Info("join token issued", "id", state.TokenID(t.ID).Key, "expires", expires, "uses", uses)
	return t.String(), expires, nil
}

// ownSeeds returns the addresses at which a new node may find this one. The first is where
// peers are connected, if there are any.
func (g *Gossip) ownSeeds() (out []string) {
	var addrs []netip.Addr
	if g.o.Reachable != nil {
		addrs = g.o.Reachable()
	}
	g.mu.Lock()
	port, at := cmp.Or(g.syncPort, g.o.SyncPort), len(addrs)
	if g.cluster.Addr == g.advertise {
		at = 0
	}
	addrs = slices.Insert(addrs, at, g.advertise)
	g.mu.Unlock()
	for _, a := range addrs {
		if s := netip.AddrPortFrom(a, port).String(); len(out) < maxOwnSeeds && !slices.Contains(out, s) {
			out = append(out, s)
		}
	}
	return out
}

// seeds returns what a new node joins by: where it has found this one, and a few others.
func (g *Gossip) seeds(found netip.Addr) []string {
	g.mu.Lock()
	port := cmp.Or(g.syncPort, g.o.SyncPort)
	g.mu.Unlock()
	out := []string{netip.AddrPortFrom(found, port).String()}
	for _, a := range g.peerAddrs() {
		if len(out) < 5 {
			out = append(out, a)
		}
	}
	return out
}
