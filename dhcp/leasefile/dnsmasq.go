package leasefile

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/BurntSushi/toml"

	"nodenet/api"
	"nodenet/config/usertext"
	"nodenet/spec"
)

var (
	comment   = regexp.MustCompile(`(^|\s)#.*`)
	option    = regexp.MustCompile(`^([a-z][a-z0-9-]*)\s*(?:=\s*(.*))?$`)
	digits    = regexp.MustCompile(`^\d+$`)
	leaseTime = regexp.MustCompile(`^(\d+[smhdwSMHDW]?|infinite)$`)
	dotted    = regexp.MustCompile(`^\d+(\.\d*)+$`)
	// hardware has the type in front, unless that is Ethernet. Six groups with hyphens are a MAC too.
	hardware = regexp.MustCompile(`^(?i:([0-9a-f]{1,2})-)?([^:]*:.*)$`)
	hyphens  = regexp.MustCompile(`^(?i:[0-9a-f]{2}(-[0-9a-f]{2}){5})$`)
)

// references are the options that name other files with reservations.
var references = []string{"conf-file", "conf-dir", "conf-script", "dhcp-hostsfile", "dhcp-hostsdir", "read-ethers"}

// dnsmasq reads a file of leases, a configuration, a file for dhcp-hostsfile, or /etc/ethers.
func (r *reader) dnsmasq(f *file) error {
	for i, line := range strings.Split(f.text, "\n") {
		if err := r.dnsmasqLine(f, f.at(i+1), line); err != nil {
			return fmt.Errorf("%s: %w", f.at(i+1), err)
		}
	}
	return nil
}

func (r *reader) dnsmasqLine(f *file, source, line string) error {
	line = strings.TrimSpace(comment.ReplaceAllString(line, ""))
	words, opt := strings.Fields(line), option.FindStringSubmatch(line)
	switch {
	case line == "" || slices.Contains([]string{"duid", "vendorclass", "agent-info"}, words[0]):
	case digits.MatchString(words[0]):
		return r.dnsmasqLease(f, source, words)
	case opt != nil && opt[1] == "dhcp-host":
		return r.host(source, strings.Split(opt[2], ","))
	case opt != nil && slices.Contains(references, opt[1]):
		r.warnf("%s: %s is not followed: name those files too, if they have reservations", source, line)
	case opt != nil:
	case strings.Contains(line, ",") && !strings.Contains(line, "="):
		return r.host(source, strings.Split(line, ","))
	case len(words) == 2 && strings.Count(words[0], ":") == 5:
		return r.host(source, words)
	default:
		return errors.New("neither a lease nor a setting of dnsmasq, Pi-hole or Kea: " +
			"`nodectl lease import --help` lists their files")
	}
	return nil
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
	r.Leases = append(r.Leases, e)
	return err
}

// setHardware reads [TYPE-]ADDRESS.
func setHardware(e *api.ForeignEntry, s string) error {
	m := hardware.FindStringSubmatch(s)
	switch {
	case strings.HasSuffix(s, "-") || m != nil && m[1] != "" && strings.TrimPrefix(m[1], "0") != "1":
		e.Skip = "its hardware address is not one of Ethernet"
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
func (r *reader) host(source string, fields []string) error {
	e := api.ForeignEntry{Source: source}
	var macs []string
	for _, s := range fields {
		var err error
		s = strings.Trim(strings.TrimSpace(s), `"`)
		switch prefix, id, _ := strings.Cut(s, ":"); {
		case s == "" || s[0] == '[' || leaseTime.MatchString(s) || s == "id:*":
		case id != "" && slices.Contains([]string{"set", "tag", "net"}, prefix):
		case s == "ignore":
			e.Skip = "nodenet cannot ignore a machine: it will get an address"
		case strings.EqualFold(prefix, "id") && strings.Contains(id, ":"):
			err = setClientID(&e, id)
		case strings.EqualFold(prefix, "id") && id != "":
			e.ClientID = hex.EncodeToString([]byte(id))
		case strings.Contains(s, ":") || hyphens.MatchString(s):
			err = setHardware(&e, s)
			macs = append(macs, e.MAC)
		case dotted.MatchString(s):
			err = setAddr(&e, s)
		default:
			e.Hostname = s
		}
		if err != nil {
			return err
		}
	}
	if !e.Addr.IsValid() {
		e.Skip = cmp.Or(e.Skip, "it has no IPv4 address")
	}
	if len(macs) > 1 && e.Skip == "" {
		e.MAC, r.shared[len(r.Reservations)] = macs[0], macs
	}
	r.Reservations = append(r.Reservations, e)
	return nil
}

// pihole reads pihole.toml of Pi-hole 6, which has values of dhcp-host and whole lines for its dnsmasq.
func (r *reader) pihole(f *file) error {
	var config struct {
		DHCP struct{ Hosts []string }
		Misc struct {
			Lines []string `toml:"dnsmasq_lines"`
			Dir   bool     `toml:"etc_dnsmasq_d"`
		}
	}
	if _, err := toml.Decode(f.text, &config); err != nil {
		return fmt.Errorf("%s: %w", f.name, err)
	}
	for i, value := range config.DHCP.Hosts {
		source := fmt.Sprintf("%s: dhcp.hosts %d", f.name, i+1)
		if value = strings.TrimSpace(comment.ReplaceAllString(value, "")); value == "" {
			continue
		}
		if err := r.host(source, strings.Split(value, ",")); err != nil {
			return fmt.Errorf("%s: %w", source, err)
		}
	}
	for i, line := range config.Misc.Lines {
		source := fmt.Sprintf("%s: misc.dnsmasq_lines %d", f.name, i+1)
		if err := r.dnsmasqLine(f, source, line); err != nil {
			return fmt.Errorf("%s: %w", source, err)
		}
	}
	if config.Misc.Dir {
		r.warnf("%s: etc_dnsmasq_d is not followed: name the files in /etc/dnsmasq.d too, if they have reservations",
			f.name)
	}
	return nil
}
