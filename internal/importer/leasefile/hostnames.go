package leasefile

import (
	"strings"

	"nodenet/spec"
	"nodenet/spec/word"
)

// hostLabel returns the name that a DHCP client's host name becomes.
func hostLabel(name string) string { return word.AsLabel(strings.Split(name, ".")[0]) }

// completeGroups adds the MACs of the members that dhcp-host names. Such a machine may send another host name.
func (r *reader) completeGroups() {
	for _, s := range r.Settings {
		if s.Group == nil {
			continue
		}
		for _, client := range s.Group.Clients {
			s.Group.Clients = append(s.Group.Clients, r.macsByName[client]...)
		}
	}
}

// completeTargets points CNAME, MX and SRV records at the names that DHCP clients have in the LAN's zone. dnsmasq
// resolves their names without the domain too.
func (r *reader) completeTargets() {
	domain := spec.PlainName(r.domain)
	static := map[string]bool{domain: true, "localhost": true}
	for _, s := range r.Settings {
		if s.Name != nil && oneOf(s.Name.Type, "A", "AAAA", "CNAME") {
			static[s.Name.Name] = true
		}
	}
	for _, s := range r.Settings {
		if s.Name == nil || !oneOf(s.Name.Type, "CNAME", "MX", "SRV") {
			continue
		}
		at := strings.LastIndexByte(s.Name.Target, ' ') + 1
		switch host := s.Name.Target[at:]; {
		case static[host] || strings.Contains(host, "."):
		case oneOf(domain, "", "#"): // with "#", dnsmasq takes it from resolv.conf
			r.warnf("%s: the target of %s resolves only if %s is a static name, because the files set no domain: "+
				"for a DHCP client, write %[3]s.DOMAIN", s.Source, s.Name.Name, host)
		default:
			s.Name.Target = s.Name.Target[:at] + hostLabel(host) + "." + domain
		}
	}
}
