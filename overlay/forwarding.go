package overlay

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"nodenet/internal/base/hostaddr"
	"nodenet/internal/base/netns"
	"nodenet/internal/base/rtnl"
)

// Forwarding is one switch for the whole host, and other programs depend on it. Docker turns it on once, at its
// start, and protects its containers only if it was off until then. So it matters who has turned it on, and who
// else needs it.

const (
	forwarding4 = "net/ipv4/ip_forward"
	forwarding6 = "net/ipv6/conf/all/forwarding"
)

// Forwarding says why the host forwards packets of one IP version.
type Forwarding struct {
	TurnedOn   bool // by nodenet, in this boot
	Configured bool // the host's own settings ask for it
}

// ForwardingOf reads the record in a state directory, and the host's settings.
func ForwardingOf(stateDir string) (v4, v6 Forwarding, _ error) {
	changes, err := sysctlsIn(stateDir).current()
	of := func(path string) Forwarding {
		return Forwarding{TurnedOn: changes[path].Set == "1", Configured: configured(path) == "1"}
	}
	return of(forwarding4), of(forwarding6), err
}

// configured returns the value that the host gives a sysctl when it boots; empty: none. The files
// are for the host's own network namespace, not for that of a lab.
func configured(path string) string {
	own, err1 := os.Stat(netns.Current)
	host, err2 := os.Stat("/proc/1/ns/net")
	if err1 == nil && err2 == nil && !os.SameFile(own, host) {
		return ""
	}
	return configuredBelow("/", path)
}

var sysctlLine = regexp.MustCompile(`(?m)^[ \t]*-?([\w./-]+)[ \t]*=[ \t]*(\S*)`)

// configuredBelow reads the files in the order of sysctl.d(5): sorted by name, and of two with one name
// that of the first directory. The last value counts.
func configuredBelow(root, path string) (value string) {
	byName := map[string]string{}
	for _, dir := range []string{"lib", "usr/lib", "usr/local/lib", "run", "etc"} {
		files, _ := filepath.Glob(filepath.Join(root, dir, "sysctl.d/*.conf"))
		for _, f := range files {
			byName[filepath.Base(f)] = f
		}
	}
	var files []string
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		files = append(files, byName[name])
	}
	for _, f := range append(files, filepath.Join(root, "etc/sysctl.conf")) {
		b, _ := os.ReadFile(f) // what cannot be read is not applied
		for _, m := range sysctlLine.FindAllSubmatch(b, -1) {
			key := strings.ReplaceAll(string(m[1]), ".", "/")
			if key == path || path == forwarding4 && key == "net/ipv4/conf/all/forwarding" {
				value = string(m[2])
			}
		}
	}
	return value
}

// cardTypes lead to the host's own networks, not to guests or a VPN.
var cardTypes = []string{"device", "bond", "team", "vlan", "macvlan", "ipvlan", "ipoib", "dummy", "vrf"}

// userOf names something of the host that needs a sysctl to stay as nodenet has set it; empty: nothing does.
// Forwarding is needed by a bridge or a tunnel that has an address and not the default route, such as
// those of Docker, Podman, libvirt and WireGuard, unless it was there while forwarding was off.
func (c *cleaner) userOf(path string, changes map[string]sysctlChange, links []netlink.Link) (string, error) {
	family := netlink.FAMILY_V4
	switch {
	case path == forwarding6, strings.HasSuffix(path, "/accept_ra"): // a host that forwards needs the value 2
		path, family = forwarding6, netlink.FAMILY_V6
	case path != forwarding4:
		return "", nil
	}
	var value string
	if err := c.k.thread.Do(func() error { value = configured(path); return nil }); err != nil {
		return "", err
	}
	if value == "1" {
		return "the host's own settings", nil
	}
	addrs, err := hostaddr.Read(c.k.h, nil, family)
	if err != nil {
		return "", fmt.Errorf("list addresses: %w", err)
	}
	routes, err := rtnl.Dump(func() ([]netlink.Route, error) { return c.k.h.RouteList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return "", fmt.Errorf("list routes: %w", err)
	}
	for _, l := range links {
		index := l.Attrs().Index
		addressed := slices.ContainsFunc(addrs, func(a hostaddr.Addr) bool {
			// A veth with a subnet is the card of a host that is a container itself.
			return a.Link == index && a.IP().IsGlobalUnicast() && (l.Type() != "veth" || a.Prefix.IsSingleIP())
		})
		uplink := slices.ContainsFunc(routes, func(r netlink.Route) bool {
			return r.LinkIndex == index && (r.Dst == nil || r.Dst.IP.IsUnspecified())
		})
		if addressed && !uplink && !isOurs(l) && !slices.Contains(cardTypes, l.Type()) &&
			!slices.Contains(changes[path].Without, l.Attrs().Name) {
			return l.Attrs().Name, nil
		}
	}
	return "", nil
}
