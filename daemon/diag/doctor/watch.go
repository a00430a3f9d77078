package doctor

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"nodenet/api"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/lb/hostfw"
	"nodenet/lb/nft"
	"nodenet/spec"
)

// lossShownFor is how long a connection table that is nearly full counts as full after it has dropped a packet.
const lossShownFor = 30 * time.Second

// watch is what Watch has found. It is safe for concurrent use.
type watch struct {
	mu       sync.Mutex
	failures []api.Check
}

// Watch repeats the cheap checks of the host until ctx ends, so that `status` shows their failures too. The kernel has no
// events for them. It looks more often while something may be wrong.
func (d *Doctor) Watch(ctx context.Context) error {
	arrivals, err := hostfw.OpenArrivals()
	if err != nil {
		return err
	}
	defer arrivals.Close()
	rules, err := nft.OpenKernel()
	if err != nil {
		return err
	}
	defer func() { _ = rules.Close() }()
	var r rounds
	for {
		v, now := d.Store.Snapshot().View(), time.Now()
		first := !r.counted // one look may miss a table under pressure
		conntrack := r.conntrack(thisHost{}, now)
		if full := conntrack.Status == api.CheckFail; d.Conntrack != nil && (full || !first || !r.nearlyFull) {
			d.Conntrack(full)
		}
		checks := []api.Check{conntrack}
		if d.Programmed() { // otherwise the line of the overlay has the cause
			if len(v.Networks) > 0 {
				checks = append(checks, checkForwarding(thisHost{}))
			}
			if resolver := d.Config.ServiceRange.DNS; resolver.IsValid() {
				checks = append(checks, checkLocal(resolver))
			}
			checks = append(checks, d.checkOwnExternal()...)
		}
		checks = r.lasting(checks)
		var closed []hostfw.Closed
		generation, err := rules.Generation()
		if err == nil {
			closed, err = arrivals.Look(d.servers(v), generation, now)
		}
		if err != nil {
			d.Log.Debug("packets through other firewalls are not noted", "err", err)
		}
		for _, c := range closed {
			checks = append(checks, finding(inputDropped, "firewall", c.Fix, "%s", c.Problem))
		}
		d.report(append(checks, checkFallback(v, arrivals)...))
		due := reconcile.Check(reconcile.Poll)
		if len(r.failed) > 0 || r.nearlyFull || arrivals.Unsettled() {
			due = time.After(hostfw.ArrivalsEvery)
		}
		select {
		case <-due:
		case <-ctx.Done():
			return nil
		}
	}
}

// servers returns where the daemon listens for clients.
func (d *Doctor) servers(v *state.View) (s hostfw.Servers) {
	r := &d.Config.ServiceRange
	s.Resolvers = slices.DeleteFunc([]netip.Addr{r.DNS, spec.Twin(r.Prefix, r.Prefix6, r.DNS)},
		func(a netip.Addr) bool { return !a.IsValid() })
	for _, port := range []uint16{d.Config.Node.Ingress.HTTP, d.Config.Node.Ingress.HTTPS} {
		if port != 0 && len(v.Ingress) > 0 {
			s.Web = append(s.Web, port)
		}
	}
	return s
}

// report replaces the failures, and logs those that came or went.
func (d *Doctor) report(now []api.Check) {
	d.watch.mu.Lock()
	before := d.watch.failures
	d.watch.failures = now
	d.watch.mu.Unlock()
	for _, c := range now {
		log := d.Log.Error
		if c.Status != api.CheckFail {
			log = d.Log.Warn
		}
		if !hasCheck(before, c.Name) {
			log("a check of the host failed", "check", c.Name, "detail", c.Detail, "fix", c.Fix)
		}
	}
	for _, c := range before {
		if !hasCheck(now, c.Name) {
			d.Log.Info("a check of the host passes again", "check", c.Name)
		}
	}
}

func hasCheck(list []api.Check, name string) bool {
	return slices.ContainsFunc(list, func(c api.Check) bool { return c.Name == name })
}

// HostStatus reports what Watch has found.
func (d *Doctor) HostStatus() (r health.Report) {
	d.watch.mu.Lock()
	defer d.watch.mu.Unlock()
	for _, c := range d.watch.failures {
		if !strings.Contains(c.Detail, c.Name) {
			c.Detail = c.Name + ": " + c.Detail
		}
		r.Problems = append(r.Problems, api.Problem{Code: c.Code, Severity: c.Status, Text: c.Detail, Fix: c.Fix})
	}
	return r
}

// rounds is what one round of Watch leaves for the next.
type rounds struct {
	failed     []api.Check
	counted    bool // lost is known
	lost       int  // packets that the connection table has dropped
	lostAt     time.Time
	nearlyFull bool // the connection table
}

// lasting returns the checks that failed in the last round too. The daemon repairs some faults in between.
func (r *rounds) lasting(checks []api.Check) (out []api.Check) {
	before := r.failed
	r.failed = slices.DeleteFunc(checks, func(c api.Check) bool { return c.Status != api.CheckFail })
	for _, c := range r.failed {
		if hasCheck(before, c.Name) {
			out = append(out, c)
		}
	}
	return out
}

// conntrack checks the room in the connection table. A table under pressure is seldom full at the moment of a look,
// because entries expire all the time. So it also fails while it is nearly full and drops packets. The drops alone
// prove nothing: the kernel counts lost races for an entry there too.
func (r *rounds) conntrack(h hostFacts, now time.Time) api.Check {
	t, ok := readConntrack(h)
	if !ok {
		return api.Check{}
	}
	nearlyFull := t.entries >= t.limit/10*9
	if r.counted && t.lost > r.lost && nearlyFull {
		r.lostAt = now
	}
	r.counted, r.lost, r.nearlyFull = true, t.lost, nearlyFull
	if t.entries >= t.limit || nearlyFull && now.Sub(r.lostAt) < lossShownFor {
		return t.full()
	}
	return api.Check{}
}
