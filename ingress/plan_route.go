package ingress

import (
	"slices"

	"nodenet/internal/access"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec"
)

// route resolves what a route needs beside its declaration. known are the files of the last plan.
func (p *Planner) route(v *state.View, r *spec.IngressRoute, known caFiles) Route {
	out := Route{IngressRoute: r}
	if private := v.Trust.Private(r); private != r.Private || r.Public { // the server knows only Private
		out.IngressRoute = new(*r)
		out.Private, out.Public = private, false
	}
	if r.OnlyRedirects() || r.Source == spec.FromWebUI {
		return out
	}
	out.Target = p.resolve(v, r)
	out.Vouched = withHeaders(nil, r.AuthHeaders)
	out.Sources = Sources(v, r)
	if list, open := allowlist(r.Clients, out.Sources); !open && len(list) == 0 {
		out.Fault = whyNobody(r)
	}
	if r.BackendCA != "" {
		f, done := p.files[r.BackendCA]
		if !done {
			f = known[r.BackendCA].read(r.BackendCA)
			p.files[r.BackendCA] = f
		}
		out.Authorities = f.certs
		if f.err != nil {
			out.Fault = "backend_ca: " + f.err.Error()
		}
		if f.certs == nil {
			out.Target = Target{Why: out.Fault}
		}
	}
	switch {
	case !r.Authenticated():
	case !mayAsk(v, r):
		p.services[spec.KeyOf(r.ForwardAuth.Service)] = true // its ports may come later
		out.Fault = "labels cannot name forward_auth " + r.ForwardAuth.String() +
			": add an open route to that path of the service, or use it in a route of a Nodefile or command too"
		out.Auth = Target{Why: out.Fault}
	default:
		out.Auth = p.resolve(v, r.ForwardAuth.Route())
	}
	return out
}

var routeInvalid = health.Failure("route-invalid")

// report adds the faults of routes to a status.
func (p *Plan) report(st *health.Report) {
	for _, r := range p.Routes {
		if r.Fault != "" {
			st.Add(routeInvalid, r.Key(), "route "+r.Key()+": "+r.Fault, "")
		}
	}
}

// mayAsk reports whether a route may use its authentication service. Clients get that service's refusals, and the
// route's service its headers, so the labels of an image could otherwise read from any service behind its policy. They
// may name what an operator has named, or what is open to all anyway.
func mayAsk(v *state.View, r *spec.IngressRoute) bool {
	if r.Source != spec.FromLabel || r.AuthApproved {
		return true
	}
	want := r.ForwardAuth.Route()
	clients, _ := allowlist(r.Clients, Sources(v, r))
	hidden := func(o *spec.IngressRoute) bool {
		return v.Trust.Private(o) && !v.Trust.Private(r) || !access.ListsNoMore(clients, Sources(v, o))
	}
	return slices.ContainsFunc(v.Ingress, func(o *spec.IngressRoute) bool {
		if o.Source != spec.FromLabel && o.Authenticated() {
			if named := o.ForwardAuth.Route(); named.Path == want.Path && samePort(v, named, want) {
				return true
			}
		}
		return isOpen(o) && !hidden(o) && o.Covers(want.Path) && samePort(v, o, want) && !slices.ContainsFunc(v.Ingress,
			func(g *spec.IngressRoute) bool {
				return g.Service == want.Service && (g.Protected() || hidden(g) && g.Host == o.Host) && takesPath(g, want.Path)
			})
	})
}

// isOpen reports whether anybody can ask a route's service for the route's paths.
func isOpen(r *spec.IngressRoute) bool {
	return !r.Protected() && !r.PassThrough && r.Regexps() == 0 && r.ReplacePrefix == "" && (!r.StripPrefix || r.Path == "/")
}

// samePort reports whether two routes lead to the same port of the same service, however they name it.
func samePort(v *state.View, a, b *spec.IngressRoute) bool {
	if a.Service != b.Service {
		return false
	}
	number := func(r *spec.IngressRoute) uint16 {
		if s := v.Service(spec.KeyOf(r.Service)); s != nil && r.Port == 0 {
			for _, p := range s.Ports {
				if p.Protocol == "tcp" && (r.PortName == "" || r.PortName == p.Name) {
					return p.Port
				}
			}
		}
		return r.Port
	}
	return number(a) == number(b)
}
