// Package rules shows what the packet rules of this node do, and keeps rules in the
// chains of other firewalls.
package rules

import (
	"context"
	"fmt"
	"net/netip"
	"net/url"
	"strconv"

	"nodenet/api"
	"nodenet/internal/access"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/lb/hostfw"
	"nodenet/lb/nft"
	"nodenet/spec/word"
)

// Options of Rules.
type Options struct {
	controller.Env
	LB Balancer
	// Clients returns the clients of this node.
	Clients func(*state.View) *access.Clients
	Dir     string // state directory
}

// Balancer has the rules in the kernel; see lb.LB.
type Balancer interface {
	Inspect() (nft.Ruleset, error)
	Firewalls() ([]hostfw.FirewallState, error)
	SetFirewalls(names []string)
	Integrate(names []string, remove, dry bool) ([]string, error)
	Integrated() []string
	AwaitCheck(ctx context.Context)
}

// Rules are the packet rules of this node.
type Rules struct {
	Options
	sites sites // Local's own
}

// New returns the packet rules of this node, with what was integrated into other
// firewalls before.
func New(o Options) (*Rules, error) {
	c := &Rules{Options: o}
	return c, c.loadFirewalls()
}

// Dump lists the rules and elements that the kernel holds.
func (c *Rules) Dump(context.Context) (api.LBDump, error) {
	rs, err := c.LB.Inspect()
	return api.LBDump{Ruleset: rs.String()}, err
}

// Trace follows a packet through them.
func (c *Rules) Trace(_ context.Context, q url.Values) (api.LBTrace, error) {
	p, slot, err := tracePacket(q)
	if err != nil {
		return api.LBTrace{}, &api.Error{Message: err.Error(), Code: api.CodeInvalid}
	}
	rs, err := c.LB.Inspect()
	if err != nil {
		return api.LBTrace{}, err
	}
	p.In, p.Rand = rs.Arrival(p.Src), slot
	v := nft.Trace(rs, p)
	out := api.LBTrace{
		From: p.Src, To: netip.AddrPortFrom(p.Dst, p.Dport), Protocol: q.Get("protocol"), Device: p.In,
		Chains: v.Path, Action: v.Action, Target: v.Target, Translated: v.DNAT, Masquerade: v.Masquerade,
		Notrack: v.Notrack,
	}
	for _, l := range v.Lookups {
		out.Lookups = append(out.Lookups, l.String())
	}
	return out, nil
}

// tracePacket is the packet that a query describes, and the number that is drawn
// among the backends.
func tracePacket(q url.Values) (p nft.Packet, slot uint32, err error) {
	if p.Src, err = netip.ParseAddr(q.Get("from")); err != nil {
		return p, 0, fmt.Errorf("from %q: not an address", q.Get("from"))
	}
	to, err := netip.ParseAddrPort(q.Get("to"))
	if err != nil {
		return p, 0, fmt.Errorf("to %q: not ADDRESS:PORT", q.Get("to"))
	}
	p.Dst, p.Dport, p.Proto = to.Addr(), to.Port(), word.ProtocolNumber(q.Get("protocol"))
	p.Sport = 40000 // any; no rule but the resolver's looks at it
	n, err := strconv.ParseUint(q.Get("slot"), 10, 32)
	switch {
	case p.Src.Is4() != p.Dst.Is4():
		return p, 0, fmt.Errorf("%s to %s: not the same version of IP", p.Src, p.Dst)
	case p.Proto == 0:
		return p, 0, fmt.Errorf("protocol %q: use tcp, udp or sctp", q.Get("protocol"))
	case err != nil:
		return p, 0, fmt.Errorf("slot %q: not a number", q.Get("slot"))
	}
	return p, uint32(n), nil
}
