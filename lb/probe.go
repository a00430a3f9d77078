package lb

import (
	"net/netip"
	"os"

	"nodenet/internal/base/netns"
	"nodenet/lb/nft"
)

// ProbeKernel programs a ruleset with every kind of rule that this package
// uses, in a network namespace of its own that is gone afterwards. The error is
// the kernel's; fix is what a person can do about it.
func ProbeKernel() (fix string, err error) {
	if err := netns.Alone(probe); err != nil {
		return fixFor(err), err
	}
	return "", nil
}

// TracksSCTP reports whether the kernel tracks SCTP connections; without that it
// cannot translate their ports. The kernel has settings for each protocol that it
// tracks. Before tracking is used at all there are none, and true is assumed.
func TracksSCTP() bool {
	const dir = "/proc/sys/net/netfilter/"
	if _, err := os.Stat(dir + "nf_conntrack_max"); err != nil {
		return true
	}
	_, err := os.Stat(dir + "nf_conntrack_sctp_timeout_established")
	return err == nil
}

func probe() error {
	k, err := nft.OpenKernel()
	if err != nil {
		return err
	}
	defer func() { _ = k.Close() }()
	t := Table{
		Range: netip.MustParsePrefix("10.96.0.0/12"), Resolver: netip.MustParseAddr("10.96.0.10"),
		Range6: netip.MustParsePrefix("fd00:10:96::/108"), Resolver6: netip.MustParseAddr("fd00:10:96::a"),
	}
	bridge, live := Bridge{Name: "nn-probe", Internal: true}, newLiveSets()
	for _, v := range nft.Versions {
		bridge.Prefix, bridge.Prefix6 = netip.MustParsePrefix("10.244.0.0/16"),
			netip.MustParsePrefix("fd00:10:244::/112")
		prefix, vip := bridge.prefix(v), t.resolver(v).Next()
		pod := netip.AddrPortFrom(prefix.Addr().Next(), 80)
		backends := []netip.AddrPort{pod}
		live.count(setVIPs, vip, nft.Key(nil).Addr(vip), "", 1)
		t.Frontends = append(t.Frontends, Frontend{VIP: vip, Proto: nft.TCP, Port: 80, Backends: backends})
		t.Frontends = append(t.Frontends, Frontend{VIP: anyOf(v), Proto: nft.TCP, Port: 30080, Backends: backends})
		vip = vip.Next()
		live.count(setVIPs, vip, nft.Key(nil).Addr(vip), "", 1)
		for i, rule := range []class{bySource, byMaglev, fromSome, sticky} {
			s := Frontend{VIP: vip, Proto: nft.TCP, Port: uint16(80 + i), Backends: backends, Rule: rule,
				Sources: []netip.Prefix{prefix}}
			if rule == sticky {
				s.Affinity = 60
			}
			t.Frontends = append(t.Frontends, s)
		}
		t.Frontends = append(t.Frontends, Frontend{VIP: vip, Proto: nft.TCP, Port: 8000, Last: 8080, Backends: backends,
			Rule: inRange})
		t.Frontends = append(t.Frontends, Frontend{VIP: anyOf(v), Proto: nft.UDP, Port: 30080, Backends: backends,
			Rule: onSome, HostAddrs: []netip.Prefix{prefix}})
		live.count(setPublishAny, vip, nft.Key(nil).Proto(nft.TCP).Port(8080), nft.KeyAddrPort(pod), 1)
		t.Masquerade, t.Cluster, t.Local = append(t.Masquerade, prefix), append(t.Cluster, prefix),
			append(t.Local, prefix)
		live.count(setSenders, vip, nft.Key(nil).Addr(pod.Addr()), string(nft.Key(nil).Ether([6]byte{2})), 1)
	}
	t.Bridges, t.Tunnels = []Bridge{bridge}, []string{"nv-probe"}
	t.marks = 1
	t.foreignMarks = true
	t.elems = *live.elements()
	return k.Apply(nft.Ops{Replace: t.full().Tables})
}
