package gossip

import (
	"net/netip"
	"testing"
	"time"

	"nodenet/gossip/identity"
	"nodenet/gossip/internal/wire"
	"nodenet/internal/state"
)

// FuzzSecretCalls: whatever another node sends in the calls that gossip itself
// serves, the secret in use stays, unless the sender has proved to hold the next one.
func FuzzSecretCalls(f *testing.F) {
	id, err := identity.New()
	if err != nil {
		f.Fatal(err)
	}
	old, next := make([]byte, identity.SecretSize), make([]byte, identity.SecretSize)
	next[0] = 1
	print := identity.Fingerprint(next)
	for _, q := range []secretAsk{
		{Op: opState}, {Op: opFetch, Print: print}, {Op: opProve, Print: identity.Fingerprint(old), Nonce: []byte("nonce")},
		{Op: opAdd, Print: print, Secret: next, Order: &identity.Order{Cluster: "c", Print: print, Members: []state.NodeID{id.ID}, Key: id.Public(), Sig: []byte("x")}},
		{Op: opUse, Print: print, Proof: []byte("x")}, {Op: opRetire, Print: print, OldCA: identity.CAOf(old)}, {Op: opAbort, Print: print},
	} {
		b, err := wire.Enc.Marshal(&q)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(methodSecret, b)
	}
	f.Add(methodAttest, []byte("instance"))
	f.Add("no such method\x00", []byte{0xa0})
	f.Fuzz(func(t *testing.T, method string, body []byte) {
		store := newStore(t, state.Options{Self: id.ID, Key: id.Key})
		defer store.Close()
		g, err := New(Options{Identity: id, Cluster: &identity.Cluster{ID: "c", RingID: "r"}, Secret: old, Store: store, Name: "node1",
			Advertise: netip.MustParseAddr("192.0.2.2")})
		if err != nil {
			t.Fatal(err)
		}
		if err := g.change(func(r identity.Keyring) (identity.Keyring, error) { return r.Add(next) }); err != nil {
			t.Fatal(err)
		}
		from := state.NodeIDFromKey(make([]byte, 32))
		resp, err := g.dispatch(t.Context(), from, method, body)
		if (resp == nil) == (err == nil) {
			t.Errorf("answer %x, error %v: want one of them", resp, err)
		}
		if r := g.secrets.Load(); identity.Fingerprint(r.Primary) != identity.Fingerprint(old) || identity.Fingerprint(r.Next) != print {
			t.Errorf("a stranger changed the keyring to %s, %s", identity.Fingerprint(r.Primary), identity.Fingerprint(r.Next))
		}
	})
}

// FuzzSecretAnswers: whatever nodes answer about the secrets that they hold, the
// node that drives a rotation finds a next step or an error.
func FuzzSecretAnswers(f *testing.F) {
	for _, a := range []secretAnswer{
		{Primary: "a"}, {Primary: "a", Next: "b", Own: true}, {Primary: "b", Previous: "a", PrevCA: []byte("ca")},
		{Primary: "b", Retired: []string{"a"}, Note: "\x1b[31m", Order: &identity.Order{Print: "b"}},
	} {
		b, err := wire.Enc.Marshal(&a)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b, b)
		f.Add(b, []byte{0xa0})
	}
	nodes := []state.NodeID{"a", "b", "c"}
	f.Fuzz(func(t *testing.T, first, second []byte) {
		var answers [2]secretAnswer
		for i, b := range [][]byte{first, second} {
			if wire.Dec.Unmarshal(b, &answers[i]) != nil {
				return
			}
		}
		s := &inventory{}
		for i, id := range nodes {
			s.Nodes = append(s.Nodes, NodeSecrets{ID: id, Name: string(id)})
			if i < len(answers) {
				s.Nodes[i].take(&answers[i])
			}
		}
		r := &rotator{self: "a", now: time.Now, begun: time.Now()}
		err := s.evaluate(r)
		s.unwanted(r)
		if err == nil && s.Step == "" && s.To != "" {
			t.Errorf("no step on the way to %s", s.To)
		}
	})
}
