package gossip

import (
	"net/netip"
	"testing"

	"nodenet/gossip/identity"
	"nodenet/gossip/internal/wire"
	"nodenet/gossip/rotation"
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
	for _, q := range []rotation.Request{
		{Op: rotation.OpState}, {Op: rotation.OpFetch, Print: print}, {Op: rotation.OpProve, Print: identity.Fingerprint(old), Nonce: []byte("nonce")},
		{Op: rotation.OpAdd, Print: print, Secret: next, Order: &identity.Order{Cluster: "c", Print: print, Members: []state.NodeID{id.ID}, Key: id.Public(), Sig: []byte("x")}},
		{Op: rotation.OpUse, Print: print, Proof: []byte("x")}, {Op: rotation.OpRetire, Print: print, OldCA: identity.CAOf(old)}, {Op: rotation.OpAbort, Print: print},
	} {
		b, err := wire.Enc.Marshal(&q)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(rotation.Method, b)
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
		if _, err := g.keeper.Ask(t.Context(), id.ID, rotation.Request{Op: rotation.OpAdd, Print: print, Secret: next}); err != nil {
			t.Fatal(err)
		}
		from := state.NodeIDFromKey(make([]byte, 32))
		resp, err := g.dispatch(t.Context(), from, method, body)
		if (resp == nil) == (err == nil) {
			t.Errorf("answer %x, error %v: want one of them", resp, err)
		}
		if r := g.keeper.Held(); identity.Fingerprint(r.Primary) != identity.Fingerprint(old) || identity.Fingerprint(r.Next) != print {
			t.Errorf("a stranger changed the keyring to %s, %s", identity.Fingerprint(r.Primary), identity.Fingerprint(r.Next))
		}
	})
}
