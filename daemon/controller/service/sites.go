package service

import (
	"fmt"
	"net/netip"

	"nodenet/api"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec"
)

var (
	siteUnknown = health.Warning("backend-site")
	aliasClash  = health.Failure("backend-alias")
)

// anchor names a node at the site of a backend that a command adds. One that exists keeps its site.
func anchor(sn *state.Snapshot, service string, b *spec.Backend) error {
	v, at := sn.View(), netip.PrefixFrom(b.Addr, b.Addr.BitLen())
	if b.Via != "" {
		if v.Encryption.Phase != state.PhaseOn {
			return api.Invalid("backend %s@%s: other nodes reach a site only in an encrypted cluster: run "+
				"`nodectl encryption on` first", b, b.Via)
		}
		if site := v.SiteOf(at, b.Via); site.Problem != "" {
			return api.Invalid("backend %s: %s: `nodectl node ls` lists them", b, site.Problem)
		}
		return nil
	}
	id := state.ID{Class: state.Cluster, Kind: state.KindBackend, Key: service + "/" + netip.AddrPortFrom(b.Addr, b.Port).String()}
	if old, ok := state.Lookup[state.Backend](sn, id); ok && old.Via != "" && v.RoutesSites() {
		if ref := state.BackendRef(service, b.Addr, old.Via); v.SiteFor(at, ref).Problem == "" {
			b.Via = v.NodeOf(ref).Name
			return nil
		}
	}
	via, site := v.AnchorFor(b.Addr)
	if b.Via = via; via == "" && site.Problem != "" {
		return api.Invalid("backend %s: %s: name a node at its site, as in %[1]s@%[3]s", b, site.Problem, site.Members[0].Name)
	}
	return nil
}

// SiteStatus reports the backends that other sites cannot reach.
func SiteStatus(v *state.View) (r health.Report) {
	owners := map[netip.Addr]string{}
	for s, b := range v.SiteBackends() {
		what := fmt.Sprintf("backend %s of service %s", b.Addr, s.FullName())
		if b.Site.Problem != "" {
			r.Add(siteUnknown, s.FullName()+" "+b.Key, what+" has no site: "+b.Site.Problem,
				fmt.Sprintf("remove it and declare it as %s@NODE, with a node at its site, and see that encryption is on", b.Key))
		}
		for _, alias := range append(b.DialAddrs(), b.Site.Inbound) {
			if !alias.IsValid() || alias == b.Addr {
				continue
			}
			if other := owners[alias]; other != "" && other != what { // aliases are hashes
				r.Add(aliasClash, alias.String(), fmt.Sprintf("%s and %s have the same alias, %s", other, what, alias),
					"give one of the services another name")
			}
			owners[alias] = what
		}
	}
	return r
}
