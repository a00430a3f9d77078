package doctor

import (
	"fmt"
	"strconv"
	"strings"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/health"
	"nodenet/internal/state"
)

var shortCache = health.Warning("dns-cache-short")

// shortTTL is the limit of a cache, in seconds, up to which it is taken for one that was made for containers.
const shortTTL = 60

// checkCache finds the `cache 30` of earlier Nodefiles on a node that resolves for a LAN.
func (x *exam) checkCache() (out []api.Check) {
	self := x.view.NodeByID(x.view.Self)
	if self == nil || len(self.DHCP)+len(self.FloatingAddrs(state.RoleDNS)) == 0 && !x.view.DNS.Blocks() {
		return nil
	}
	for _, server := range x.Servers() {
		for _, d := range server.Directives {
			if d.Name != "cache" || len(d.Args) != 1 || len(d.Block) > 0 {
				continue
			}
			if ttl, err := strconv.Atoi(d.Args[0]); err == nil && ttl <= shortTTL {
				out = append(out, finding(shortCache, "dns cache", cacheEdit(d),
					"`cache %d` keeps responses for only %d s, and none during an outage", ttl, ttl))
			}
		}
	}
	return out
}

func cacheEdit(d config.Directive) string {
	var lines []string
	for _, option := range config.DefaultCache().Block {
		lines = append(lines, "`"+option.Name+" "+strings.Join(option.Args, " ")+"`")
	}
	return fmt.Sprintf("in %s, replace that line by these, and run `systemctl reload nodenet`: `cache {`, %s, `}`", d.Pos,
		strings.Join(lines, ", "))
}
