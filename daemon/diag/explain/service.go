package explain

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"nodenet/api"
	"nodenet/daemon/diag/findings"
	"nodenet/lb/filter"
)

// maxFrontends bounds how many addresses and ports of a service are looked up in the rules.
const maxFrontends = 16

// service explains a service, and returns the address of the backend that a new connection from
// this node may get; invalid: none.
func (x *Explainer) service(ctx context.Context, t *api.Trail, name string) (chosen netip.Addr, err error) {
	s, err := x.Service(ctx, name, false)
	if err != nil {
		return chosen, err
	}
	t.Addr = s.VIP
	if !s.VIP.IsValid() {
		t.Addr = s.VIP6
	}
	record := api.Check{Name: "service", Status: api.CheckOK,
		Detail: fmt.Sprintf("service %s, %d of %d backends ready", name, s.Ready, s.Total)}
	t.Summary = cmp.Or(t.Summary, record.Detail)
	if s.External != "" {
		record.Detail = "an alias of " + s.External
	}
	for _, c := range x.problems().or(record, name, findings.PartServices, partBalancer) {
		c.Fix = strings.Replace(c.Fix, "explain service "+name+"` checks", "service show "+name+"` lists", 1)
		t.Steps = append(t.Steps, c)
	}
	t.Steps = append(t.Steps, externals(x.Store.Snapshot().View(), s.Announced, s.Addresses...)...)
	backends := map[netip.Addr]string{}
	for _, b := range s.Backends {
		backends[b.Addr] = b.Name
		c := api.Check{Name: "backend", Status: api.CheckOK, Detail: b.Addr.String()}
		if b.Name != "" {
			c.Detail += " " + b.Name
		}
		if b.Node != "" {
			c.Detail += " on " + b.Node
		}
		if !b.Ready {
			c.Status, c.Detail = api.CheckWarn, c.Detail+" is not ready: "+b.Why
		}
		t.Steps = append(t.Steps, c)
	}
	for _, b := range x.Store.Snapshot().View().SiteBackends() {
		for _, alias := range b.DialAddrs() {
			if _, ours := backends[b.Addr]; ours && alias != b.Addr {
				backends[alias] = b.Addr.String() + " at another site"
			}
		}
	}
	for _, f := range frontends(s) {
		c, target := x.frontend(ctx, x.hostAddr(f.to.Addr()), f, backends)
		t.Steps = append(t.Steps, c)
		if !chosen.IsValid() {
			chosen = target
		}
	}
	if i := slices.IndexFunc(s.Backends, func(b api.ServiceBackend) bool { return b.Ready }); i >= 0 && !chosen.IsValid() {
		chosen = s.Backends[i].Addr // of a headless service
	}
	return chosen, nil
}

// announced says which node answers for an external address on the LAN.
func announced(a *api.Announcement) api.Check {
	c := api.Check{Name: "external", Status: api.CheckOK, Detail: fmt.Sprintf("%s answers for %s on its LAN", a.Node,
		a.Addr)}
	switch {
	case a.Problem != "":
		c.Status, c.Detail = api.CheckFail, a.Addr.String()+": "+a.Problem
	case a.Node == "":
		c.Status, c.Detail = api.CheckFail, "no node answers for "+a.Addr.String()
	}
	return c
}

type frontend struct {
	to       netip.AddrPort
	protocol string
}

func frontends(s *api.Service) (out []frontend) {
	for _, a := range append([]netip.Addr{s.VIP, s.VIP6}, s.Addresses...) {
		for _, p := range s.Ports {
			if a.IsValid() && len(out) < maxFrontends {
				out = append(out, frontend{netip.AddrPortFrom(a, p.Port), p.Protocol})
			}
		}
	}
	return out
}

// hostAddr returns an address of this host in the IP version of another; invalid: it has none.
func (x *Explainer) hostAddr(to netip.Addr) netip.Addr {
	for _, a := range x.HostAddrs() {
		if a.Is4() == to.Is4() && !a.IsLoopback() && !a.IsLinkLocalUnicast() {
			return a
		}
	}
	return netip.Addr{}
}

// frontend sends a connection through the rules in this node's kernel.
func (x *Explainer) frontend(ctx context.Context, from netip.Addr, f frontend, backends map[netip.Addr]string) (
	c api.Check, target netip.Addr) {
	c = api.Check{Name: "frontend", Status: api.CheckOK, Detail: fmt.Sprintf("%s/%s", f.to, f.protocol)}
	if !from.IsValid() {
		c.Status, c.Detail = api.CheckSkip, c.Detail+": this node has no address of that IP version"
		return c, target
	}
	tr, err := x.Trace(ctx, url.Values{"from": {from.String()}, "to": {f.to.String()}, "protocol": {f.protocol},
		"slot": {strconv.Itoa(0)}})
	name, known := backends[tr.Target.Addr()]
	switch {
	case err != nil:
		c.Status, c.Detail = api.CheckSkip, c.Detail+": "+err.Error()
		return c, target
	case slices.Contains(tr.Chains, filter.UntrustedChain):
		return fail(c.Name, "use a node port or an external address, or "+x.trustAdvice(from),
			"%s: this node does not trust %s", c.Detail, from), target
	case tr.Action != "accept":
		c.Status, c.Detail = api.CheckFail, fmt.Sprintf("%s: the rules of this node answer with %s", c.Detail, tr.Action)
	case !known:
		c.Status, c.Detail = api.CheckFail, fmt.Sprintf("%s is forwarded to %s, which is no backend", c.Detail, tr.Target)
	default:
		c.Detail += " is forwarded to " + tr.Target.String()
		if name != "" {
			c.Detail += ", " + name
		}
		return c, tr.Target.Addr()
	}
	c.Fix = fmt.Sprintf("`nodectl lb trace --from %s %s/%s` shows the rules, `nodectl status` whether they are up to date",
		from, f.to, f.protocol)
	return c, target
}
