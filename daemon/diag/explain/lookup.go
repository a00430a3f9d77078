package explain

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	mdns "github.com/miekg/dns"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

const stepName, stepResolver = "name", "resolver"

// resolverLimit is how long the client's DNS server may take for one answer. Unless the question is seen to be
// dropped, the first server is asked again with slowResolverLimit: it may only be busy.
const resolverLimit, slowResolverLimit = 3 * time.Second, 15 * time.Second

// lookUp returns the addresses that the target has for the client; none: a step says why.
func (in *inquiry) lookUp(ctx context.Context) ([]netip.Addr, error) {
	if a, err := netip.ParseAddr(in.Host); err == nil {
		return []netip.Addr{a.Unmap()}, nil
	}
	var from netip.Addr
	if e := in.client.endpoint; e != nil {
		from = e.Addrs[0]
	} else if addrs := in.called(); len(addrs) > 0 { // a host need not use the cluster's DNS
		in.add(ok(stepName, "%s is %s in the cluster's records", in.Host, some(addrs)))
		return addrs, nil
	}
	want, err := in.resolve(ctx, in.Host, from)
	if err != nil {
		return nil, err
	}
	got, resolver := want, api.Check{}
	if in.client.endpoint != nil && in.place.closed == "" {
		got, resolver = in.askResolver(ctx, len(want.addrs) > 0)
	}
	switch {
	case len(got.addrs) > 0:
		in.add(ok(stepName, "%s is %s", got.name, some(got.addrs)))
		return got.addrs, nil
	case len(want.addrs) > 0:
		in.add(ok(stepName, "%s is %s", want.name, some(want.addrs)), resolver)
		return want.addrs, nil
	}
	if n := nodeCalled(in.v, in.Host); n != nil {
		in.add(warn(stepName, "let the client use the address", "DNS has no %s; that node is %s", in.Host, n.Advertise))
		return []netip.Addr{n.Advertise}, nil
	}
	in.add(in.whyNoName(ctx, want.rcode)...)
	return nil, nil
}

// called returns the addresses of the service, workload or node with the target's name.
func (in *inquiry) called() (addrs []netip.Addr) {
	service, a, err := find(in.v, in.Host)
	if n := nodeCalled(in.v, in.Host); err != nil && n != nil {
		return []netip.Addr{n.Advertise}
	}
	if service == "" {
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
	ours := in.Resolver(in.client.endpoint.Namespace)
	conf := in.place.resolvConf()
	if conf == nil {
		conf = &mdns.ClientConfig{Servers: ours.Nameservers, Search: ours.Search, Ndots: 5}
	}
	fix := fmt.Sprintf("give the client the nameserver %s and the search domains %s", some(ours.Nameservers),
		some(ours.Search))
	step := fail(stepResolver, fix, "the client's resolv.conf names no DNS server")
	for i, text := range conf.Servers[:min(len(conf.Servers), 3)] { // as many as resolvers use
		server, err := netip.ParseAddr(text)
		if err != nil {
			continue
		}
		ask := func(limit time.Duration) error {
			return in.place.do(func() (err error) {
				r, err = exchange(ctx, server, conf.NameList(in.Host), limit)
				return err
			})
		}
		var seen traced
		if err = ask(resolverLimit); err != nil && slices.Contains(ours.Nameservers, text) && exists && !in.broken() {
			seen = in.trace(ctx, "udp", netip.AddrPortFrom(server, 53), nil)
		}
		if i == 0 && exists && isSilence(err) && !seen.dropped && !in.broken() {
			err = ask(slowResolverLimit)
		}
		switch {
		case err == nil && slices.Contains(ours.Nameservers, text):
			return r, fail(stepResolver, fix, "the search domains of the client (%s) do not lead to this name",
				some(conf.Search))
		case err == nil:
			return r, fail(stepResolver, fix, "the client asks %s, which answers %s", server, r.rcode)
		case !slices.Contains(ours.Nameservers, text):
			step = fail(stepResolver, fix, "the client asks %s, which is not the cluster's DNS server, and gets no "+
				"answer: %s", server, reason(err))
		default:
			step = fail(stepResolver, "see the lines dns and host of `nodectl status`",
				"the client gets no answer from %s: %s", server, reason(err))
			if seen.fault != nil {
				step.Detail, step.Fix = fmt.Sprintf("no answer from %s: %s", server, seen.fault.Detail), seen.fault.Fix
			}
		}
	}
	return r, step
}

// exchange asks a server for each name in turn, until one has addresses.
func exchange(ctx context.Context, server netip.Addr, names []string, limit time.Duration) (r resolved, _ error) {
	c := mdns.Client{Timeout: limit}
	for _, name := range names {
		for _, typ := range []uint16{mdns.TypeA, mdns.TypeAAAA} {
			q := new(mdns.Msg).SetQuestion(name, typ).SetEdns0(mdns.DefaultMsgSize, false)
			answer, _, err := c.ExchangeContext(ctx, q, net.JoinHostPort(server.String(), "53"))
			if err != nil {
				return r, err
			}
			r = resolved{rcode: mdns.RcodeToString[answer.Rcode]}
			for _, rr := range answer.Answer {
				r.add(rr)
			}
			if len(r.addrs) > 0 {
				return r, nil
			}
			if answer.Rcode != mdns.RcodeSuccess {
				break
			}
		}
	}
	return r, nil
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
