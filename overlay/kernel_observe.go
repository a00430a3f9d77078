package overlay

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/hostaddr"
	"nodenet/internal/base/rtnl"
	"nodenet/internal/state"
	"nodenet/overlay/host"
	"nodenet/overlay/link"
)

// Observe reads everything in one go. Its cost grows with the links, routes
// and entries of the host, not with the endpoints of the cluster.
func (k *netlinkKernel) Observe(p *Plan) (Observed, error) {
	var obs Observed
	err := k.thread.Do(func() (err error) {
		obs, err = k.observe(p)
		return err
	})
	return obs, err
}

func (k *netlinkKernel) observe(p *Plan) (Observed, error) {
	obs := Observed{Links: map[string]link.Link{}, Sysctls: map[string]string{}}
	k.indexes.Clear()
	k.echoes.reset()
	links, err := rtnl.Dump(k.h.LinkList)
	if err != nil {
		return obs, fmt.Errorf("list links: %w", err)
	}
	ports, err := bridgePorts()
	if err != nil {
		return obs, fmt.Errorf("list bridge ports: %w", err)
	}
	named := plannedNames(p)
	f := newOverlapFinder(p.Ranges, links)
	for _, l := range links {
		a := l.Attrs()
		if a.Name == "lo" {
			obs.LoDown = a.Flags&net.FlagUp == 0
		}
		if !link.IsOurs(l) && !named[a.Name] {
			continue
		}
		o := link.Of(l)
		o.Parent, o.Master = f.name[a.ParentIndex], f.name[a.MasterIndex]
		o.Hairpin, o.Isolated = ports[a.Index].hairpin, ports[a.Index].isolated
		if s, ok := o.Kind.(link.Stacked); ok {
			o.Kind = s.On(l, f.name)
		}
		obs.Links[a.Name] = o
		k.indexes.Store(a.Name, a.Index)
	}
	if err := k.observeAddrs(p, &obs, f); err != nil {
		return obs, fmt.Errorf("list addresses: %w", err)
	}
	if obs.Routing, err = host.ReadRouting(); err != nil {
		return obs, err
	}
	if err := k.observeRoutes(p, &obs, f); err != nil {
		return obs, fmt.Errorf("list routes: %w", err)
	}
	if obs.Rules, err = k.rules(); err != nil {
		return obs, fmt.Errorf("list routing rules: %w", err)
	}
	if obs.VLANs, err = k.vlansOf(links); err != nil {
		return obs, err
	}
	if obs.Guests, err = k.guests(links); err != nil {
		return obs, fmt.Errorf("list guests: %w", err)
	}
	markOneWay(obs.Guests, func(name string) bool {
		return slices.ContainsFunc(links, func(l netlink.Link) bool {
			return l.Attrs().Name == name && ports[l.Attrs().Index].hairpin
		})
	})
	obs.Unguarded = unguarded(links)
	obs.Overlaps = f.sorted()
	k.watched.Store(&watched{bridges: bridgeNames(p), ranges: p.Ranges, hops: hopsOf(p), rules: obs.Routing.Rules,
		vlans: slices.ContainsFunc(p.Networks, func(n Network) bool { return len(n.VLANs) > 0 })})
	if err := k.observeNeighbors(&obs); err != nil {
		return obs, fmt.Errorf("list neighbours: %w", err)
	}
	for _, s := range p.Sysctls {
		b, err := os.ReadFile(sysctlFile(s.Path))
		if errors.Is(err, os.ErrNotExist) {
			continue
		}
		if err != nil {
			return obs, fmt.Errorf("read sysctl: %w", err)
		}
		obs.Sysctls[s.Path] = strings.TrimSpace(string(b))
		if s.Before != "" {
			obs.Sysctls[s.Before] = readSysctl(s.Before)
		}
	}
	observeForwarding(p, &obs)
	return obs, nil
}

// bridgeNames are those of all networks, also of networks that have no bridge
// here because their name is taken: the overlay must see when that ends.
func bridgeNames(p *Plan) map[string]bool {
	named := map[string]bool{}
	for _, n := range p.Networks {
		named[n.Bridge] = true
	}
	return named
}

func plannedNames(p *Plan) map[string]bool {
	named := bridgeNames(p)
	for _, l := range p.Links {
		named[l.Name] = true
	}
	for _, o := range p.Ports {
		named[o.Dev] = true
	}
	for dev := range p.former {
		named[dev] = true
	}
	return named
}

type portState struct {
	state             uint8
	hairpin, isolated bool
	up                bool // see portNow
}

// Port states of linux/if_bridge.h.
const brStateForwarding = 3

// bridgePorts returns the bridge port attributes of all ports by link index,
// with one dump in the network namespace of the calling thread.
func bridgePorts() (map[int]portState, error) {
	msgs, err := rtnl.Dump(func() ([][]byte, error) {
		req := nl.NewNetlinkRequest(unix.RTM_GETLINK, unix.NLM_F_DUMP)
		req.AddData(nl.NewIfInfomsg(unix.AF_BRIDGE))
		return req.Execute(unix.NETLINK_ROUTE, unix.RTM_NEWLINK)
	})
	if err != nil {
		return nil, err
	}
	ports := map[int]portState{}
	for _, m := range msgs {
		for typ, info := range rtnl.Attributes(m[unix.SizeofIfInfomsg:]) {
			if typ == unix.IFLA_PROTINFO {
				ports[int(nl.DeserializeIfInfomsg(m).Index)] = portStateOf(info)
			}
		}
	}
	return ports, nil
}

func portStateOf(attrs []byte) (p portState) {
	for typ, v := range rtnl.Attributes(attrs) {
		switch typ {
		case nl.IFLA_BRPORT_STATE:
			p.state = v[0]
		case nl.IFLA_BRPORT_MODE:
			p.hairpin = v[0] != 0
		case nl.IFLA_BRPORT_ISOLATED:
			p.isolated = v[0] != 0
		}
	}
	return p
}

func (k *netlinkKernel) observeAddrs(p *Plan, obs *Observed, f *overlapFinder) error {
	addrs, err := hostaddr.Read(k.h, nil, netlink.FAMILY_ALL)
	if err != nil {
		return err
	}
	for _, a := range addrs {
		prefix := a.Prefix
		f.addr(a)
		name := f.name[a.Link]
		if name == "lo" || prefix.Addr().IsLinkLocalUnicast() && prefix.Addr() != state.Router6 {
			continue
		}
		l, ok := obs.Links[name]
		if ok {
			l.Addrs = append(l.Addrs, prefix)
			obs.Links[name] = l
		}
		if !l.Ours && !isPlanned(p, l) {
			obs.HostAddrs = append(obs.HostAddrs, HostAddr{name, prefix})
		}
	}
	return nil
}

func (k *netlinkKernel) observeRoutes(p *Plan, obs *Observed, f *overlapFinder) error {
	planned := map[routeKey]bool{}
	for _, r := range p.Routes {
		planned[r.key()] = true
	}
	for _, family := range rtnl.Families {
		routes, err := allRoutes(k.h, family)
		if err != nil {
			return err
		}
		f.routes(routes, obs.Routing.Ahead(family == unix.AF_INET6))
		for _, n := range routes {
			r, ok := routeOf(n, f.name)
			switch {
			case !ok:
			case n.Protocol == link.RouteProtocol:
				obs.Routes = append(obs.Routes, r)
			case planned[r.key()]:
				obs.Foreign = append(obs.Foreign, r)
			}
		}
	}
	return nil
}

// isPlanned reports whether a link without our alias is nodenet's nevertheless;
// see differ.adopt.
func isPlanned(p *Plan, l link.Link) bool {
	want, ok := p.link(l.Name)
	return ok && want.MAC == l.MAC
}

func routeOf(n netlink.Route, byIndex map[int]string) (Route, bool) {
	r := Route{Metric: uint32(n.Priority), MTU: n.MTU}
	if n.Table != unix.RT_TABLE_MAIN {
		r.Table = n.Table
	}
	if n.Dst == nil {
		return r, false
	}
	var ok bool
	if r.Prefix, ok = rtnl.PrefixOf(n.Dst); !ok {
		return r, false
	}
	switch n.Type {
	case unix.RTN_UNICAST:
		r.Dev = byIndex[n.LinkIndex]
	case unix.RTN_UNREACHABLE:
		r.Type = Unreachable // IPv6 shows "dev lo" here
		return r, true
	case unix.RTN_LOCAL:
		r.Type, r.Dev = ToHost, byIndex[n.LinkIndex]
	default:
		r.Type = fmt.Sprintf("type %d", n.Type)
	}
	r.Via, r.Src = rtnl.AddrOf(n.Gw), rtnl.AddrOf(n.Src)
	if v, ok := n.Via.(*netlink.Via); ok && v != nil {
		r.Via = rtnl.AddrOf(v.Addr)
	}
	r.OnLink = n.Flags&unix.RTNH_F_ONLINK != 0
	return r, true
}

func (k *netlinkKernel) observeNeighbors(obs *Observed) error {
	if err := k.observeBridgeProxies(obs); err != nil {
		return err
	}
	dumps := map[int]map[int][]netlink.Neigh{} // by family and link: the kernel sends those of all links anyway
	for _, name := range slices.Sorted(maps.Keys(obs.Links)) {
		l := obs.Links[name]
		if !l.Ours || !l.Mapped() {
			continue
		}
		if l.Kind == (link.IPvlan{Mode: link.IPvlanL3}) {
			if err := k.observeProxies(obs, l); err != nil {
				return err
			}
		}
		for _, family := range []int{unix.AF_INET, unix.AF_INET6, unix.AF_BRIDGE} {
			if dumps[family] == nil {
				all, err := rtnl.Dump(func() ([]netlink.Neigh, error) { return k.h.NeighList(0, family) })
				if err != nil {
					return err
				}
				dumps[family] = map[int][]netlink.Neigh{}
				for _, n := range all {
					dumps[family][n.LinkIndex] = append(dumps[family][n.LinkIndex], n)
				}
			}
			neighs, bridged := dumps[family][l.Index], map[string]bool{}
			for _, n := range neighs {
				if n.LinkIndex == l.Index && n.MasterIndex != 0 && n.State&netlink.NUD_NOARP != 0 {
					bridged[n.HardwareAddr.String()] = true
				}
			}
			for _, n := range neighs {
				// The entry for a multicast group came with the device.
				a, mac, fdb := rtnl.AddrOf(n.IP), n.HardwareAddr.String(), family == unix.AF_BRIDGE
				if n.LinkIndex == l.Index && a.IsValid() && !a.IsMulticast() &&
					n.State&(netlink.NUD_PERMANENT|netlink.NUD_NOARP) != 0 {
					obs.Neighbors = append(obs.Neighbors, Neighbor{Dev: name, Addr: a, MAC: mac, FDB: fdb, Bridged: fdb &&
						bridged[mac]})
				}
			}
		}
	}
	slices.SortFunc(obs.Neighbors, compareNeighbors)
	return nil
}
