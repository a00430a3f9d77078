// Package floating keeps in a node's record what all nodes need to elect the owners of floating IPs: its faults, the
// roles that it can perform, its ingress addresses, and which of them it took last. See placement.FloatingIPs.
package floating

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"nodenet/internal/base/reconcile"
	"nodenet/internal/controller"
	"nodenet/internal/health"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/lb/announce"
)

const (
	checkEvery = time.Second
	// checksInARow must fail before the address leaves, and pass before it may return. A restart of the entry takes less.
	checksInARow = 3
)

// Options of Addresses.
type Options struct {
	controller.Env
	Announced func() []announce.AddressStatus
	Check     func(context.Context) error // asks this node's web entry; see Ask
	Balancer  func() health.Report
	DNS       func() (listening []netip.AddrPort, starting bool)
	Resolves  func(probe bool) bool // see dns.Server.Resolves
	Candidate func()                // is called regularly while this node may attract an address; it may be nil
}

// Addresses are this node's shared addresses. They are safe for concurrent use.
type Addresses struct {
	Options
	failure     atomic.Pointer[error] // of the last check that failed
	down, unfit streak                // Run's own
	upstream    upstreamCheck
	again       chan struct{}
	due         atomic.Bool // a timer will send to again
	taken       chan struct{}
}

// New returns Addresses that do nothing until Run.
func New(o Options) *Addresses {
	return &Addresses{Options: o, again: make(chan struct{}, 1), taken: make(chan struct{}, 1)}
}

// Record returns the part of the node's record; nil: the node names no address. The values that the node stored
// earlier are kept, so that a restart moves no address.
func (c *Addresses) Record() *state.WebEntry { return c.record(c.Store.Snapshot()) }

func (c *Addresses) record(sn *state.Snapshot) *state.WebEntry {
	if len(c.Config.Node.IngressAddresses) == 0 {
		return nil
	}
	var was *state.WebEntry
	if self, ok := state.Lookup[state.Node](sn, state.SelfID(c.Self)); ok {
		was = self.Web
	}
	out := &state.WebEntry{Down: was != nil && was.Down}
	for _, a := range c.Config.Node.IngressAddresses {
		w := state.WebAddress{Addr: a}
		if old := was.Address(a); old != nil {
			w = *old
		}
		out.Addrs = append(out.Addrs, w)
	}
	return out
}

// Run keeps the node's record up to date until ctx ends.
func (c *Addresses) Run(ctx context.Context) error {
	t := controller.Task{Name: "floating IPs in the node's record", Do: c.pass, Every: checkEvery,
		Only: func(*state.Record) bool { return false }}
	if len(c.Config.Node.IngressAddresses) == 0 {
		t.Every, t.Wake = reconcile.Poll, c.again
	}
	return c.Keep(ctx, t)
}

func (c *Addresses) pass(ctx context.Context) error {
	if c.Candidate != nil && c.mayAttract() {
		c.Candidate()
	}
	noUpstream := c.checkUpstream()
	down, unfit := c.Record() != nil && c.isDown(ctx), c.checkRoles()
	if ctx.Err() != nil {
		return nil
	}
	return c.updateRecord(ctx, func(self *state.Node) {
		self.Unfit = unfit
		self.NoUpstream = noUpstream
		if self.Web != nil {
			self.Web.Down = down
		}
	})
}

// isDown checks the entry once, and returns what the record is to say.
func (c *Addresses) isDown(ctx context.Context) bool {
	var err error
	if len(c.Store.Snapshot().View().Ingress) > 0 { // without routes its ports are closed
		err = c.Check(ctx)
	}
	if err != nil {
		c.failure.Store(&err)
	}
	down := c.Record().Down
	switch {
	case !c.down.confirms(down != (err != nil)):
		return down
	case down:
		c.Log.Info("the ingress responds again")
	default:
		c.Log.Error("the ingress does not respond: its address is left to other nodes", "err", err)
	}
	return !down
}

var ingressSilent = health.Failure("ingress-silent")

// Status tells where each address is, and whether this node could take it.
func (c *Addresses) Status(v *state.View) (r health.Report) {
	var places []string
	onLANs := c.Announced()
	for _, a := range onLANs {
		if a.Role == state.RoleIngress {
			places = append(places, place(v, &a))
		}
	}
	if len(places) < len(v.FloatingAddrs(state.RoleIngress)) {
		for _, x := range placement.ExternalAddrs(v) {
			if x.Role == state.RoleIngress && x.Method != placement.ByARP &&
				!slices.ContainsFunc(onLANs, func(a announce.AddressStatus) bool { return a.Addr == x.Addr }) {
				places = append(places, routed(v, &x))
			}
		}
	}
	r.Summary = strings.Join(places, ", ")
	if own := c.Record(); own != nil && own.Down && len(places) > 0 {
		text := "this node's ingress does not respond"
		if err := c.failure.Load(); err != nil {
			text += fmt.Sprintf(" (%v)", *err)
		}
		r.Add(ingressSilent, "", text+"; "+r.Summary, "see the line `ingress`, and the log of the ingress")
	}
	return r
}

// routed says how an address outside the LANs reaches the cluster.
func routed(v *state.View, x *placement.ExternalAddr) string {
	if x.Method == placement.ByStatic {
		return x.Addr.String() + " by static routes (on no node's LAN)"
	}
	var names []string
	for _, id := range x.Nodes {
		names = append(names, v.NodeName(id))
	}
	by := map[placement.Method]string{placement.ByBGP: "BGP", placement.ByProvider: "the cloud provider"}[x.Method]
	return fmt.Sprintf("%s routed by %s to %s", x.Addr, by, cmp.Or(strings.Join(names, " and "), "no node"))
}

// place says which node has an address, and how many others could take it.
func place(v *state.View, a *announce.AddressStatus) string {
	switch {
	case a.Owner == "":
		return a.Addr.String() + " at no node"
	case a.To != "":
		return a.Addr.String() + " at " + v.NodeName(a.To)
	case a.Mine && !a.Announced():
		return a.Addr.String() + " " + a.State
	}
	return fmt.Sprintf("%s at %s (%d on standby)", a.Addr, a.Name, standby(v, a))
}

func standby(v *state.View, a *announce.AddressStatus) (count int) {
	for _, c := range a.Order {
		if n := v.NodeByID(c.Node); n != nil && n.ID != a.Owner && n.Responds() && n.Web != nil && !n.Web.Down &&
			!n.Drained() && n.Unfit&state.RoleIngress == 0 {
			count++
		}
	}
	return count
}
