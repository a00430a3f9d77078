package members

import (
	"context"

	"nodenet/api"
	"nodenet/internal/state"
)

// Tokens lists the join tokens of all nodes, until a day after their end.
func (m *Members) Tokens(context.Context) ([]api.IssuedToken, error) {
	sn := m.Store.Snapshot()
	out := []api.IssuedToken{}
	for r, t := range state.All[state.JoinToken](sn) {
		listed := api.IssuedToken{ID: r.ID.Key, Issuer: sn.View().NodeName(t.Issuer), Expires: t.Expires,
			Used: t.Used, By: t.By, Uses: t.Uses}
		if t.Uses > 1 && t.Used == 0 {
			listed.UsesLeft = t.Uses - state.TokenUses(sn, r.ID.Key)
		}
		out = append(out, listed)
	}
	return out, nil
}

// RevokeToken voids a join token that is not used up.
func (m *Members) RevokeToken(ctx context.Context, id string) error {
	_, err := m.Store.Write(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		t, ok := state.Lookup[state.JoinToken](sn, state.ID{Class: state.Cluster, Kind: state.KindToken, Key: id})
		switch {
		case !ok:
			return nil, api.Errorf(api.CodeNotFound, "no join token %q: `nodectl token ls` lists them", id)
		case t.Used != 0:
			return nil, api.Invalid("token %s was used by %s: to shut that node out, run `nodectl node forget --evict`", id,
				t.By)
		}
		return []state.Op{state.Del(state.Cluster, state.KindToken, id)}, nil
	})
	return err
}
