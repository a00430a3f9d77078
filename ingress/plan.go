package ingress

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"nodenet/internal/access"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Plan is all that a Server needs of the cluster's tables. It is immutable, and may go to another process.
type Plan struct {
	Routes  []Route
	Trusted []netip.Prefix // the clients of private routes, or only the devices among them if there is no such route
	Devices netip.Prefix   // the range of all devices
	Granted []netip.Addr   // the devices that may connect to the ingress
	// WebUIAddrs are the addresses at which the route of the web UI is served too.
	WebUIAddrs []netip.Addr
	// Taken are the TCP ports at which services take the connections for this node's address.
	Taken []TakenPorts
	// Former are routes from labels, with only their names and certificates. Those count while the container is down.
	// Those without a path are certificates that never had a route.
	Former []*spec.IngressRoute
	Linger bool // the ports stay open for Former, or for held requests
	// Drained makes each connection end after its next request, so that the client comes back to the node that has
	// the shared address now.
	Drained bool
}

// Listens reports whether the ports are to be open.
func (p *Plan) Listens() bool { return len(p.Routes) > 0 || p.Linger }

// Route is a declared route with the backends that it leads to now.
type Route struct {
	*spec.IngressRoute `cbor:"Declared"`
	Target
	Auth        Target   // of forward_auth
	Authorities [][]byte // the certificates of backend_ca, in DER
	Fault       string   // of the route's settings on this node, for its status

	Sources []netip.Prefix // see the function Sources
	Vouched []string       // the headers of auth_header that its backends get by any route
	// Absent are the host names, paths and conditions of protected routes that are not in force. It refuses their requests.
	Absent []*spec.IngressRoute
}

// Target is where the requests for a service go.
type Target struct {
	// Backends has the preferred group first. A later one is tried when all of an earlier one have failed.
	Backends [][]Backend
	Why      string // there are none
	// Denied are the backends that are left out because of a policy.
	Denied []netip.AddrPort
	// Workloads is set if a backend is a container or another workload, which a deploy may replace.
	Workloads bool
	Draining  bool // the backends are stopping or drained, and there is no other
	Check     Check
	ByClient  bool          // the client's address chooses the backend
	Affinity  time.Duration // for which an idle client keeps it; 0: only the hash binds it
}

// Check is the request of a service's HTTP check. The zero value is none.
type Check struct {
	Path string
	Host string // empty: the backend's address
}

// Backend takes requests.
type Backend struct {
	Addr     netip.AddrPort
	Weight   int    // at least 1
	Identity uint64 // the same on all nodes; only with Target.ByClient
	Paths    int    // how many addresses of the plan reach this backend; 0: one
	Avoided  bool   // it is ready, but this node suspects the path to it
}

// TakenPorts are ports whose connections never reach a socket.
type TakenPorts struct {
	First, Last uint16
	By          string
}

// Planner makes plans from views. The zero value is ready for use, by one goroutine at a time.
type Planner struct {
	// Former returns Plan.Former and Plan.Linger. It may be nil.
	Former func() ([]*spec.IngressRoute, bool)
	// Trust returns the trusted clients. Nil: there are none.
	Trust func(*state.View) *access.Clients

	clients  *access.Clients // of the plan; nil: it has no private route
	last     *state.View
	plan     *Plan
	services map[string]bool // that the plan depends on, by key
	files    caFiles         // that it depends on
	policed  policedBackends
	labelled bool      // it has a route from labels
	lingers  time.Time // until then, requests may be held for the last such route
}

// Plan returns the plan for a view. It is the one of the last call if nothing concerns it.
func (p *Planner) Plan(v *state.View) *Plan {
	if p.plan == nil || p.touches(v, v.Since(p.last)) || p.files.stale() || p.clients != nil && p.clients != p.Trust(v) {
		known := p.files
		p.plan, p.services, p.files = &Plan{}, map[string]bool{}, caFiles{}
		p.policed = nil
		absent := newAbsences(v)
		for _, r := range v.Ingress {
			planned := p.route(v, r, known)
			absent.close(&planned)
			p.plan.Routes = append(p.plan.Routes, planned)
		}
		shareVouched(v, p.plan.Routes)
		p.clients = nil
		if p.Trust != nil && slices.ContainsFunc(v.Ingress, v.Trust.Private) {
			p.clients = p.Trust(v)
			p.plan.Trusted = append(p.clients.Allowed(access.PrivateRoutes).Prefixes(), p.clients.Nodes()...)
		}
		p.plan.grantDevices(v)
		p.plan.WebUIAddrs = WebUIAddrs(v)
		p.noteLabels(v)
		if len(v.Ingress) > 0 {
			self := v.NodeByID(v.Self)
			p.plan.Taken, p.plan.Drained = p.taken(v), self.Drained() && self.Web != nil
		}
	}
	var former []*spec.IngressRoute
	var linger bool
	if p.Former != nil {
		former, linger = p.Former()
	}
	linger = linger || time.Now().Before(p.lingers)
	if linger != p.plan.Linger || !slices.Equal(former, p.plan.Former) {
		next := *p.plan
		next.Former, next.Linger = former, linger
		p.plan = &next
	}
	p.last = v
	return p.plan
}

// noteLabels keeps the ports open while the container of the last route from labels may be replaced. Former lacks
// pass-through routes, and those without a host name.
func (p *Planner) noteLabels(v *state.View) {
	labelled := slices.ContainsFunc(v.Ingress, func(r *spec.IngressRoute) bool { return r.Source == spec.FromLabel })
	if p.labelled && !labelled {
		p.lingers = time.Now().Add(holdFor)
	}
	p.labelled = labelled
}

// touches reports whether the plan is another after a change.
func (p *Planner) touches(v *state.View, c *state.Changes) bool {
	concerns := func(s *state.ServiceView) bool { return s != nil && (p.services[s.Key()] || atOwnAddress(v, s)) }
	return c.All || c.Ingress || len(p.plan.Routes) > 0 && (c.InNodes(state.NodeRest) || c.Trust || c.Devices || c.Networks ||
		p.plan.Devices != v.DeviceRange || p.policed.touchedBy(c) ||
		slices.ContainsFunc(c.Endpoints, relabelled) || c.Conflicts && !slices.Equal(v.Invalid, p.last.Invalid) ||
		slices.ContainsFunc(c.Services, func(s state.Change[state.ServiceView]) bool {
			return concerns(s.Old) || concerns(s.New)
		}))
}

func atOwnAddress(v *state.View, s *state.ServiceView) bool {
	if len(s.Addresses) == 0 {
		return false
	}
	self := v.NodeByID(v.Self)
	return self != nil && self.Arrives(s.Addresses, self.Advertise)
}

func (p *Planner) taken(v *state.View) (taken []TakenPorts) {
	for s := range v.ExternalServices() {
		if !atOwnAddress(v, s) {
			continue
		}
		by := fmt.Sprintf("service %s takes its connections at %s", s.FullName(), v.NodeByID(v.Self).Advertise)
		for _, port := range s.Ports {
			if port.Protocol == "tcp" {
				taken = append(taken, TakenPorts{port.Port, max(port.Port, port.Last), by})
			}
		}
	}
	return taken
}

// resolve finds the backends of a route. Clients come from outside, so the service's `outside` chooses among them.
func (p *Planner) resolve(v *state.View, r *spec.IngressRoute) (out Target) {
	p.services[spec.KeyOf(r.Service)] = true
	s, _ := Backends(v, r)
	if s == nil && r.Service == state.ClosedService {
		return Target{Why: "the route is closed: `nodectl status` on the node of its container names the cause"}
	}
	if s == nil {
		return Target{Why: "there is no service " + r.Service}
	}
	target, ok := s.TargetOf(r)
	if !ok {
		return Target{Why: "service " + r.Service + " has no TCP port for " + r.To()}
	}
	p.policed.add(v, s)
	denial := placement.DenialOf(v, r, s)
	out.Denied = denial.Skipped
	serves := func(b *state.BackendOf) bool {
		return target(b) != 0 && !denial.Skips(netip.AddrPortFrom(b.Addr, target(b)))
	}
	tiers := placement.ChoiceAt(v, v.Self, s.Outside).Tiers(s, serves)
	if len(tiers) == 0 && len(out.Denied) > 0 {
		return Target{Why: denial.Text(), Denied: out.Denied}
	}
	if len(tiers) == 0 && s.Outside == spec.PolicyLocal && s.Ready() > 0 {
		return Target{Why: "service " + r.Service + " has `outside local`, and no ready backend on this node"}
	}
	if c := s.Probe; c != nil && (c.Type == spec.CheckHTTP || c.Type == spec.CheckHTTPS) {
		out.Check = Check{Path: cmp.Or(c.Path, "/"), Host: c.Host}
	}
	out.ByClient = s.Balance != spec.BalanceRandom || s.Affinity > 0
	out.Affinity = time.Duration(s.Affinity)
	// Distance does not reduce the capacity, since distant backends stand in for ejected ones.
	unsuspected := map[*state.BackendOf]bool{}
	for _, b := range placement.ChoiceAt(v, v.Self, spec.PolicyAll).Backends(s, serves) {
		unsuspected[b] = true
	}
	out.Draining = true
	for _, tier := range tiers {
		var groups [][]Backend // a backend at another site is in one for each of its paths
		for _, b := range tier {
			out.Workloads = out.Workloads || b.Endpoint != ""
			out.Draining = out.Draining && !b.Ready
			addrs := b.DialAddrs()
			planned := Backend{Weight: max(int(b.Weight), 1), Paths: len(addrs), Avoided: b.Ready && !unsuspected[b]}
			if out.ByClient {
				planned.Identity = identity(b)
			}
			for nth, a := range addrs {
				if nth == len(groups) {
					groups = append(groups, nil)
				}
				planned.Addr = netip.AddrPortFrom(a, target(b))
				groups[nth] = append(groups[nth], planned)
			}
		}
		out.Backends = append(out.Backends, groups...)
	}
	if len(out.Backends) == 0 {
		return Target{Why: "service " + r.Service + " has no ready backend"}
	}
	return out
}
