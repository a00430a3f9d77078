package leasefile

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"nodenet/api"
	"nodenet/config/usertext"
	"nodenet/spec"
)

var (
	comment   = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(quotedString + `|(?:^|\s)#.*`) })
	fieldText = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`,(?:` + quotedString + `|[^,])*`)
	})
	listURL = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^(?i:https?|file)://\S+$`) })
	option  = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^([a-z][a-zA-Z0-9-]*)\s*(?:=\s*(.*))?$`)
	})
	digits    = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^\d+$`) })
	leaseTime = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(\d+[smhdwSMHDW]?|infinite)$`)
	})
	dotted = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^\d+(\.\d*)+$`) })
	// hardware has the type in front, unless that is Ethernet. Six groups with hyphens are a MAC too.
	hardware = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(?i:([0-9a-f]{1,2})-)?([^:]*:.*)$`)
	})
	hyphens = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(?i:[0-9a-f]{2}(-[0-9a-f]{2}){5})$`)
	})
)

// uncomment returns a line without its comment and the spaces around it.
func uncomment(line string) string {
	return strings.TrimSpace(comment().ReplaceAllStringFunc(line, func(s string) string {
		if s[0] == '"' {
			return s
		}
		return ""
	}))
}

// fields splits a value at the commas outside of quotes. It returns at least one field.
func fields(value string) []string {
	list := fieldText().FindAllString(","+value, -1)
	for i, s := range list {
		list[i] = unquote(strings.TrimSpace(s[1:]))
	}
	return list
}

// references are the options that name other files with reservations or DNS settings.
const references patterns = `conf-file conf-dir conf-script dhcp-hostsfile dhcp-hostsdir read-ethers addn-hosts hostsdir
	servers-file`

// maxFileRules is the number of blocked names above which a file is a blocklist. Rules are replicated, lists are not.
const maxFileRules = 1000

// dnsmasq reads a file of leases, a configuration, a file for dhcp-hostsfile, /etc/ethers, a hosts file, or Pi-hole's
// adlists.list.
func (r *reader) dnsmasq(f *file) error {
	first := len(r.Settings)
	for i, line := range strings.Split(f.text, "\n") {
		if err := r.dnsmasqLine(f, f.at(i+1), line); errors.Is(err, errOnlyNames) {
			return fmt.Errorf("%s has %s (line %d has only names)", f.name, unknownFormat, i+1)
		} else if err != nil {
			return fmt.Errorf("%s: %w", f.at(i+1), err)
		}
	}
	isRule := func(s api.ForeignSetting) bool { return s.Rule != nil }
	others := slices.DeleteFunc(slices.Clone(r.Settings[first:]), isRule)
	if rules := len(r.Settings) - first - len(others); rules > maxFileRules {
		r.Settings = append(r.Settings[:first], others...)
		r.skip(f.name, api.ImportBlocklist, fmt.Sprint(rules, " blocked names"), "too many for rules: "+copyList)
	}
	return nil
}

func (r *reader) dnsmasqLine(f *file, source, line string) error {
	if line = uncomment(line); line == "" {
		return nil
	}
	words, opt := strings.Fields(line), option().FindStringSubmatch(line)
	switch _, notAddr := netip.ParseAddr(words[0]); {
	case oneOf(words[0], "duid", "vendorclass", "agent-info"):
		r.understood++
	case digits().MatchString(words[0]):
		return r.dnsmasqLease(f, source, words)
	case opt != nil:
		return r.dnsmasqOption(f, source, opt[1], opt[2])
	case listURL().MatchString(line):
		r.subscribe(source, spec.Blocklist{Source: line})
	case (notAddr == nil || dotted().MatchString(words[0])) && !strings.HasPrefix(field(words, 1), ","):
		if err := refuseColumns(words[1:]); err != nil {
			return err
		}
		return r.hostsLine(source, line)
	case strings.Contains(line, ",") && !strings.Contains(line, "="):
		if err := refuseRow(fields(line)); err != nil {
			return err
		}
		return r.host(source, fields(line))
	case len(words) == 2 && strings.Count(words[0], ":") == 5:
		return r.host(source, words)
	default:
		return errors.New(unknownFormat)
	}
	return nil
}

func (r *reader) dnsmasqOption(f *file, source, name, value string) (err error) {
	switch list := fields(value); {
	case name == "dhcp-host":
		err = r.host(source, list)
	case dnsOptions[name] != nil:
		err = dnsOptions[name](r, source, value)
	case f.bundled && name == "addn-hosts" && oneOf(value, "/etc/pihole/custom.list", "/etc/pihole/local.list"):
	case references.match(name):
		r.warnf("%s: %s is not followed: name those files too, if they have reservations or DNS settings", source,
			strings.TrimSuffix(name+"="+value, "="))
	case name == "expand-hosts":
		r.expandHosts = true
	case name == "domain" && len(list) == 1:
		r.domain = list[0]
		r.setting(source, name, r.domain)
	case name == "dhcp-range" && !slices.ContainsFunc(list, dotted().MatchString):
		r.skip(source, api.ImportSetting, name+" "+value, skipIPv6)
	case name == "dhcp-range" && dotted().MatchString(list[0]) && dotted().MatchString(field(list, 1)):
		r.setting(source, name, list[0]+"-"+list[1])
		if last := list[len(list)-1]; leaseTime().MatchString(last) {
			r.setting(source, "lease time", last)
		}
	default:
		r.setting(source, name, value)
		return nil
	}
	r.understood++
	return err
}

// longestLease tells the two meanings of a lease's time apart, in seconds. On routers without a clock, dnsmasq writes
// how long the lease lasts instead of when it ends.
const longestLease = 10 * 365 * 24 * 3600

// dnsmasqLease reads "EXPIRES MAC ADDRESS NAME CLIENT-ID". A star stands for what is not known.
func (r *reader) dnsmasqLease(f *file, source string, words []string) error {
	if len(words) != 5 {
		return fmt.Errorf("a lease has 5 words, and this line has %d: copy the file again if it was cut off", len(words))
	}
	e := api.ForeignEntry{Source: source, Hostname: strings.Trim(words[3], "*")}
	switch end, err := strconv.ParseInt(words[0], 10, 64); {
	case err != nil:
		return usertext.NotA("a time", words[0])
	case end == 0:
		e.Expires = api.Never
	case end < longestLease:
		e.Expires = spec.Time(f.written.Unix() + end)
	default:
		e.Expires = min(spec.Time(end), api.Never)
	}
	err := setAddr(&e, words[2])
	if e.Addr.Is4() {
		err = cmp.Or(setHardware(&e, words[1]), setClientID(&e, strings.Trim(words[4], "*")))
	}
	r.understood++
	r.Leases = append(r.Leases, e)
	return err
}

// setHardware reads [TYPE-]ADDRESS.
func setHardware(e *api.ForeignEntry, s string) error {
	m := hardware().FindStringSubmatch(s)
	switch {
	case strings.HasSuffix(s, "-") || m != nil && m[1] != "" && strings.TrimPrefix(m[1], "0") != "1":
		e.Skip = skipNotEthernet
	case strings.Contains(s, "*"):
		e.MAC, e.Skip = s, "its MAC has a wildcard"
	case m != nil:
		return setMAC(e, m[2])
	default:
		return setMAC(e, strings.ReplaceAll(s, "-", ":"))
	}
	return nil
}

// host reads the fields of dhcp-host, which may come in any order.
func (r *reader) host(source string, list []string) error {
	e := api.ForeignEntry{Source: source}
	var macs []string
	var lasts string
	for _, s := range list {
		var err error
		switch prefix, id, _ := strings.Cut(s, ":"); {
		case s == "" || s == "id:*":
		case s[0] == '[':
			r.skip(source, api.ImportSetting, "address "+s, skipIPv6)
		case leaseTime().MatchString(s):
			lasts = s
		case id != "" && slices.Contains([]string{"set", "tag", "net"}, prefix):
			r.setting(source, "tag", s)
		case s == "ignore":
			e.Skip = skipIgnored
		case strings.EqualFold(prefix, "id") && strings.Contains(id, ":"):
			err = setClientID(&e, id)
		case strings.EqualFold(prefix, "id") && id != "":
			e.ClientID = hex.EncodeToString([]byte(id))
		case strings.Contains(s, ":") || hyphens().MatchString(s):
			err = setHardware(&e, s)
			macs = append(macs, e.MAC)
		case dotted().MatchString(s):
			err = setAddr(&e, s)
		default:
			e.Hostname = s
		}
		if err != nil {
			return err
		}
	}
	if e.Addr.IsValid() || e.MAC+e.ClientID != "" { // any line with commas looks like host names
		r.understood++
		if lasts != "" {
			r.skip(source, api.ImportSetting, "lease time "+lasts, "all machines of a network have the same lease time")
		}
	}
	if name := hostLabel(e.Hostname); name != "" && macs != nil && e.Skip == "" {
		r.macsByName[name] = append(r.macsByName[name], macs...)
		if !e.Addr.IsValid() {
			e.Skip = skipNoAddr + "; to keep its name: `nodectl reserve add ADDRESS " + macs[0] + " " + name + "`"
		}
	}
	if !e.Addr.IsValid() {
		e.Skip = cmp.Or(e.Skip, skipNoAddr)
	}
	if len(macs) > 1 && e.Skip == "" {
		e.MAC, r.shared[len(r.Reservations)] = macs[0], macs
	}
	r.Reservations = append(r.Reservations, e)
	return nil
}
