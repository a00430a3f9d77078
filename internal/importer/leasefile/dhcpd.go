package leasefile

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"nodenet/api"
	"nodenet/config/usertext"
	"nodenet/spec"
)

// dhcpdHost is a host declaration, with a reservation for each of its addresses.
type dhcpdHost struct {
	name    string
	entries []api.ForeignEntry
}

// dhcpd reads dhcpd.conf or dhcpd.leases of ISC dhcpd. declNames is the value of use-host-decl-names around the file.
func (r *reader) dhcpd(f *file, declNames bool) error {
	list, err := statements(f)
	if err != nil {
		return err
	}
	return r.dhcpdScope(f, list, declNames)
}

func usesDeclNames(scope []*statement, inherited bool) bool {
	for _, s := range scope {
		if s.keyword() == "use-host-decl-names" {
			return oneOf(strings.ToLower(s.word(1)), "on", "true")
		}
	}
	return inherited
}

func (r *reader) dhcpdScope(f *file, scope []*statement, declNames bool) (err error) {
	declNames = usesDeclNames(scope, declNames)
	for _, s := range scope {
		switch s.keyword() {
		case "lease":
			err = r.dhcpdLease(s)
		case "host":
			err = r.dhcpdHost(s, usesDeclNames(s.block, declNames))
		case "include":
			var inner *file
			if strings.HasSuffix(s.word(1), ".key") { // nobody should have to copy a secret
				r.setting(s.source, "key", s.word(1))
			} else if inner, err = f.include(s.word(1)); err == nil {
				err = r.dhcpd(inner, declNames)
			}
		case "subnet", "subnet6":
			r.dhcpdSetting(s)
			fallthrough
		case "group", "shared-network", "pool":
			err = r.dhcpdScope(f, s.block, declNames)
		default:
			// Without its semicolon, a statement takes in the declaration after it.
			if s.block != nil && slices.ContainsFunc(s.words, patterns("lease host subnet group shared-network").match) {
				return fmt.Errorf("%s: a semicolon is missing before the next declaration", s.source)
			}
			r.dhcpdSetting(s)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *reader) dhcpdSetting(s *statement) {
	name, value := s.keyword(), strings.ReplaceAll(strings.Join(s.words[1:], " "), `"`, "")
	switch {
	case name == "use-host-decl-names", name == "ddns-update-style" && value == "none":
		return
	case name == "not":
		r.skip(s.source, api.ImportSetting, "not "+value, unsupported)
		return
	case name == "range":
		value = strings.ReplaceAll(strings.TrimPrefix(value, "dynamic-bootp "), " ", "-")
	case name == "subnet":
		bits, _ := net.IPMask(net.ParseIP(s.word(3)).To4()).Size()
		value = fmt.Sprint(s.word(1), "/", bits)
	case strings.HasPrefix(name, "ia-"): // a binary identifier follows
		value = ""
	case strings.HasPrefix(name, "option "):
		_, value, _ = strings.Cut(value, " ")
	}
	r.setting(s.source, name, value)
}

// identify reads a statement that says which machine a lease or a host is for. It reports whether s is one.
func identify(e *api.ForeignEntry, s *statement) (ok bool, err error) {
	switch last := s.words[len(s.words)-1]; s.keyword() {
	case "hardware":
		if len(s.words) > 3 {
			return true, usertext.NotA("a MAC with a semicolon after it", strings.Join(s.words[2:], " "))
		}
		if !strings.EqualFold(s.word(1), "ethernet") {
			e.Skip = skipNotEthernet
		}
		return true, setMAC(e, s.word(2))
	case "uid", "option dhcp-client-identifier":
		if last[0] == '"' {
			last = hex.EncodeToString([]byte(unquote(last)))
		}
		return true, setClientID(e, last)
	}
	return false, nil
}

func (r *reader) dhcpdLease(lease *statement) error {
	e, state, reserved := api.ForeignEntry{Source: lease.source}, "active", false
	if err := setAddr(&e, lease.word(1)); err != nil {
		return fmt.Errorf("%s: %w", e.Source, err)
	}
	for _, s := range lease.block {
		_, err := identify(&e, s)
		switch s.keyword() {
		case "ends":
			e.Expires, err = dhcpdTime(s)
		case "binding":
			state = strings.ToLower(s.word(2))
		case "abandoned":
			state = "abandoned"
		case "reserved":
			reserved = true
		case "client-hostname":
			e.Hostname = s.word(1)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", s.source, err)
		}
	}
	switch {
	case state == "abandoned":
		e.Skip = skipDeclined
	case !oneOf(state, "active", "bootp", "reserved"):
		e.Skip = skipEnded
	case e.MAC == "":
		e.Skip = skipNotEthernet
	}
	r.journalLease(e)
	// A reserved lease stays with its machine after it ends.
	host := &dhcpdHost{name: "lease " + e.Addr.String()}
	r.dynamicHosts[host.name] = host
	if reserved && e.MAC != "" && e.Addr.Is4() {
		host.entries = []api.ForeignEntry{{Source: e.Source, Addr: e.Addr, MAC: e.MAC}}
		r.hosts = append(r.hosts, host)
	}
	return nil
}

// dhcpdTime reads "never", "epoch SECONDS" or "WEEKDAY DATE TIME" in UTC, after a keyword.
func dhcpdTime(s *statement) (spec.Time, error) {
	if s.word(1) == "never" {
		return api.Never, nil
	}
	t, err := time.Parse("2006/1/2 15:4:5", s.word(2)+" "+s.word(3))
	end := t.Unix()
	if s.word(1) == "epoch" {
		end, err = strconv.ParseInt(s.word(2), 10, 64)
	}
	if err != nil || len(s.words) > 4 {
		return 0, usertext.NotA("a time", strings.Join(s.words[1:], " "))
	}
	return min(spec.Time(end), api.Never), nil
}

func (r *reader) dhcpdHost(decl *statement, declName bool) error {
	e, host := api.ForeignEntry{Source: decl.source}, &dhcpdHost{name: decl.word(1)}
	defer r.forOneMachine(len(r.Skipped))
	var addrs []string
	for _, s := range decl.block {
		switch identifies, err := identify(&e, s); {
		case err != nil:
			return fmt.Errorf("%s: %w", s.source, err)
		case identifies:
		case s.keyword() == "fixed-address":
			addrs = s.words[1:]
		case s.keyword() == "option host-name" && len(s.words) == 3:
			e.Hostname = cmp.Or(e.Hostname, s.word(2))
		case s.keyword() == "ddns-hostname" && len(s.words) == 2:
			e.Hostname = s.word(1)
		case oneOf(s.keyword(), "deny", "ignore") && s.word(1) == "booting":
			e.Skip = skipIgnored
		case s.keyword() == "deleted":
			e.Skip = "host " + host.name + " was deleted"
			fallthrough
		case s.keyword() == "dynamic":
			r.dynamicHosts[host.name] = host
		default:
			r.dhcpdSetting(s)
		}
	}
	if declName {
		e.Hostname = cmp.Or(e.Hostname, host.name)
	}
	if e.MAC+e.ClientID == "" {
		e.Skip = cmp.Or(e.Skip, "it has neither a MAC nor a client identifier")
	}
	if len(addrs) == 0 {
		e.Skip = cmp.Or(e.Skip, skipNoAddr)
		host.entries = append(host.entries, e)
	}
	for _, addr := range addrs {
		e := e
		if !dotted().MatchString(addr) {
			e.Skip = "its address is the name " + addr + ": `nodectl reserve add ADDRESS MAC`"
		} else if err := setAddr(&e, addr); err != nil {
			return fmt.Errorf("%s: %w", e.Source, err)
		}
		host.entries = append(host.entries, e)
	}
	r.understood++
	r.hosts = append(r.hosts, host)
	return nil
}

// completeHosts adds the reservations of the hosts. A change by OMAPI is in the lease file, and replaces the other
// declarations of its name.
func (r *reader) completeHosts() {
	for _, h := range r.hosts {
		if cmp.Or(r.dynamicHosts[h.name], h) == h {
			r.Reservations = append(r.Reservations, h.entries...)
		}
	}
}
