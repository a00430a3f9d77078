package leasefile

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/config/usertext"
	"nodenet/spec"
)

// dnsOptions read the values of dnsmasq's options for DNS. Pi-hole's settings have the same syntax.
var dnsOptions = map[string]func(r *reader, source, value string) error{
	"address": (*reader).address, "host-record": (*reader).hostRecord, "cname": (*reader).cname,
	"txt-record": (*reader).txtRecord, "mx-host": (*reader).mxHost, "srv-host": (*reader).srvHost,
	"server": (*reader).server, "local": (*reader).server, "rev-server": (*reader).revServer,
	"resolv-file": (*reader).resolvFile, "no-resolv": (*reader).noResolv, "strict-order": (*reader).strictOrder,
}

func (r *reader) add(s api.ForeignSetting) {
	r.understood++
	r.Settings = append(r.Settings, s)
}

// record adds a static name. An empty type stands for A or AAAA.
func (r *reader) record(source, name, kind, target, note string) {
	switch n, err := spec.ParseName(name, kind, target); {
	case err != nil:
		r.skip(source, api.ImportName, name+" "+target, err.Error())
	case n.Name == "pi.hole" || n.Target == "pi.hole":
		r.skip(source, api.ImportName, name+" "+target, "pi.hole is the old server itself")
	default:
		r.add(api.ForeignSetting{Source: source, Name: &n, Note: note})
	}
}

// hostsLine reads "ADDRESS NAME...", as in /etc/hosts and Pi-hole's custom.list.
func (r *reader) hostsLine(source, line string) error {
	words := strings.Fields(line)
	addr, err := netip.ParseAddr(field(words, 0))
	if err != nil || len(words) < 2 {
		return usertext.NotA("an address with a name after it", line)
	}
	for _, name := range words[1:] {
		switch {
		case strings.Trim(name[:1], ";/(-") == "":
			return fmt.Errorf("%q is not a name: begin a comment with #", name)
		case patterns("localhost* ip6-* broadcasthost").match(name):
			r.understood++
		case addr.IsUnspecified():
			r.add(api.ForeignSetting{Source: source, Rule: &spec.DNSRule{Name: spec.ExactRule(name)}})
		case addr.IsLoopback():
			r.skip(source, api.ImportName, name+" "+words[0],
				"a loopback address is the old host's own: `nodectl dns block NAME` blocks a name")
		default:
			r.record(source, name, "", words[0], "")
			if !strings.Contains(name, ".") {
				r.short = append(r.short, shortName{source, name, words[0]})
			}
		}
	}
	return nil
}

// shortName is a name of a hosts file that has no domain.
type shortName struct{ source, name, addr string }

// completeNames applies what depends on all files. With expand-hosts, dnsmasq serves short names in its domain too.
// The option `address` counts only for names that have no record of their own.
func (r *reader) completeNames() {
	for _, n := range r.short {
		if r.expandHosts && r.domain != "" {
			r.record(n.source, n.name+"."+r.domain, "", n.addr, "")
		}
	}
	own := map[[2]string]bool{}
	for _, s := range r.Settings {
		if s.Name != nil && !r.subtrees[s.Source] {
			own[[2]string{s.Name.Name, s.Name.Type}] = true
		}
	}
	r.Settings = slices.DeleteFunc(r.Settings, func(s api.ForeignSetting) bool {
		return s.Name != nil && r.subtrees[s.Source] &&
			(own[[2]string{s.Name.Name, s.Name.Type}] || own[[2]string{s.Name.Name, "CNAME"}])
	})
}

// cutDomains splits "/DOMAIN/DOMAIN/REST". Without the first slash there are no domains.
func cutDomains(value string) (domains []string, rest string) {
	parts := strings.Split(strings.Trim(value, `"`), "/")
	if parts[0] != "" || len(parts) < 3 {
		return nil, strings.Trim(value, `"`)
	}
	for _, d := range parts[1 : len(parts)-1] {
		domains = append(domains, strings.TrimLeft(d, "."))
	}
	return domains, parts[len(parts)-1]
}

// address reads "/DOMAIN.../[ADDRESS]", which includes subdomains. Without a usable address it blocks them.
func (r *reader) address(source, value string) error {
	domains, target := cutDomains(value)
	addr, err := netip.ParseAddr(target)
	blocks := target == "" || target == "#" || addr.IsUnspecified()
	if len(domains) == 0 || err != nil && !blocks {
		return usertext.NotA("/DOMAIN/ADDRESS", value)
	}
	r.subtrees[source] = true
	for _, d := range domains {
		switch {
		case d == "" || d == "#":
			r.skip(source, api.ImportName, value, "an address for all names needs the directive `template`")
		case blocks:
			r.add(api.ForeignSetting{Source: source, Rule: &spec.DNSRule{Name: d}})
		case strings.HasPrefix(d, "*"):
			r.record(source, d, "", target, "")
		default:
			r.record(source, d, "", target, "")
			r.record(source, "*."+d, "", target, "")
		}
	}
	return nil
}

// cutTTL returns the fields of a value without a final TTL, and a note about that.
func cutTTL(value string) (list []string, note string) {
	list = fields(value)
	if last := len(list) - 1; last > 1 && digits().MatchString(list[last]) {
		return list[:last], "without its TTL of " + list[last] + " s"
	}
	return list, ""
}

// hostRecord reads "NAME...,ADDRESS...[,TTL]".
func (r *reader) hostRecord(source, value string) error {
	list, note := cutTTL(value)
	var names, addrs []string
	for _, s := range list {
		if _, err := netip.ParseAddr(s); err == nil {
			addrs = append(addrs, s)
		} else if s != "" {
			names = append(names, s)
		}
	}
	if len(names) == 0 || len(addrs) == 0 || len(addrs) > 2 {
		return usertext.NotA("NAME,ADDRESS", value)
	}
	for _, name := range names {
		for _, addr := range addrs {
			r.record(source, name, "", addr, note)
		}
	}
	return nil
}

// cname reads "ALIAS...,TARGET[,TTL]".
func (r *reader) cname(source, value string) error {
	list, note := cutTTL(value)
	if len(list) < 2 {
		return usertext.NotA("ALIAS,TARGET", value)
	}
	for _, alias := range list[:len(list)-1] {
		r.record(source, alias, "CNAME", list[len(list)-1], note)
	}
	return nil
}

// txtRecord reads "NAME,TEXT...". SPF, DKIM and DMARC, which begin with "v=", join the strings; DNS-SD does not.
func (r *reader) txtRecord(source, value string) error {
	if list := fields(value); len(list) > 2 && !strings.HasPrefix(list[1], "v=") {
		r.skip(source, api.ImportName, value, "separate strings in a TXT record need a zone file, and the directive `file`")
	} else {
		r.record(source, list[0], "TXT", strings.Join(list[1:], ""), "")
	}
	return nil
}

// mxHost reads "NAME[,HOST[,PREFERENCE]]".
func (r *reader) mxHost(source, value string) error {
	if list := fields(value); field(list, 1) == "" || digits().MatchString(list[1]) {
		r.skip(source, api.ImportName, value, "it names no mail server: `nodectl name add NAME MX PREFERENCE HOST`")
	} else {
		r.record(source, list[0], "MX", cmp.Or(field(list, 2), "1")+" "+list[1], "")
	}
	return nil
}

// srvHost reads "_SERVICE._PROTOCOL[.DOMAIN][,HOST[,PORT[,PRIORITY[,WEIGHT]]]]".
func (r *reader) srvHost(source, value string) error {
	list := fields(value)
	if strings.Count(list[0], ".") == 1 && r.domain != "" {
		list[0] += "." + r.domain
	}
	or := func(i int, missing string) string { return cmp.Or(field(list, i), missing) }
	r.record(source, list[0], "SRV", strings.Join([]string{or(3, "0"), or(4, "0"), or(2, "1"), or(1, ".")}, " "), "")
	return nil
}
