package forward

import (
	"cmp"
	"errors"
	"io/fs"
	"net/netip"
	"slices"

	"nodenet/dns/plugin"
)

const (
	hostResolvConf = "/etc/resolv.conf"
	// resolvedConf has the default servers of systemd-resolved. Only its stub applies routing domains and DNS over TLS.
	resolvedConf = "/run/systemd/resolve/resolv.conf"
)

// hostFiles are resolvedConf and the port of the servers in files, which tests replace.
type hostFiles struct {
	resolved string
	port     uint16
}

// IsResolvedStub reports an address at which systemd-resolved listens for the
// host's own programs.
func IsResolvedStub(a netip.Addr) bool {
	return a == netip.AddrFrom4([4]byte{127, 0, 0, 53}) || a == netip.AddrFrom4([4]byte{127, 0, 0, 54})
}

// resolveTargets returns the addresses of targets on a route. Files are read each time: they
// are small and change with every network that the host joins.
func (f *Forward) resolveTargets(to []target, route plugin.Route) []target {
	var out []target
	for _, t := range to {
		switch {
		case t.host != "":
			out = append(out, f.addressesOf(t)...)
		case t.file == "":
			out = append(out, t)
		case t.file == hostResolvConf && route == plugin.RouteDocker:
			out = append(out, f.readDocker()...)
		default:
			out = append(out, f.serversIn(t.file, route)...)
		}
	}
	return out
}

// serversIn returns the servers of a resolv.conf on a route.
func (f *Forward) serversIn(file string, route plugin.Route) (out []target) {
	direct := route == plugin.RouteDirect || !f.ReadsHost() // without routes, the stub may loop
	if file == hostResolvConf {
		file = cmp.Or(f.env.ResolvConf, file)
	}
	addrs, err := f.nameservers(file)
	f.env.Note("file "+file, err, "correct the file or put it back; until then its last servers are queried")
	if direct && slices.ContainsFunc(addrs, IsResolvedStub) {
		behind, _ := f.nameservers(f.host.resolved)
		addrs = slices.DeleteFunc(slices.Concat(addrs, behind), IsResolvedStub)
	}
	for _, a := range addrs {
		out = append(out, target{addr: netip.AddrPortFrom(a, f.host.port), stub: IsResolvedStub(a)})
	}
	return out
}

// readDocker returns the servers that Docker's containers would query without this one.
func (f *Forward) readDocker() (out []target) {
	if f.env.Docker == nil || !f.ReadsHost() {
		return nil
	}
	for _, addr := range f.env.Docker.Servers() {
		if !f.isOwn(addr) {
			out = append(out, target{addr: addr})
		}
	}
	return out
}

// Check implements plugin.Checker.
func (f *Forward) Check(e plugin.Env) {
	f.env = e
	f.attachHosts()
	e.Note("forward: tls", f.dial.load(), "")
	if slices.ContainsFunc(f.to, func(t target) bool { return plugin.IsPipe(t.file) }) {
		return
	}
	// The host's own file may get its servers later, when the network is up.
	if len(f.resolveTargets(f.to, plugin.RouteDefault))+len(f.hosts) == 0 && f.targets() != hostResolvConf {
		e.Note("forward", errors.New("no upstream in "+f.targets()+": the file is missing or names no server"), "")
	}
}

// nameservers reads a resolv.conf. While it cannot be read, its last servers
// count. A file that was never there is no error: report shows that there is no server.
func (f *Forward) nameservers(file string) ([]netip.Addr, error) {
	c, err := plugin.ReadResolvConf(file)
	switch {
	case err == nil:
		f.named[file] = c.Servers
		err = plugin.AsNotice(c.Skipped.Skipped())
	case len(f.named[file]) == 0 && errors.Is(err, fs.ErrNotExist):
		return nil, nil
	}
	return f.named[file], err
}

// HostNameservers returns the servers of the host's resolv.conf, then those behind systemd-resolved.
func HostNameservers() []netip.Addr {
	host, _ := plugin.ReadResolvConf(hostResolvConf) // without the file there are none
	if !slices.ContainsFunc(host.Servers, IsResolvedStub) {
		return host.Servers
	}
	behind, _ := plugin.ReadResolvConf(resolvedConf)
	return append(host.Servers, behind.Servers...)
}
