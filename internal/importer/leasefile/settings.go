package leasefile

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"

	"nodenet/api"
)

// patterns are names of settings, separated by spaces. A star stands for any text.
type patterns string

func (p patterns) match(name string) bool {
	for pattern := range strings.FieldsSeq(string(p)) {
		if ok, _ := path.Match(pattern, name); ok {
			return true
		}
	}
	return false
}

// internal are the settings of the old server's process, logs, storage and tuning. Clients do not depend on them.
const internal patterns = `log* quiet-* pid-file* user group no-daemon keep-in-foreground bind-* no-poll
	no-hosts no-ping no-negcache *cache* edns-packet-max dns-forward-max domain-needed bogus-priv localise-queries
	local-service trust-anchor dhcp-leasefile dhcp-lease-max *authoritative dhcp-no-override leasefile-ro
	control-socket* expired-leases-processing multi-threading dhcp-queue-control sanity-checks statistic-* server-tag
	parked-packet-limit store-extended-info host-reservation-identifiers *reservations-* reservation-mode
	authoring-byte-order server-duid db-time-format lease-file-name lease-id-format ping-* omapi-*`

const ofNetwork = "a setting of the network: "

func networkFlag(flag string) string { return ofNetwork + "`nodectl network add --" + flag + "`" }

// forOneMachine corrects the remedies for the settings of a reservation, which begin at an index of Skipped. A plain
// flag would apply to all machines.
func (r *reader) forOneMachine(first int) {
	for i := first; i < len(r.Skipped); i++ {
		if s := &r.Skipped[i]; strings.HasPrefix(s.Note, ofNetwork) {
			s.Note = "one machine gets options and boot files by a class: `nodectl network add --dhcp-class 'NAME mac MAC'`"
		}
	}
}

const unsupported = "nodenet has no such setting"

// remedies say why a setting is not imported, and what takes its place. The first matching row counts. The setting's
// value replaces a word in braces.
var remedies = []struct {
	names patterns
	text  string
}{
	{"subnet", "the import creates no networks: `nodectl network add NAME {RANGE}`"},
	{"dhcp-range range pools dhcp.start", networkFlag("range {FIRST-LAST}")},
	{"dhcp.active", networkFlag("dhcp")},
	{"dhcp.router option?routers", networkFlag("gateway {ADDR}")},
	{"dhcp.netmask option?subnet-mask option?broadcast-address", "it follows from the network's prefix"},
	{"lease?time dhcp.leaseTime valid-lifetime default-lease-time", networkFlag("dhcp-lease {DURATION}")},
	{"*-valid-lifetime *-lease-time *-timer t?-percent calculate-tee-times", "a network has one lease time, and the " +
		"timers follow from it"},
	{"domain dns.domain dns.domain.name option?domain-name", networkFlag("dhcp-domain {NAME}")},
	{"option?domain-name-servers", networkFlag("dhcp-dns {ADDR}")},
	{"option?ntp-servers", networkFlag("dhcp-ntp {ADDR}")},
	{"dhcp-opt* option*", networkFlag("dhcp-option '[CLASS] CODE TYPE VALUE'")},
	{"dhcp-boot pxe-* boot-file-name filename next-server server-*name", networkFlag("dhcp-boot 'FIRMWARE FILE SERVER'")},
	{"*class *classes dhcp-mac dhcp-match tag tag-if if elsif else switch",
		networkFlag("dhcp-class 'NAME vendor|user|mac PREFIX'")},
	{"match-client-id", "nodenet identifies a machine by its MAC together with its client identifier"},
	{"relay", networkFlag("dhcp-relay ADDR")},
	{"interface interfaces-config dns.interface", networkFlag("uplink {INTERFACE}")},
	{"port listen-address except-interface dns.port dns.listeningMode", "the server block of a Nodefile sets the " +
		"port, the addresses (`bind`) and the clients (`acl`)"},
	{"dhcp-ignore dhcp.ignoreUnknownClients deny ignore allow", "nodenet assigns an address to every machine that asks"},
	{"subnet6 range6 *prefix6 *address6 dhcp.ipv6 *4o6* enable-ra ra-param ia-??", skipIPv6},
	{"*ddns* zone key", "nodenet serves the names of leases itself, and sends no dynamic DNS updates"},
	{"failover", "all nodes with the network serve it, so failover needs no setting"},
	{"hooks-libraries dhcp-script dhcp-luascript on", "nodenet runs no hooks"},
	{"lease-database", "its leases are in a database: import the output of `kea-admin lease-dump`"},
	{"config-control", "subnets and options in a database are not read"},
	{"*tftp*", "nodenet serves no files: keep a TFTP server"},
	{"*dnssec*", "nodenet does not validate DNSSEC: choose an upstream that does"},
	{"all-servers", "`policy` of the directive `forward` selects among upstreams"},
	{"ptr-record", "an address gets its PTR record from its name: `nodectl name add NAME ADDRESS`"},
	{"naptr-record caa-record dns-rr auth-*", "such records need a zone file, and the directive `file`"},
	{"interface-name dynamic-host", "it depends on the old host: `nodectl name add NAME ADDRESS`"},
	{"dns.queryLogging", "the query log is opt-in: `nodectl dns log on`"},
	{"dns.blocking.active", "blocking was off, but imported lists apply at once: `nodectl dns pause` suspends them"},
	{"dns.blocking.mode dns.reply.blocking.*", "blocked names resolve to 0.0.0.0 and ::"},
	{"dns.specialDomains.mozillaCanary dns.specialDomains.iCloudPrivateRelay", "it is denied while blocking is on: " +
		"`nodectl dns option set --allow-bypass`"},
	{"stop-dns-rebind", "`nodectl dns option set --rebind-protection`"},
	{"rebind-domain-ok", "`nodectl dns option set --rebind-protection --rebind-allow DOMAIN`"},
	{"dns.rateLimit.*", "the directive `ratelimit` of a server block does that"},
	{"dhcp-* dhcp.* dns.* *-ttl ipset nftset alias bogus-nxdomain *rebind* filter* synth-domain add-*", unsupported},
}

var (
	placeholder = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\{([A-Z-]+)\}`) })
	plainWord   = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^\w[\w.:/-]*$`) // safe in a shell command
	})
)

// setting reports a setting that is not imported, unless it is internal. The value of an unknown setting is not shown,
// because it may be a password.
func (r *reader) setting(source, name, value string) {
	if internal.match(name) {
		r.understood++
		return
	}
	for _, remedy := range remedies {
		if !remedy.names.match(name) {
			continue
		}
		arg := value
		switch wanted := placeholder().FindString(remedy.text); {
		case wanted == "{DURATION}" && digits().MatchString(value):
			arg += "s"
		case wanted == "{DURATION}" && !strings.ContainsAny(value, "smh"), wanted == "{ADDR}" && !dotted().MatchString(value),
			wanted == "{FIRST-LAST}" && !strings.Contains(value, "-"), !plainWord().MatchString(value):
			arg = "$1"
		}
		r.skip(source, api.ImportSetting, name+" "+value, placeholder().ReplaceAllString(remedy.text, arg))
		return
	}
	r.Skipped = append(r.Skipped, api.ImportedSetting{Source: source, Action: api.ActionSkip, Kind: api.ImportSetting,
		Text: name, Note: "the import has no equivalent"})
}

// skip reports something that was understood and is not imported.
func (r *reader) skip(source, kind, text, reason string) {
	r.understood++
	r.Skipped = append(r.Skipped, api.ImportedSetting{Source: source, Action: api.ActionSkip, Kind: kind,
		Text: strings.TrimSpace(text), Note: reason})
}

// field returns a word of a list, or "" beyond its end.
func field(list []string, i int) string {
	if i < len(list) {
		return list[i]
	}
	return ""
}

func oneOf(s string, list ...string) bool { return slices.Contains(list, s) }
