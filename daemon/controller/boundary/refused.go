package boundary

import (
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"nodenet/internal/access"
	"nodenet/internal/health"
	"nodenet/internal/state"
)

var clientRefused = health.Warning("client-refused")

// mostNamed bounds the problems of one node.
const mostNamed = 10

// refusals has the last result of Boundary.Refused. It is safe for concurrent use.
type refusals struct {
	mu      sync.Mutex
	clients []netip.Addr
	readAt  time.Time
}

// refusedLifetime is how long a reading counts.
const refusedLifetime = time.Minute

// ReadRefusals asks which clients were refused, for the next Status.
func (c *Boundary) ReadRefusals() {
	clients, err := c.Refused()
	if err != nil { // as without our table, which the balancer reports
		c.Log.Debug("refused clients not read", "err", err)
		return
	}
	c.refusals.mu.Lock()
	defer c.refusals.mu.Unlock()
	c.refusals.clients = clients
	c.refusals.readAt = time.Now()
}

// Status names the clients of this node's own links that were refused. One that a rule admits or denies
// by now is left out.
func (c *Boundary) Status(v *state.View) (r health.Report) {
	c.refusals.mu.Lock()
	refused := c.refusals.clients
	outdated := time.Since(c.refusals.readAt) > refusedLifetime
	c.refusals.mu.Unlock()
	if len(refused) == 0 || outdated {
		return r
	}
	clients := c.Clients(v)
	nearby := clients.Nearby()
	for _, a := range refused {
		verdict, lacks := lacksGrant(v, clients, a)
		if !nearby.Contains(a) || !lacks || len(r.Problems) == mostNamed {
			continue
		}
		command := clients.TrustCommand(a)
		fix := "if it needs them, run `" + command + "`; otherwise publish a port for it"
		if clients.Kind(a) == access.Container {
			fix = "connect it to a network of the cluster, or admit its whole Docker network with `" + command + "`"
		}
		what := "routed access to workloads or VIPs"
		if !clients.Allows(a, access.Recursion) {
			what = "DNS, a private route, or " + what
		}
		r.Add(clientRefused, a.String(), fmt.Sprintf("%s was refused %s: %s", a, what, verdict.Reason), fix)
	}
	return r
}

// lacksGrant reports whether a client reaches no VIP and no network, and why.
func lacksGrant(v *state.View, clients *access.Clients, a netip.Addr) (access.Verdict, bool) {
	verdict := clients.Routed(a, access.Destination{VIP: true})
	reaches := func(n state.NetworkView) bool {
		return clients.Routed(a, access.Destination{Network: &n.Network}).Allowed
	}
	return verdict, !verdict.Allowed && !slices.ContainsFunc(v.Networks, reaches)
}
