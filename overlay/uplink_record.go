package overlay

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/rtnl"
	"nodenet/internal/base/uptime"
	"nodenet/overlay/host"
	"nodenet/spec"
)

// card is a card that became an uplink, and what it gets back if its bridge has lost it.
type card struct {
	Bridge string         `json:"bridge"`
	Up     bool           `json:"up"`
	Addrs  []netip.Prefix `json:"addresses,omitempty"`
	Routes []hostRoute    `json:"routes,omitempty"`
	// Leases are those of Addrs that came by DHCP, with their ends.
	Leases map[netip.Prefix]time.Time `json:"leases,omitempty"`
	// ClientID is the identifier under which the DHCP server has the IPv4 lease; empty: none, or not known.
	ClientID []byte `json:"clientID,omitempty"`
	Boot     string `json:"boot"`
	// Until is when the card is given back; zero: somebody has confirmed, or need not.
	Until    time.Time `json:"until,omitzero"`
	Returned bool      `json:"returned,omitempty"` // nobody has confirmed
	// UntilUptime is Until as the host's uptime, which no step of the clock moves. Zero: an earlier release wrote it.
	UntilUptime time.Duration `json:"untilUptime,omitempty"`
	// Autoconf says that the host has used router advertisements on it, and Token has the identifier of that address.
	// Both outlast a boot: after a power cut, the router may come up later than the host.
	Autoconf bool       `json:"autoconf,omitempty"`
	Token    netip.Addr `json:"token,omitzero"`
}

// waits reports whether there is time left to confirm.
func (c *card) waits() bool {
	if c.UntilUptime == 0 {
		return time.Now().Before(c.Until)
	}
	return host.IsThisBoot(c.Boot) && uptime.Host() < c.UntilUptime
}

// noteAutoconf records what the host has from router advertisements.
func (c *card) noteAutoconf(conf linkConfig) {
	c.Autoconf = c.Autoconf || conf.learned()
	c.Token = cmp.Or(conf.token(), c.Token)
}

// hostRoute is a route that somebody else made.
type hostRoute struct {
	Prefix   netip.Prefix `json:"prefix"`
	Via      netip.Addr   `json:"via,omitzero"`
	OnLink   bool         `json:"onLink,omitempty"`
	Src      netip.Addr   `json:"source,omitzero"`
	Metric   uint32       `json:"metric,omitempty"`
	Table    int          `json:"table,omitempty"`
	MTU      int          `json:"mtu,omitempty"`
	Protocol int          `json:"protocol"`
}

func (c *card) pending() bool { return !c.Until.IsZero() && !c.Returned }

// hostRouteOf returns what the record keeps of a route of a link.
func hostRouteOf(n netlink.Route, l netlink.Link) hostRoute {
	n, _ = hopBy(n, l)
	r, _ := routeOf(n, nil)
	return hostRoute{r.Prefix, r.Via, r.OnLink, r.Src, r.Metric, r.Table, r.MTU, int(n.Protocol)}
}

// keep adds the configuration of a link to what the card gets back, except for what advertisements bring again.
func (c *card) keep(conf linkConfig, l netlink.Link) {
	for _, a := range conf.addrs {
		if p := prefixOf(a); !autoconfigured(a) && !slices.Contains(c.Addrs, p) {
			c.Addrs = append(c.Addrs, p)
		}
	}
	for _, n := range conf.routes {
		if r := hostRouteOf(n, l); !advertised(n) && n.Protocol != unix.RTPROT_KERNEL && !slices.Contains(c.Routes, r) {
			c.Routes = append(c.Routes, r)
		}
	}
}

// take is keep for the card's own configuration, and returns it for the bridge. Leased addresses do not end there:
// see uplink_lease.go.
func (c *card) take(conf linkConfig, l netlink.Link) linkConfig {
	c.keep(conf, l)
	never := map[netip.Prefix]time.Time{}
	for _, a := range conf.addrs {
		if !leased(a) {
			continue
		}
		if c.Leases == nil {
			c.Leases = map[netip.Prefix]time.Time{}
		}
		c.Leases[prefixOf(a)] = time.Now().Add(time.Duration(a.ValidLft) * time.Second).Truncate(time.Second)
		never[prefixOf(a)] = time.Time{}
		if id := networkdClientID(networkdLeases, l.Attrs().Index); id != nil {
			c.ClientID = id
		}
	}
	return conf.withLeases(never)
}

// recorded returns what the record has beyond a configuration of the link l.
func (k *netlinkKernel) recorded(c *card, beyond linkConfig, l netlink.Link) (out linkConfig) {
	var have card
	have.keep(beyond, l)
	for _, p := range c.Addrs {
		if !slices.Contains(have.Addrs, p) {
			out.addrs = append(out.addrs, netlink.Addr{IPNet: rtnl.IPNet(p), Flags: unix.IFA_F_PERMANENT})
		}
	}
	for _, r := range c.Routes {
		// Lookups of lo cannot fail, and moveConfig names the link.
		n, err := k.route(Route{Prefix: r.Prefix, Via: r.Via, Dev: "lo", OnLink: r.OnLink, Src: r.Src, Metric: r.Metric,
			MTU: r.MTU, Table: r.Table})
		if err == nil && !slices.Contains(have.Routes, r) {
			n.Protocol = netlink.RouteProtocol(r.Protocol)
			out.routes = append(out.routes, *n)
		}
	}
	return out
}

// shareOf returns the part of a bridge's configuration that belongs to one of its cards: the card's own addresses
// and routes, and later ones in its subnets. The first card with addresses gets the rest.
func shareOf(dev string, all map[string]*card, conf linkConfig, br netlink.Link) (out linkConfig) {
	devs := slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(d string) bool {
		return all[d].Bridge != all[dev].Bridge || all[d].Returned
	})
	owns := func(brought func(*card) bool, near netip.Addr) bool {
		for _, is := range []func(*card) bool{
			brought,
			func(c *card) bool { return spec.Within(near, c.Addrs) },
			func(c *card) bool { return len(c.Addrs) > 0 },
		} {
			if i := slices.IndexFunc(devs, func(d string) bool { return is(all[d]) }); i >= 0 {
				return devs[i] == dev
			}
		}
		return devs[0] == dev
	}
	for _, a := range conf.addrs {
		if p := prefixOf(a); owns(func(c *card) bool { return slices.Contains(c.Addrs, p) }, p.Addr()) {
			out.addrs = append(out.addrs, a)
		}
	}
	for _, n := range conf.routes {
		r := hostRouteOf(n, br)
		if owns(func(c *card) bool { return slices.Contains(c.Routes, r) }, cmp.Or(r.Via, r.Src, r.Prefix.Addr())) {
			out.routes = append(out.routes, n)
		}
	}
	return out
}

// follow makes the record of a confirmed card say what its bridge has now, for the case that somebody deletes the
// bridge. It reports whether the bridge is down, which has cost it its routes.
func (k *netlinkKernel) follow(dev string, all map[string]*card) (down bool, _ error) {
	c := all[dev]
	br, err := k.h.LinkByName(c.Bridge)
	if err != nil {
		return false, unlessGone(err)
	}
	conf, err := k.configOf(br)
	if err != nil {
		return false, err
	}
	// Read last: the lists of a bridge that is being deleted are incomplete.
	l, err := k.h.LinkByName(dev)
	if err == nil {
		br, err = k.h.LinkByIndex(br.Attrs().Index)
	}
	if err != nil || l.Attrs().MasterIndex != br.Attrs().Index {
		return false, unlessGone(err)
	}
	if br.Attrs().RawFlags&unix.IFF_UP == 0 {
		return true, nil
	}
	c.noteAutoconf(conf)
	if conf = shareOf(dev, all, conf, br); c.pending() || len(conf.addrs) == 0 {
		return false, nil // the record is the way back from a mistake
	}
	c.Up = c.Up || len(c.Addrs) == 0
	c.Addrs, c.Routes = nil, nil
	c.keep(conf, br)
	maps.DeleteFunc(c.Leases, func(p netip.Prefix, _ time.Time) bool { // gone, or a DHCP client on the bridge has it
		return !slices.ContainsFunc(conf.addrs, func(a netlink.Addr) bool { return prefixOf(a) == p && !leased(a) })
	})
	return false, nil
}

// cards is uplinks.json in the state directory. Daemon and guard change it.
type cards struct{ dir string }

func (s cards) record() former[*card] { return former[*card]{s.dir, "uplinks.json", "uplinks"} }

// moved returns the cards whose addresses are elsewhere, or on their way back. Only uplinks and the guard may
// change these: in between they look unused. Without a readable record it could be any uplink.
func (s cards) moved(p *Plan) map[string]bool {
	moved := map[string]bool{}
	all, err := s.record().load()
	for _, u := range p.Uplinks {
		moved[u.Dev] = err != nil || all[u.Dev] != nil
	}
	return moved
}

// edit hands the cards by name to a function, and saves what it changes. The function calls save
// before it changes the kernel.
func (s cards) edit(do func(all map[string]*card, save func() error) error) error {
	if s.dir == "" {
		return do(map[string]*card{}, func() error { return nil })
	}
	lock, err := os.Open(s.dir)
	if err != nil {
		return fmt.Errorf("lock uplinks: %w", err)
	}
	defer lock.Close()
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX); err != nil {
		return fmt.Errorf("lock uplinks: %w", err)
	}
	record := s.record()
	all, err := record.load()
	if err != nil {
		return err
	}
	save := func() error { return record.save(all) }
	return errors.Join(do(all, save), save())
}
