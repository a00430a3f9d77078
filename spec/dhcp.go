package spec

import (
	"net/netip"
	"strings"
	"time"

	"nodenet/spec/word"
)

// dhcpSettings are the directives of a network's `dhcp` block.
var dhcpSettings = []Setting[Network]{
	One("lease", "DURATION", "how long a lease lasts", func(n *Network) *Duration { return &n.LeaseTime },
		Between(time.Second, maxLease, time.Second)),
	One("namespace", "NAME", "namespace of the leases' names", func(n *Network) *string { return &n.Namespace },
		word.Label("namespace", 63)),
	Each("dns", "ADDR...", "name servers of the machines (default: the node's)",
		func(n *Network) *[]netip.Addr { return &n.DNS }, word.Addr4),
	One("domain", "NAME", "domain of the machines (default: the cluster's)", func(n *Network) *string { return &n.Domain },
		word.Domain),
	Flag("local_domain", "no other DNS server has names in the domain: never forward them",
		func(n *Network) *bool { return &n.LocalDomain }),
	Each("ntp", "ADDR...", "time servers", func(n *Network) *[]netip.Addr { return &n.NTP }, word.Addr4),
	{Name: "reserve", Args: "ADDR MAC|id:HEX|NAME [HOSTNAME]", Help: "keep an address for one machine", Repeat: true,
		Set: func(n *Network, args []string) error {
			r, err := ReadReservation("", args)
			n.Reserved = append(n.Reserved, r)
			return err
		},
		Typos: func(args []string) error { return machineTypo(args[1]) },
		Lines: func(n *Network) []Directive {
			return linesOf(n.Reserved, func(r Reservation) []string { return r.Args() })
		}},
	dnsAddressSetting,
	Flag("guest", "on a LAN, give machines DNS but no trust and no names of other networks",
		func(n *Network) *bool { return &n.Guest }).AsProtection(),
	Flag("ipv6", "assign machines an IPv6 address too", func(n *Network) *bool { return &n.DHCPv6 }),
	Each("relay", "ADDR...", "DHCP relays of a LAN that no node is on, by their addresses there",
		func(n *Network) *[]netip.Addr { return &n.Relays }, hostAddr4),
	dhcpList("class", "NAME vendor|user|mac PREFIX...", "machines that get options or boot files of their own",
		func(n *Network) *[]DHCPClass { return &n.Classes }, parseClass,
		func(c DHCPClass) []string { return []string{c.Name, c.By, c.Prefix} }),
	dhcpList("option", "[CLASS] CODE TYPE [VALUE...]", "any option by its number",
		func(n *Network) *[]DHCPOption { return &n.Options }, parseOption, DHCPOption.words),
	dhcpList("boot", "[CLASS] FIRMWARE FILE|URL [SERVER]", "file for network boot (PXE)",
		func(n *Network) *[]DHCPBoot { return &n.Boot }, parseBoot, DHCPBoot.words),
}

// dhcpList is a setting with one item of a list on each line. Its values are free text.
func dhcpList[V any](name, args, help string, at func(*Network) *[]V, parse func([]string) (V, error),
	words func(V) []string) Setting[Network] {
	return Setting[Network]{Name: name, Args: args, Help: help, Repeat: true, Commas: true,
		Set: func(n *Network, args []string) error {
			v, err := parse(args)
			if err == nil {
				*at(n) = append(*at(n), v)
			}
			return err
		},
		Typos: func([]string) error { return nil },
		Lines: func(n *Network) []Directive { return linesOf(*at(n), words) }}
}

func hostAddr4(s string) (netip.Addr, error) {
	if _, err := word.Addr4(s); err != nil {
		return netip.Addr{}, err
	}
	return word.HostAddr(s)
}

// checkDHCP finds the lines of a dhcp block that are wrong, or contradict the network or one another.
func (n *Network) checkDHCP(f *faults) {
	if n.LocalDomain && n.Domain == "" {
		f.add("dhcp", "dhcp local_domain: there is no domain, write `domain NAME` or remove it")
	}
	if n.DHCPv6 && !n.Prefix6.IsValid() {
		f.add("dhcp", "dhcp ipv6: the network has no IPv6 range, write one after %s or remove ipv6", n.Prefix)
	}
	n.checkDNSAddresses(f)
	if n.Guest && (!n.OnLAN() || len(n.Peers) > 0) {
		f.add("dhcp", "dhcp guest has a meaning only on a LAN without `peer`, remove it")
	}
	if n.Relayed() && (!n.OnLAN() || len(n.Uplinks)+len(n.Trunk)+n.VLAN > 0 ||
		n.Bridge != DeviceName(BridgePrefix, n.Name)) {
		f.add("dhcp", "dhcp relay is for a LAN that no node is on: remove it, or overlay, bridge, uplink and vlan")
	}
	if n.Relayed() && !n.Gateway.IsValid() {
		f.add("dhcp", "dhcp relay: the machines need a router to renew their leases, write `gateway ADDR`")
	}
	for _, a := range n.Relays {
		if _, err := hostAddr4(a.String()); err != nil {
			f.add("dhcp", "dhcp relay %v", err)
		}
	}
	classes, seen := map[string]bool{"": true}, map[string]bool{}
	// A network may have come as JSON, so each line is read again.
	check := func(directive, class, what string, err error) {
		line := strings.Join(append([]string{"dhcp", directive}, afterClass(class, what)...), " ")
		switch {
		case err != nil:
			f.add("dhcp", "dhcp %s %v", directive, err)
		case !classes[class]:
			f.add("dhcp", "%s: no such class, write `class %s vendor|user|mac PREFIX`", line, class)
		case seen[line]:
			f.add("dhcp", "%s: given twice, keep one line", line)
		}
		seen[line] = true
	}
	for _, c := range n.Classes {
		if _, err := parseClass([]string{c.Name, c.By, c.Prefix}); err != nil {
			f.add("dhcp", "dhcp class %v", err)
		}
		classes[c.Name] = true
	}
	for _, o := range n.Options {
		_, err := parseOption(o.words())
		check("option", o.Class, Text(o.Code), err)
	}
	for _, b := range n.Boot {
		_, err := parseBoot(b.words())
		check("boot", b.Class, b.Firmware, err)
	}
}
