// Package doctor finds the reasons why a node does not work, from the host's kernel
// up to a workload's view, and names the remedies.
package doctor

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/api"
	"nodenet/daemon/controller/policy"
	"nodenet/daemon/controller/publish/sockets"
	"nodenet/daemon/controller/service/check"
	"nodenet/internal/controller"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/lb"
	"nodenet/lb/announce"
	"nodenet/lb/hostfw"
	"nodenet/overlay/link"
	"nodenet/spec"
	"nodenet/spec/word"
)

// Offline makes the checks that need no running daemon.
func Offline() []api.Check {
	return slices.Concat([]api.Check{checkPrivileges()}, checkKernel(), checkHost(thisHost{}))
}

// checkKernel tries the features that the data path needs, in a network namespace of
// its own.
func checkKernel() (out []api.Check) {
	var working []string
	for _, f := range link.Probe() {
		if f.Err != nil {
			out = append(out, finding(hostUnfit, "kernel: "+f.Name, f.Fix, "%v", f.Err))
		} else {
			working = append(working, f.Name)
		}
	}
	if fix, err := lb.ProbeKernel(); err != nil {
		out = append(out, finding(hostUnfit, "kernel: nftables", fix, "%v", err))
	} else {
		working = append(working, "nftables")
	}
	if len(working) > 0 {
		out = slices.Insert(out, 0, ok("kernel", "%s tried and working", strings.Join(working, ", ")))
	}
	return out
}

// checkPrivileges finds missing capabilities (capabilities(7)).
func checkPrivileges() api.Check {
	var have [2]unix.CapUserData
	if err := unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &have[0]); err != nil {
		return finding(hostAdvice, "privileges", "", "read capabilities: %v", err)
	}
	var missing []string
	for _, c := range []struct {
		bit  uint
		name string
	}{
		{unix.CAP_NET_ADMIN, "CAP_NET_ADMIN (links, routes, nftables)"},
		{unix.CAP_NET_RAW, "CAP_NET_RAW (DHCP)"},
		{unix.CAP_NET_BIND_SERVICE, "CAP_NET_BIND_SERVICE (port 53)"},
		{unix.CAP_SYS_ADMIN, "CAP_SYS_ADMIN (entering network namespaces)"},
	} {
		if have[0].Effective&(1<<c.bit) == 0 {
			missing = append(missing, c.name)
		}
	}
	if len(missing) > 0 {
		return finding(hostUnfit, "privileges", "run as root or with packaging/systemd/nodenet.service", "missing: %s",
			strings.Join(missing, ", "))
	}
	return ok("privileges", "all that the daemon needs")
}

// Options of a Doctor.
type Options struct {
	controller.Env
	Dir       string                                     // state directory
	Status    func(context.Context) (*api.Status, error) // what `nodectl status` shows
	Resolvers func(*state.View) []netip.Addr             // where this node's own server block listens
	Firewalls func() ([]hostfw.FirewallState, error)     // the other firewalls of the host
	Announced func() []announce.AddressStatus            // which nodes answer for external addresses
	Others    []func() []api.Check                       // of other components
	// Probe lets other components connect to programs before their checks. RunPassive skips it. It may be nil.
	Probe func()
	// Programmed reports whether the overlay has set up the kernel without an error.
	Programmed func() bool
	// SharedResolver reports whether kube-proxy gets the queries to the resolver's address. It may be nil.
	SharedResolver func() bool
	// Conntrack gets from each round of Watch whether the conntrack table is full. It may be nil, and must not block.
	Conntrack func(full bool)
}

// Doctor examines this node.
type Doctor struct {
	Options
	watch watch
}

// New returns the Doctor of this node.
func New(o Options) *Doctor { return &Doctor{Options: o} }

// exam is one run, with the input of its checks.
type exam struct {
	*Doctor
	ctx    context.Context
	view   *state.View
	status *api.Status
}

// Run makes every check, from the host up to a workload's view.
func (d *Doctor) Run(ctx context.Context) ([]api.Check, error) {
	if d.Probe != nil {
		d.Probe()
	}
	return d.run(ctx, (*exam).checkVIPs)
}

// RunPassive is Run without connections to services. Programs count empty connections as errors: MariaDB blocks
// a client after 100 of them.
func (d *Doctor) RunPassive(ctx context.Context) ([]api.Check, error) {
	return d.run(ctx, func(*exam) []api.Check { return nil })
}

func (d *Doctor) run(ctx context.Context, services func(*exam) []api.Check) ([]api.Check, error) {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	st, err := d.Status(ctx)
	if err != nil {
		return nil, err
	}
	x := &exam{d, ctx, d.Store.Snapshot().View(), st}
	checks := []func() []api.Check{
		Offline, x.checkDisk, func() []api.Check { return checkSite(thisHost{sockets.Kernel{}}, x.site()) },
	}
	checks = append(checks, d.Others...)
	checks = append(checks, x.checkFirewalls, x.partLines, x.peerLines, x.checkDNS,
		func() []api.Check { return services(x) }, x.checkAnnounced, x.clusterLines)
	var out []api.Check
	for _, check := range checks {
		out = append(out, check()...)
	}
	return out, nil
}

func (x *exam) checkDisk() []api.Check {
	const name = "state directory"
	var st unix.Statfs_t
	if err := unix.Statfs(x.Dir, &st); err != nil {
		return []api.Check{finding(hostUnfit, name, "", "%v", err)}
	}
	free := st.Bavail * uint64(st.Bsize) >> 20
	if free < 64 {
		return []api.Check{finding(hostAdvice, name, "free some disk space: no address can be allocated "+
			"without it", "%s, %d MiB free",
			x.Dir, free)}
	}
	return []api.Check{ok(name, "%s, %d MiB free", x.Dir, free)}
}

// maxServices bounds the services that are tried.
const maxServices = 50

func (x *exam) isInternal(b state.BackendOf) bool {
	e := x.view.WorkloadAt(b.Addr)
	if e == nil {
		return false
	}
	nw := x.view.Network(e.Network)
	return nw != nil && nw.Internal
}

// closedToNode says why the operator's own rules keep this node from a port of a service; empty: they do not.
func (x *exam) closedToNode(s *state.ServiceView, port int, vip netip.Addr) string {
	if slices.ContainsFunc(s.Backends, x.isInternal) {
		return "this node cannot connect to an internal network"
	}
	if s.Inside == spec.PolicyLocal && placement.ReadyOn(x.view, x.Self, s) == 0 {
		return "it uses only local backends, and this node has none"
	}
	self := x.view.NodeByID(x.Self)
	if self == nil || len(x.view.Policies) == 0 {
		return ""
	}
	for _, b := range s.Backends {
		for _, from := range x.view.AddrsOf(self) {
			if !b.Ready || b.Addr.Is4() != vip.Is4() || from.Is4() != vip.Is4() {
				continue
			}
			r := policy.Evaluate(x.view, from, netip.AddrPortFrom(b.Addr, b.Targets[port]), unix.IPPROTO_TCP)
			if !r.Ingress.Allowed {
				return "policy " + word.List(r.Ingress.Isolated, 3) + " does not allow connections from this node"
			}
		}
	}
	return ""
}

// checkVIPs connects to one TCP port of each service that should answer.
func (x *exam) checkVIPs() (out []api.Check) {
	seen := 0
	for s := range x.view.Services() {
		seen++
		vip := s.VIP
		if !vip.IsValid() {
			vip = s.VIP6
		}
		i := slices.IndexFunc(s.Ports, func(p spec.ServicePort) bool { return p.Protocol == "tcp" })
		if !vip.IsValid() || s.Ready() == 0 || i < 0 {
			continue
		}
		if end, _ := x.ctx.Deadline(); len(out) == maxServices || time.Until(end) < spec.DefaultTimeout {
			return append(out, skip("services", "%d more not tried", x.view.NumServices()-seen+1))
		}
		name, a := fmt.Sprintf("service %s.%s", s.Name, s.Namespace), netip.AddrPortFrom(vip, s.Ports[i].Port)
		if why := x.closedToNode(s, i, vip); why != "" {
			out = append(out, skip(name, "not tried: %s", why))
			continue
		}
		ctx, cancel := context.WithTimeout(x.ctx, spec.DefaultTimeout)
		if err := (check.Probe{Probe: spec.Probe{Type: spec.CheckTCP}, Addr: a}).Run(ctx); err != nil {
			out = append(out, finding(connectFailed, name,
				fmt.Sprintf("`nodectl explain %s` finds the cause", a),
				"%v", err))
		} else {
			out = append(out, ok(name, "%s connects", a))
		}
		cancel()
	}
	return out
}
