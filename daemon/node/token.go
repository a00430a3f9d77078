package node

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"nodenet/api"
	"nodenet/config"
	"nodenet/gossip/jointoken"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/spec"
	"nodenet/spec/word"
)

// token issues a join token.
func (n *Node) token(ctx context.Context, q api.TokenRequest) (*api.Token, error) {
	if err := n.WaitDeclared(ctx); err != nil {
		return nil, err
	}
	ttl := cmp.Or(time.Duration(q.TTL), time.Hour)
	if ttl < 0 || ttl > 30*24*time.Hour {
		return nil, api.Invalid("token lifetime %s: want up to 30 days", ttl)
	}
	if q.Uses < 0 || q.Uses > state.MaxTokenUses {
		return nil, api.Invalid("token for %d nodes: want 1 to %d", q.Uses, state.MaxTokenUses)
	}
	dial, err := dialTarget(q)
	if err != nil {
		return nil, err
	}
	t, expires, err := n.gossip.IssueTokenFor(dial, ttl, max(q.Uses, 1))
	if err != nil {
		return nil, err
	}
	p, err := jointoken.Parse(t)
	if err != nil {
		return nil, err
	}
	p.Ranges = n.rangesToPassOn()
	out := &api.Token{Token: p.String(), ID: state.TokenID(p.ID).Key, Expires: spec.TimeOf(expires), For: p.Dial}
	if v := n.Store.Snapshot().View(); dial == "" && v.Encryption.Phase != state.PhaseOff && n.mesh.Hidden(ctx) {
		out.Warning = behindNAT(v)
	}
	return out, nil
}

// rangesToPassOn returns this node's ranges, as far as they differ from the default ones and can replace them.
func (n *Node) rangesToPassOn() (r config.Ranges) {
	standard := config.DefaultRanges()
	pods, ok := n.Network(n.Store.Snapshot(), config.DefaultNetwork)
	if ok && pods.Prefix != standard.Pods && !pods.Local() && !pods.Segment() && pods.Prefix.Addr().Is4() &&
		ipam.BlockBits(*pods) == spec.DefaultBlock {
		r.Pods = pods.Prefix
	}
	if s := n.Config.ServiceRange; s.Prefix.Addr().Is4() && (s.Prefix != standard.Services || s.DNS != standard.DNS) {
		r.Services = s.Prefix
		r.DNS = s.DNS
	}
	return r
}

// dialTarget returns the host that a token is for, in the spelling of an endpoint; empty: any.
func dialTarget(q api.TokenRequest) (string, error) {
	if q.For == "" {
		return "", nil
	}
	var target config.Node
	switch err := target.AddEndpoint(q.For); {
	case err != nil:
		return "", api.Invalid("token for %v", err)
	case q.Uses > 1:
		return "", api.Invalid("a token for %s works once: create one for each new node", q.For)
	case len(target.EndpointNames) > 0:
		return target.EndpointNames[0], nil
	}
	return q.For, nil
}

// behindNAT returns the warning for a token that only this node's site can redeem.
func behindNAT(v *state.View) string {
	var reachable []string
	for i := range v.Nodes {
		if n := &v.Nodes[i]; !n.Self && n.State.Living() && n.WireGuard != nil && !n.WireGuard.Hidden() {
			reachable = append(reachable, n.Name)
		}
	}
	text := "this node is behind NAT, so the token works only on its LAN. For a host with a public address, run " +
		"`nodectl token --for HOST`"
	if len(reachable) > 0 {
		text += fmt.Sprintf(". A token from %s works at other sites too", word.List(reachable, 3))
	}
	return text
}
