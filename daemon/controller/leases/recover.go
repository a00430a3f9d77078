package leases

import (
	"cmp"
	"context"
	"net/netip"
	"time"

	"nodenet/dhcp"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/lb"
	"nodenet/spec"
)

// Recovery gives leases back to machines that kept running while this node's tables were lost or restored. Their
// bridge would drop all that they send, renewals too. The kernel still has the sources that the last daemon admitted.
type Recovery struct {
	controller.Env
	Table       *dhcp.LeaseTable
	MayAllocate func() error
	Restored    bool // see statedir.WasRestored

	lost []dhcp.Binding
}

// Note remembers those of the kernel's sources that the tables do not explain. Call it before Run.
func (r *Recovery) Note(sources []lb.Source) {
	sn := r.Store.Snapshot()
	known, asks := map[netip.Addr]bool{}, map[string]bool{}
	for _, e := range state.ClaimsOf[state.Endpoint](sn, r.Self) {
		asks[e.MAC] = e.Leases()
		for _, a := range e.Addrs {
			known[a] = true
		}
	}
	for _, x := range state.Claims[spec.Reservation](sn) {
		known[x.Addr] = known[x.Addr] || x.MAC != ""
	}
	for _, l := range state.Claims[state.LeaseValue](sn) {
		if !l.Local || l.Server == r.Self {
			known[l.Addr] = !r.Restored
		}
	}
	for _, s := range sources {
		if !known[s.Addr] && (!s.Attached || asks[s.MAC.String()]) {
			r.lost = append(r.lost, dhcp.Binding{MAC: s.MAC, Addr: s.Addr})
		}
	}
}

// Run writes the leases once the node may give out addresses.
func (r *Recovery) Run(ctx context.Context) error {
	if len(r.lost) == 0 {
		return nil
	}
	ctx, done := context.WithCancel(ctx)
	defer done()
	return r.Keep(ctx, controller.Task{Name: "leases of running machines", Every: time.Second,
		Do: func(ctx context.Context) error {
			if r.MayAllocate() != nil {
				return nil
			}
			for nw := range state.Of[spec.Network](r.Store.Snapshot(), r.Self) {
				var had []dhcp.Binding
				for _, b := range r.lost {
					if nw.DHCP && nw.Prefix.Contains(b.Addr) {
						had = append(had, b)
					}
				}
				d := cmp.Or(time.Duration(nw.LeaseTime), dhcp.DefaultLeaseTime)
				if err := r.Table.Recover(ctx, nw.Name, had, d, r.Restored); err != nil {
					return err
				}
			}
			done()
			return nil
		}})
}
