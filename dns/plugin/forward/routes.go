package forward

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
)

// routes are the upstreams of the clients that do not take plugin.RouteDefault. Lists share their upstreams. Immutable.
type routes struct {
	docker []*upstream // empty: Docker's configuration has no other server
	direct []*upstream // empty: no file names the stub of systemd-resolved

	// These include this server's own addresses.
	listed []target // of the default route
	behind []target // of the direct route; empty without the stub
}

// Route implements plugin.Router.
func (f *Forward) Route(client, local netip.Addr) plugin.Route {
	r, docker := f.routes.Load(), f.env.Docker
	if client == local { // a process of the host
		switch own := func(t target) bool { return f.isOwn(t.addr) }; {
		case slices.ContainsFunc(r.behind, own): // it may be systemd-resolved, and the stub would loop
			return plugin.RouteDirect
		case slices.ContainsFunc(r.listed, own): // the host must not get the servers of its containers
			return plugin.RouteDefault
		}
	}
	switch {
	case docker == nil, slices.ContainsFunc(r.docker, func(u *upstream) bool { return u.queriesFrom(client) }):
		return plugin.RouteDefault
	case docker.OnBridge(client), len(r.docker) > 0 && docker.OnNode(client):
		return plugin.RouteDocker
	}
	return plugin.RouteDefault
}

// Diverts implements plugin.Router.
func (f *Forward) Diverts(client, local netip.Addr) bool {
	r := f.routes.Load()
	if len(r.docker) == 0 && (len(r.direct) == 0 || client != local) {
		return false
	}
	return f.Route(client, local) != plugin.RouteDefault
}

// ReadsHost reports whether the directive forwards to the host's resolv.conf. Only then do routes differ.
func (f *Forward) ReadsHost() bool {
	return slices.ContainsFunc(f.to, func(t target) bool { return t.file == hostResolvConf })
}

// queriesFrom reports whether an upstream's own queries come from an address.
func (u *upstream) queriesFrom(a netip.Addr) bool {
	echo := u.echo.Load()
	return a == u.addr.Addr() || echo != nil && a == *echo
}

// orderFor returns the upstreams for a query, in the order to try.
func (f *Forward) orderFor(q *plugin.Query) []*upstream {
	r, all := f.routes.Load(), *f.upstreams.Load()
	switch {
	case q.OnSite:
		return f.order(f.onSite())
	case len(r.direct) > 0 && (q.Route == plugin.RouteDirect || q.Guest != ""): // the stub has the host's private names
		all = r.direct
	case q.Route == plugin.RouteDocker && len(r.docker) > 0: // also while they are down: the operator chose no others
		return f.order(r.docker) // Route keeps their own queries away, so they cannot loop
	}
	if slices.ContainsFunc(all, (*upstream).loops) {
		all = slices.DeleteFunc(slices.Clone(all), (*upstream).loops)
	}
	return f.order(all)
}

// all returns the upstreams of all routes, each once.
func (f *Forward) all() []*upstream { return union(f.inUse(), f.routes.Load().direct) }

// inUse leaves out the servers behind the stub. Most hosts never need them, and they may accept only DNS over TLS.
func (f *Forward) inUse() []*upstream { return union(*f.upstreams.Load(), f.routes.Load().docker) }

func union(a, b []*upstream) []*upstream {
	list := slices.Clone(a)
	for _, u := range b {
		if !slices.Contains(list, u) {
			list = append(list, u)
		}
	}
	return list
}

// reportDocker shows in the status which of Docker's servers are down.
func (f *Forward) reportDocker() {
	var down []string
	for _, u := range f.routes.Load().docker {
		if u.down.Load() {
			down = append(down, u.String())
		}
	}
	var err error
	if len(down) > 0 {
		err = plugin.AsNotice(fmt.Errorf("no response from %s, a name server of Docker's containers: start it, or "+
			"remove it from `dns` in /etc/docker/daemon.json", strings.Join(down, ", ")))
	}
	f.env.Note(f.problemKey()+" for Docker", err, "")
}

// isMulticast reports whether systemd-resolved looks for a name by LLMNR or multicast DNS. It sends such a name to a
// DNS server only if a link has its domain.
func isMulticast(name string, qtype uint16) bool {
	if isSingleLabel(name) {
		return qtype == wire.TypeA || qtype == wire.TypeAAAA
	}
	return plugin.InZone("local.", name)
}

func isSingleLabel(name string) bool {
	return name != "." && strings.IndexByte(name, '.') == len(name)-1
}

// besideStub resolves a multicast name. A router or a domain controller behind the stub may have it too, so the
// private servers there are also queried.
func (f *Forward) besideStub(ctx context.Context, q *plugin.Query, list []*upstream) *wire.Msg {
	private := slices.DeleteFunc(slices.Clone(f.routes.Load().direct), func(u *upstream) bool {
		return !u.private() || u.loops()
	})
	turns := [][]*upstream{list, f.order(private)}
	if isSingleLabel(q.Name) { // no routing domain can apply, and LLMNR is slow
		slices.Reverse(turns)
	}
	for _, turn := range turns {
		r := f.raceFor(ctx, longestWait, q, turn)
		if r != nil && r.Rcode == wire.RcodeSuccess && !hasHostLoopback(q, r) {
			return cleaned(r)
		}
	}
	return plugin.NoLocalName(q.Name) // the stub has no reliable code for an unknown name
}

// raceFor is race with a time limit. Nil: there is no response.
func (f *Forward) raceFor(ctx context.Context, limit time.Duration, q *plugin.Query, list []*upstream) *wire.Msg {
	if len(list) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	r, _ := f.race(ctx, q, list, nil) // it has counted and traced the errors
	return r
}
