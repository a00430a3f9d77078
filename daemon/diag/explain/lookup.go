package explain

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	mdns "github.com/miekg/dns"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

const stepName, stepResolver, stepOverride = "name", "resolver", "override"

// resolverLimit is how long the client's DNS server may take for one answer. Unless the question is seen to be
// dropped, the first server is asked again with slowResolverLimit: it may only be busy.
const resolverLimit, slowResolverLimit = 3 * time.Second, 15 * time.Second

// lookUp returns the addresses that the target has for the client; none: a step says why.
func (in *inquiry) lookUp(ctx context.Context) ([]netip.Addr, error) {
	if a, err := netip.ParseAddr(in.Host); err == nil {
		return []netip.Addr{a.Unmap()}, nil
	}
	var from netip.Addr
	want := resolved{name: in.Host}
	if e := in.client.endpoint; e != nil {
		from = e.Addrs[0]
	} else {
		want.addrs = in.called()
	}
	recorded := len(want.addrs) > 0
	if !recorded {
		var err error
		if want, err = in.resolve(ctx, in.Host, from); err != nil {
			return nil, err
		}
	}
	got, resolver := want, api.Check{}
	if in.place.closed == "" {
		got, resolver = in.resolveAsClient(ctx, len(want.addrs) > 0 && !recorded)
	}
	switch {
	case recorded && (len(got.addrs) == 0 || !mayProbe(got.addrs[0])): // a host need not use the cluster's DNS
		in.qualify(warn(stepName, "let programs on the host use the address", "the host does not resolve %s to %s, "+
			"its address in the cluster", in.Host, some(want.addrs)))
		return want.addrs, nil
	case in.overrides(got, want):
		in.qualify(warn(stepOverride, "correct that setting in the client", "%s turns %s into %s; in the cluster it is %s",
			got.by, in.Host, some(got.addrs), some(want.addrs)))
		return got.addrs, nil
	case len(got.addrs) > 0:
		in.add(ok(stepName, "%s", strings.TrimSuffix(got.name+" is "+some(got.addrs)+", by "+got.by, ", by ")))
		if got.noIPv6 != "" {
			in.qualify(warn(stepName, "", "the query for the IPv6 addresses of %s fails: %s", got.name, got.noIPv6))
		}
		return got.addrs, nil
	case len(want.addrs) > 0:
		in.add(ok(stepName, "%s is %s", want.name, some(want.addrs)), resolver)
		return want.addrs, nil
	}
	if n := nodeCalled(in.v, in.Host); n != nil {
		in.qualify(warn(stepName, "let the client use the address", "DNS has no %s; that node is %s", in.Host, n.Advertise))
		return []netip.Addr{n.Advertise}, nil
	}
	in.add(in.whyNoName(ctx, want.rcode)...)
	return nil, nil
}

// overrides reports whether a setting of the client leads the name to another server than the cluster does.
func (in *inquiry) overrides(got, want resolved) bool {
	if got.by == "" || len(got.addrs) == 0 || len(want.addrs) == 0 || slices.Contains(want.addrs, got.addrs[0]) {
		return false
	}
	service, _, _ := find(in.v, want.addrs[0].String()) // an address is always found
	s := in.v.Service(spec.KeyOf(service))
	if strings.HasPrefix(got.by, byNameserver) { // public names vary by resolver, and Docker's knows its containers
		return (s != nil || in.v.WorkloadAt(want.addrs[0]) != nil) && in.v.WorkloadAt(got.addrs[0]) == nil
	}
	return s == nil || !slices.ContainsFunc(s.Backends, func(b state.BackendOf) bool { return b.Addr == got.addrs[0] })
}

const byNameserver = "the nameserver "

// resolveAsClient goes through the client's sources of names. The step says why that failed.
func (in *inquiry) resolveAsClient(ctx context.Context, exists bool) (r resolved, step api.Check) {
	step = fail(stepResolver, "add dns to its line hosts", "the client's /etc/nsswitch.conf does not use DNS")
	asked := false
	for _, source := range in.client.settings.nameSources() {
		switch {
		case len(r.addrs) > 0:
		case source == "files":
			r = resolved{name: in.Host, addrs: in.client.settings.hosts(in.Host), by: "/etc/hosts"}
		case !asked && (source == "dns" || source == "resolve"):
			r, step = in.askResolver(ctx, exists)
			asked = true
		}
	}
	return r, step
}

// called returns the addresses of the service, workload or node with the target's name.
func (in *inquiry) called() (addrs []netip.Addr) {
	service, a, err := find(in.v, in.Host)
	if n := nodeCalled(in.v, in.Host); err != nil && n != nil {
		return []netip.Addr{n.Advertise}
	}
	if e := in.v.WorkloadAt(a); service == "" && e != nil {
		addrs = slices.Clone(e.Addrs)
	} else if service == "" {
		addrs = []netip.Addr{a}
	} else if s := in.v.Service(spec.KeyOf(service)); s.Headless {
		for _, b := range s.Backends {
			if b.Ready {
				addrs = append(addrs, b.Addr)
			}
		}
	} else {
		addrs = []netip.Addr{s.VIP, s.VIP6}
		if in.client.outside.IsValid() {
			addrs = slices.Concat(s.Addresses, addrs)
		}
	}
	return slices.DeleteFunc(addrs, func(a netip.Addr) bool {
		return !a.IsValid() || in.client.outside.IsValid() && a.Is4() != in.client.outside.Is4()
	})
}

// askResolver resolves the name from the client's place, with its own resolv.conf. The step says why that
// failed, and is for a name that is known to exist.
func (in *inquiry) askResolver(ctx context.Context, exists bool) (r resolved, _ api.Check) {
	namespace := spec.DefaultNamespace
	if e := in.client.endpoint; e != nil {
		namespace = e.Namespace
	}
	ours, conf := in.Resolver(namespace), in.client.settings.resolvConf()
	fix := fmt.Sprintf("give the client's resolv.conf the nameserver %s and the search domains %s", some(ours.Nameservers),
		some(ours.Search))
	lacksDomain := slices.ContainsFunc(ours.Search, func(domain string) bool {
		return !slices.ContainsFunc(conf.Search, func(own string) bool { return spec.PlainName(own) == domain })
	})
	step := fail(stepResolver, fix, "the client's resolv.conf names no DNS server")
	for i, text := range conf.Servers[:min(len(conf.Servers), 3)] { // as many as resolvers use
		server, err := netip.ParseAddr(text)
		if err != nil {
			continue
		}
		isOurs := slices.Contains(ours.Nameservers, text)
		var asked string
		ask := func(limit time.Duration) error {
			return in.place.do(func() (err error) {
				r, asked, err = exchange(ctx, server, conf.NameList(in.Host), limit)
				return err
			})
		}
		var seen traced
		if err = ask(resolverLimit); err != nil && isOurs && exists && !in.broken() {
			if found := detour(in.v, in.client.endpoint, server); len(found) > 0 {
				return r, fail(stepResolver, found[0].Fix, "%s", found[0].Detail)
			}
			seen = in.trace(ctx, "udp", netip.AddrPortFrom(server, 53), nil, tracedLimit)
		}
		if i == 0 && exists && isSilence(err) && !seen.dropped && !in.broken() {
			err = ask(slowResolverLimit)
		}
		domain := strings.Trim(strings.TrimPrefix(asked, in.Host), ".")
		if domain != "" && !slices.Contains(ours.Search, domain) {
			r.by = "the search domain " + domain + " in resolv.conf"
		} else if !isOurs {
			r.by = byNameserver + text + " in resolv.conf"
		}
		switch {
		case err == nil && isOurs && (isServerFailure(r.rcode) || !lacksDomain): // resolv.conf is not the cause
			step = fail(stepResolver, traceFix(in.Host), "the client queries %s, which responds %s", server, r.rcode)
			if !isServerFailure(r.rcode) {
				return r, step
			}
		case err == nil && isServerFailure(r.rcode): // resolvers go on to the next server
			step = fail(stepResolver, fix, "the client queries %s, which responds %s", server, r.rcode)
		case err == nil && isOurs:
			return r, fail(stepResolver, fix, "the search domains of the client (%s) do not expand to this name",
				some(conf.Search))
		case err == nil:
			return r, fail(stepResolver, fix, "the client queries %s, which responds %s", server, r.rcode)
		case !isOurs:
			step = fail(stepResolver, fix, "the client queries %s, which is not the cluster's DNS server, "+
				"and gets no response: %s", server, reason(err))
		default:
			step = fail(stepResolver, "see the lines dns and host of `nodectl status`",
				"the client gets no response from %s: %s", server, reason(err))
			if seen.fault != nil {
				step.Detail = fmt.Sprintf("no response from %s: %s", server, seen.fault.Detail)
				step.Fix = seen.fault.Fix
				step.Guess = seen.fault.Guess
			}
		}
	}
	return r, step
}

// exchange asks a server for each name in turn, until one has addresses. It returns that name too.
func exchange(ctx context.Context, server netip.Addr, names []string, limit time.Duration) (r resolved,
	_ string, _ error) {
	c := mdns.Client{Timeout: limit}
	for _, name := range names {
		r = resolved{}
		for _, typ := range []uint16{mdns.TypeA, mdns.TypeAAAA} {
			q := new(mdns.Msg).SetQuestion(name, typ).SetEdns0(mdns.DefaultMsgSize, false)
			answer, _, err := c.ExchangeContext(ctx, q, net.JoinHostPort(server.String(), "53"))
			if err != nil && len(r.addrs) > 0 {
				r.noIPv6 = reason(err)
				break
			} else if err != nil {
				return r, "", err
			}
			r.setRcode(mdns.RcodeToString[answer.Rcode])
			for _, rr := range answer.Answer {
				r.add(rr)
			}
			if answer.Rcode != mdns.RcodeSuccess {
				break
			}
		}
		if len(r.addrs) > 0 {
			return r, name, nil
		}
	}
	return r, "", nil
}

// whyNoName looks in the records for what the target may stand for.
func (in *inquiry) whyNoName(ctx context.Context, rcode string) []api.Check {
	namespace, trace := spec.DefaultNamespace, "`nodectl dns trace "+in.Host
	if e := in.client.endpoint; e != nil {
		namespace, trace = e.Namespace, trace+" --from "+nameOf(e)
	}
	step := fail(stepName, trace+"` shows each step", "%s has no address: %s", in.Host, rcode)
	meant := func(full string) bool { return full == in.Host || full == in.Host+"."+namespace }
	var names, elsewhere []string
	note := func(name, full string) {
		if names = append(names, name, full); name == in.Host {
			elsewhere = append(elsewhere, full)
		}
	}
	for s := range in.v.Services() {
		if !meant(s.FullName()) {
			note(s.Name, s.FullName())
		} else if s.External != "" {
			step.Detail += "; the service is an alias of " + s.External
			return []api.Check{step}
		} else {
			return append(in.checkBackends(ctx, s), step)
		}
	}
	for e := range in.v.Endpoints() {
		if meant(e.FullName()) {
			return append(in.whyUnused(e), step)
		}
		note(e.Name, e.FullName())
	}
	if len(elsewhere) > 0 {
		step.Detail = fmt.Sprintf("there is no %s in namespace %s", in.Host, namespace)
		step.Fix = "let the client use " + some(slices.Compact(elsewhere))
	} else if near := word.Nearest(in.Host, names); near != "" {
		step.Fix = "did you mean " + near + "?"
	}
	return []api.Check{step}
}

// whyUnused returns why a workload is not in DNS, if its record shows that.
func (in *inquiry) whyUnused(e *state.EndpointView) []api.Check {
	if peer := in.peer(in.v, e.Owner); e.Owner != in.Self && failed(peer) {
		return []api.Check{peer}
	}
	if why := e.Refused + e.Why; why != "" || !e.Ready {
		return []api.Check{fail("workload", "`nodectl endpoints` shows its state", "%s is not ready: %s", e.FullName(), why)}
	}
	return nil
}
