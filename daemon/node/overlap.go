package node

import (
	"fmt"
	"log/slog"

	"nodenet/config"
	"nodenet/daemon/hostchange"
	"nodenet/overlay"
	"nodenet/overlay/host"
	"nodenet/spec"
)

// firstOverlaps looks for overlaps before the overlay does: the balancer drops the packets of workloads
// to unassigned addresses, which must not happen to the host's LAN.
func firstOverlaps(cfg *config.Config, log *slog.Logger) []overlay.Overlap {
	found, err := overlay.HostOverlaps(hostchange.Ranges(cfg))
	if err != nil {
		log.Warn("routes of the host not listed", "err", err)
	}
	return found
}

// hostNotices lists links and routes of this host that conflict with a configuration.
// The daemon starts all the same, but before the first start a range is still easy to
// change. Without access to netlink the list is empty.
func hostNotices(cfg *config.Config) []string {
	foreign, err := host.ForeignLinks()
	if err != nil {
		return nil
	}
	var notices []string
	ranges := overlay.RangesOf("services", cfg.ServiceRange.Prefix, cfg.ServiceRange.Prefix6)
	for _, n := range cfg.Networks {
		_, taken := foreign[n.Bridge]
		if taken {
			notices = append(notices, fmt.Sprintf("network %s: this host has a link %s that nodenet did not create; "+
				"the network will not be on this node, choose another `bridge`", n.Name, n.Bridge))
		}
		if !taken || n.Overlay != spec.OverlayNone {
			ranges = append(ranges, overlay.RangesOf("network "+n.Name, n.Prefix, n.Prefix6)...)
		}
	}
	found, err := overlay.HostOverlaps(ranges)
	if err != nil {
		return notices
	}
	for _, o := range found {
		if !o.IsFallback() {
			notices = append(notices, o.String()+": allocation skips those addresses")
		}
	}
	return notices
}
