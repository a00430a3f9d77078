package leasefile

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/BurntSushi/toml"

	"nodenet/api"
	"nodenet/config/usertext"
)

// piholeValue is a setting under its name in Pi-hole 6, or one element of a list.
type piholeValue struct{ source, key, text string }

// piholeTOML reads pihole.toml of Pi-hole 6.
func (r *reader) piholeTOML(f *file) error {
	var tables map[string]any
	if _, err := toml.Decode(f.text, &tables); err != nil {
		return fmt.Errorf("%s: %w", f.name, err)
	}
	r.understood++
	return r.piholeValues(f, flatten(f, "", tables))
}

func flatten(f *file, key string, value any) (all []piholeValue) {
	switch v := value.(type) {
	case map[string]any:
		for _, k := range slices.Sorted(maps.Keys(v)) {
			all = append(all, flatten(f, strings.TrimPrefix(key+"."+k, "."), v[k])...)
		}
	case []any:
		for i, element := range v {
			all = append(all, piholeValue{fmt.Sprintf("%s: %s %d", f.name, key, i+1), key, fmt.Sprint(element)})
		}
	default:
		all = append(all, piholeValue{f.name, key, fmt.Sprint(v)})
	}
	return all
}

var variable = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?m)^[ \t]*([A-Z][A-Z0-9_]\w*)[ \t]*=(.*)`)
})

// renamed has the names that the variables of Pi-hole 5 have in Pi-hole 6.
var renamed = map[string]string{
	"PIHOLE_DNS_": "dns.upstreams", "PIHOLE_DOMAIN": "dns.domain", "PIHOLE_INTERFACE": "dns.interface",
	"HOSTRECORD": "dns.hostRecord", "DNSSEC": "dns.dnssec", "DNSMASQ_LISTENING": "dns.listeningMode",
	"QUERY_LOGGING": "dns.queryLogging", "BLOCKING_ENABLED": "dns.blocking.active", "BLOCKINGMODE": "dns.blocking.mode",
	"RATE_LIMIT": "dns.rateLimit.count", "DHCP_ACTIVE": "dhcp.active", "DHCP_START": "dhcp.start",
	"DHCP_END": "dhcp.end", "DHCP_ROUTER": "dhcp.router", "DHCP_LEASETIME": "dhcp.leaseTime", "DHCP_IPv": "dhcp.ipv6",
}

// piholeVariables reads setupVars.conf or pihole-FTL.conf of Pi-hole 5.
func (r *reader) piholeVariables(f *file) error {
	var all []piholeValue
	vars := map[string]string{}
	for i, line := range strings.Split(f.text, "\n") {
		line = uncomment(line)
		if m := variable().FindStringSubmatch(line); m != nil {
			vars[m[1]] = strings.Trim(m[2], "\"' \t")
			key := cmp.Or(renamed[strings.TrimRight(m[1], "0123456789")], m[1])
			all = append(all, piholeValue{f.at(i + 1), key, vars[m[1]]})
		} else if line != "" && line[0] != ';' {
			return fmt.Errorf("%s: not NAME=VALUE, like the other lines: correct or remove it", f.at(i+1))
		}
	}
	for i := range all {
		switch v := &all[i]; {
		case v.key == "dhcp.leaseTime" && digits().MatchString(v.text):
			v.text += "h"
		case oneOf(v.key, "REV_SERVER", "CONDITIONAL_FORWARDING"): // the second is the name in Pi-hole 5.0
			if server := vars[v.key+"_TARGET"] + vars[v.key+"_IP"]; server != "" {
				v.text += "," + vars[v.key+"_CIDR"] + vars[v.key+"_REVERSE"] + "," + server + "," + vars[v.key+"_DOMAIN"]
				v.key = "dns.revServers"
			}
		}
	}
	return r.piholeValues(f, all)
}

// piholeInternal adds Pi-hole's web interface, statistics and installer to the internal settings.
const piholeInternal patterns = `webserver.* database.* files.* debug.* misc.* resolver.* ntp.sync.* ntp.ipv6.*
	ntp.ipv4.address dhcp.end dhcp.logging dhcp.multiDNS dns.EDNS0ECS dns.ignoreLocalhost dns.showDNSSEC dns.analyze*
	dns.piholePTR dns.replyWhenBusy dns.domainNeeded dns.bogusPriv dns.localise dns.blocking.edns dns.reply.host.*
	WEB* INSTALL_* LIGHTTPD_* API_* ADMIN_* TEMPERATURE* IPV?_ADDRESS LOCAL_IPV? CACHE_SIZE DNS_* PRIVACYLEVEL *DB*
	*FILE DEBUG_* REV_SERVER_* CONDITIONAL_FORWARDING_*`

// piholeUsual are the values that need no line. For other settings that value is false.
var piholeUsual = map[string]string{
	"dns.CNAMEdeepInspect": "true", "dns.blockESNI": "true", "dns.blockTTL": "2", "dns.listeningMode": "LOCAL",
	"dns.port": "53", "dns.domain.local": "true", "dns.blocking.active": "true", "dns.blocking.mode": "NULL",
	"dns.specialDomains.mozillaCanary": "true", "dns.specialDomains.iCloudPrivateRelay": "true",
	"dns.specialDomains.designatedResolver": "true", "dns.rateLimit.count": "1000", "dns.rateLimit.interval": "60",
}

func (r *reader) piholeValues(f *file, all []piholeValue) error {
	if !f.bundled {
		r.looseSettings = f.name
	}
	end := slices.IndexFunc(all, func(v piholeValue) bool { return v.key == "dhcp.end" })
	for _, v := range all {
		if v.text = uncomment(v.text); v.key == "dhcp.start" && v.text != "" && end >= 0 {
			v.text += "-" + all[end].text
		}
		if err := r.piholeValue(f, v); err != nil {
			return fmt.Errorf("%s: %w", v.source, err)
		}
	}
	return nil
}

func (r *reader) piholeValue(f *file, v piholeValue) error {
	if v.text == "" || strings.EqualFold(v.text, cmp.Or(piholeUsual[v.key], "false")) {
		if strings.Contains(v.key, ".") {
			r.understood++
		}
		return nil
	}
	switch v.key {
	case "dhcp.hosts":
		return r.host(v.source, fields(v.text))
	case "dns.hosts":
		return r.hostsLine(v.source, v.text)
	case "dns.cnameRecords":
		return r.cname(v.source, v.text)
	case "dns.hostRecord":
		return r.hostRecord(v.source, v.text)
	case "dns.upstreams":
		return r.server(v.source, v.text)
	case "dns.revServers":
		return r.conditionalForwarding(v.source, v.text)
	case "dns.expandHosts":
		return r.dnsmasqOption(f, v.source, "expand-hosts", "")
	case "dns.domain", "dns.domain.name":
		return r.dnsmasqOption(f, v.source, "domain", v.text)
	case "misc.dnsmasq_lines":
		return r.dnsmasqLine(f, v.source, v.text)
	case "misc.etc_dnsmasq_d":
		r.usesDnsmasqDir = true
		if !f.bundled {
			r.warnf("%s: etc_dnsmasq_d is not followed: name the files in /etc/dnsmasq.d too, if they have reservations "+
				"or DNS settings", f.name)
		}
	case "ntp.ipv4.active":
		r.skip(v.source, api.ImportSetting, v.key, "nodenet is no time server: `nodectl network add --dhcp-ntp ADDR`")
	default:
		if !piholeInternal.match(v.key) {
			r.setting(v.source, v.key, v.text)
			return nil
		}
	}
	r.understood++
	return nil
}

const disabled = "it is disabled"

// conditionalForwarding reads "ENABLED,PREFIX,SERVER[,DOMAIN]".
func (r *reader) conditionalForwarding(source, value string) error {
	list := fields(strings.ToLower(value))
	if len(list) < 3 || !oneOf(list[0], "true", "false") {
		return usertext.NotA("ENABLED,PREFIX,SERVER,DOMAIN", value)
	}
	for _, domain := range append([]string{list[1]}, list[3:]...) {
		if domain != "" && list[0] == "false" {
			r.skip(source, api.ImportUpstream, domain+" "+list[2], disabled)
		} else if domain != "" {
			r.upstream(source, domain, list[2])
		}
	}
	return nil
}
