package forward

import (
	"cmp"
	"net/netip"
	"os"
	"slices"
	"strings"

	wire "github.com/miekg/dns"
)

// systemd-resolved listens on these and puts the first into resolv.conf; it
// may well forward to us. The servers behind it are in the other file.
const (
	resolvedConf   = "/run/systemd/resolve/resolv.conf"
	hostResolvConf = "/etc/resolv.conf"
)

// IsResolvedStub reports an address at which systemd-resolved listens for the
// host's own programs.
func IsResolvedStub(a netip.Addr) bool {
	return a == netip.AddrFrom4([4]byte{127, 0, 0, 53}) || a == netip.AddrFrom4([4]byte{127, 0, 0, 54})
}

// resolveTargets returns the addresses of all targets. Files are read each time: they
// are small and change with every network that the host joins.
func (f *Forward) resolveTargets() []target {
	var out []target
	for _, t := range f.to {
		if t.file == "" {
			out = append(out, t)
			continue
		}
		file := t.file
		if file == hostResolvConf {
			file = cmp.Or(f.env.ResolvConf, file)
		}
		addrs, err := f.nameservers(file)
		f.env.Note("file "+file, err, "put the file back; until then its last servers are asked")
		if slices.ContainsFunc(addrs, IsResolvedStub) {
			behind, _ := f.nameservers(resolvedConf)
			addrs = slices.Concat(addrs, behind)
		}
		for _, a := range addrs {
			if !IsResolvedStub(a) {
				out = append(out, target{addr: netip.AddrPortFrom(a, plainPort)})
			}
		}
	}
	return out
}

// nameservers reads a resolv.conf. While it cannot be read, its last servers
// count. Without any there is no error: report shows that.
func (f *Forward) nameservers(file string) ([]netip.Addr, error) {
	text, err := os.ReadFile(file)
	if err == nil {
		f.named[file] = Nameservers(string(text))
	} else if len(f.named[file]) == 0 {
		return nil, nil
	}
	return f.named[file], err
}

// HostNameservers returns the servers of the host's resolv.conf, then those behind systemd-resolved.
func HostNameservers() []netip.Addr {
	text, _ := os.ReadFile(hostResolvConf) // without the file there are none
	servers := Nameservers(string(text))
	if slices.ContainsFunc(servers, IsResolvedStub) {
		text, _ = os.ReadFile(resolvedConf)
		servers = append(servers, Nameservers(string(text))...)
	}
	return servers
}

// Nameservers returns the servers that the text of a resolv.conf(5) names.
func Nameservers(text string) (out []netip.Addr) {
	c, _ := wire.ClientConfigFromReader(strings.NewReader(text)) // fails only if the reader does
	for _, s := range c.Servers {
		if a, err := netip.ParseAddr(s); err == nil {
			out = append(out, a.Unmap())
		}
	}
	return out
}
