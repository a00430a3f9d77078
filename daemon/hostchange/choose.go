package hostchange

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"nodenet/config"
	"nodenet/overlay"
)

// ChooseRanges returns the ranges for a new cluster, and a notice for each default one that the host uses. cfg has no
// chosen ones.
func ChooseRanges(ctx context.Context, cfg *config.Config) (config.Ranges, []string) {
	if len(cfg.Cluster.Join) > 0 || cfg.Cluster.AutoRanges == (config.AutoRanges{}) { // see holders.choose
		return config.Ranges{}, nil
	}
	kubernetes := kubernetesUses(ctx, cfg)
	return chooseRanges(cfg, func(p netip.Prefix) []use {
		// With the other ranges, connections of a former cluster are recognized.
		return append(usesOf(ctx, cfg, append(Ranges(cfg), overlay.Range{Prefix: p})), kubernetes...)
	})
}

func chooseRanges(cfg *config.Config, usesIn func(netip.Prefix) []use) (chosen config.Ranges, notices []string) {
	taken := []netip.Prefix{cfg.ServiceRange.Prefix}
	for _, n := range cfg.Networks {
		taken = append(taken, n.Prefix)
	}
	user := func(p netip.Prefix) string {
		for _, u := range usesIn(p) {
			if u.prefix.Overlaps(p) {
				return u.what
			}
		}
		return ""
	}
	pick := func(title string, standard netip.Prefix, first byte) netip.Prefix {
		other := user(standard)
		if other == "" {
			return netip.Prefix{}
		}
		for _, p := range candidates(first) {
			if !slices.ContainsFunc(taken, p.Overlaps) && user(p) == "" {
				taken = append(taken, p)
				notices = append(notices, fmt.Sprintf("%s overlaps %s, so this cluster uses %s for %s", standard, other, p, title))
				return p
			}
		}
		return netip.Prefix{}
	}
	if cfg.Cluster.AutoRanges.Pods {
		chosen.Pods = pick("network "+config.DefaultNetwork, config.DefaultRanges().Pods, firstForPods)
	}
	if cfg.Cluster.AutoRanges.Services {
		chosen.Services = pick("services", config.DefaultRanges().Services, firstForServices)
	}
	if chosen.Services.IsValid() {
		chosen.DNS = config.DefaultResolver(chosen.Services)
	}
	return chosen, notices
}

// The second bytes of the first candidates.
const firstForServices, firstForPods = 112, 144

// candidates returns 16 ranges from 10.first.0.0/16 upwards. Two more are for sites that fill 10.0.0.0/8.
func candidates(first byte) (list []netip.Prefix) {
	for i := range byte(16) {
		list = append(list, netip.PrefixFrom(netip.AddrFrom4([4]byte{10, first + i}), 16))
	}
	return append(list, netip.MustParsePrefix("172.28.0.0/16"), netip.MustParsePrefix("172.29.0.0/16"))
}
