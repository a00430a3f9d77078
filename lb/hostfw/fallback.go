package hostfw

import (
	"net/netip"

	"nodenet/lb/nft"
)

// DropsQueries returns the chains that drop by default, and have no rule for DNS queries to an address of this host from
// its range. An empty device is unknown. It goes by the rules of the last Look, because such queries come only in an outage.
func (a *Arrivals) DropsQueries(device string, to netip.Addr) (out []ForeignChain) {
	version := nft.VersionOf(to)
	query := Port{Proto: "udp", Number: 53}.sample(version, "input").via(device, "").from(to).to(to)
	for _, c := range a.chains {
		if c.hook == "input" && c.sees(version) && c.dropsByDefault() && !c.admits(query) {
			out = append(out, c.ForeignChain)
		}
	}
	return out
}
