package spec

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"net/url"
	"path"
	"strings"
	"unicode"

	"nodenet/spec/word"
)

// Blocklist is the subscription to a list of names. Each node fetches the list itself.
type Blocklist struct {
	Name   string `json:"name" cbor:"1,keyasint"`   // Complete derives a missing one from Source
	Source string `json:"source" cbor:"2,keyasint"` // an http or https URL, or an absolute path; see HideSource
	// Allow means that the list's names are exceptions to the other lists.
	Allow bool `json:"allow,omitempty" cbor:"3,keyasint,omitempty"`
	// Groups are those whose clients it applies to; empty: all clients that are in no unfiltered group.
	Groups  []string `json:"groups,omitempty" cbor:"4,keyasint,omitempty"`
	Refresh Duration `json:"refresh" cbor:"5,keyasint"` // Complete makes zero a day
	// Syntax is the program whose reading of the lines counts. Empty: a plain name includes its subdomains, and
	// patterns are skipped.
	Syntax string `json:"syntax,omitempty" cbor:"6,keyasint,omitempty"`
	// PublicOnly refuses downloads from any but public addresses. Lists that the web UI adds have it.
	PublicOnly bool `json:"publicOnly,omitempty" cbor:"7,keyasint,omitempty"`
}

// The values of Blocklist.Syntax.
const (
	SyntaxAdGuard = "adguard"
	SyntaxPihole  = "pihole"
)

// BlocklistSettings are the directives of a dns_blocklist block.
var BlocklistSettings = []Setting[Blocklist]{
	One("source", "URL|FILE", "where each node gets the list", sourceOf, parseSource).
		WithSecret(secretString(HideSource, sourceOf)),
	Flag("allow", "its names are exceptions to the other lists", func(b *Blocklist) *bool { return &b.Allow }),
	groupsSetting(func(b *Blocklist) *[]string { return &b.Groups }),
	One("refresh", "DURATION", "interval between downloads (default 24h)",
		func(b *Blocklist) *Duration { return &b.Refresh }, upToDays(30)),
	One("syntax", "adguard|pihole", "read the lines as that program does: plain names are exact, and adguard has patterns",
		func(b *Blocklist) *string { return &b.Syntax }, word.OneOf(SyntaxAdGuard, SyntaxPihole)),
	Flag("public_only", "download only from public addresses",
		func(b *Blocklist) *bool { return &b.PublicOnly }).AsProtection(),
}

func sourceOf(b *Blocklist) *string { return &b.Source }

var (
	groupName = word.Label("group name", 63)
	listName  = word.Label("list name", 63)
)

func groupsSetting[T any](at func(*T) *[]string) Setting[T] {
	return Each("group", "GROUP...", "only for the clients of this `GROUP`", at, groupName)
}

func parseSource(s string) (string, error) {
	u, err := url.Parse(s)
	switch {
	case len(s) > 2048 || strings.ContainsFunc(s, unicode.IsControl):
		return "", errors.New("has control characters or more than 2048 bytes")
	case path.IsAbs(s):
		return path.Clean(s), nil
	case err == nil && u.Scheme == "file" && u.Host == "" && path.IsAbs(u.Path):
		return parseSource(u.Path)
	case err == nil && (u.Scheme == "http" || u.Scheme == "https") && u.Hostname() != "" && !strings.Contains(s, " "):
		return u.Scheme + s[len(u.Scheme):], nil
	}
	return "", fmt.Errorf("%s: not an http:// or https:// URL, or an absolute path", s)
}

// HideSource masks the login and the query in a Blocklist.Source, valid or not.
func HideSource(source string, mask Mask) string {
	scheme, rest, ok := strings.Cut(source, "://")
	if !ok {
		return source
	}
	authority, _, _ := strings.Cut(rest, "/")
	if _, err := url.Parse(source); err != nil { // a password may have a slash
		authority = rest
	}
	if i := strings.LastIndexByte(authority, '@'); i > 0 {
		rest = mask(rest[:i]) + rest[i:]
	}
	return scheme + "://" + HideQuery(rest, mask)
}

// BlocklistName returns the default name for a source: its publisher, its file and a checksum, since many lists are
// called hosts.txt. A new password does not change it.
func BlocklistName(source string) string {
	source = normal(source, parseSource)
	publisher, file := "", source
	if u, err := url.Parse(source); err == nil && u.Host != "" {
		u.User = nil
		source, publisher, file = u.String(), u.Hostname(), u.Path
		if publisher == "raw.githubusercontent.com" {
			publisher, _, _ = strings.Cut(strings.TrimPrefix(file, "/"), "/")
		}
	}
	name := word.AsLabel(publisher + " " + strings.TrimSuffix(path.Base(file), path.Ext(file)))
	return word.AsLabel(fmt.Sprintf("%.40s %04x", name, uint16(crc32.ChecksumIEEE([]byte(source)))))
}

// Key returns the record key.
func (b *Blocklist) Key() string { return b.Name }

// Complete implements DNSObject.
func (b *Blocklist) Complete() {
	b.Name, b.Source = normal(cmp.Or(b.Name, BlocklistName(b.Source)), listName), normal(b.Source, parseSource)
	b.Groups, b.Refresh = normalSet(b.Groups, groupName), cmp.Or(b.Refresh, aDay)
}

// Validate returns what is wrong with a complete subscription, or nil.
func (b *Blocklist) Validate() error {
	if b.Source == "" {
		return errors.New("no source: write the list's URL or absolute path")
	}
	if b.PublicOnly && path.IsAbs(b.Source) {
		return errors.New("a list with public_only needs an http:// or https:// URL, not a file")
	}
	_, err := listName(b.Name)
	return cmp.Or(err, validateDNS(b, BlocklistSettings))
}

// ClientGroup names DNS clients, for lists, rules and pauses of their own.
type ClientGroup struct {
	Name string `json:"name" cbor:"1,keyasint"`
	// Clients are addresses, prefixes, MACs with colons, and host names of leases or reservations, in lower case.
	Clients []string `json:"clients,omitempty" cbor:"2,keyasint,omitempty"`
	// Unfiltered exempts them from the lists and rules that have no group.
	Unfiltered bool `json:"unfiltered,omitempty" cbor:"3,keyasint,omitempty"`
	// BlockAll blocks every name but local ones and those that the group's own rules and lists allow.
	BlockAll bool `json:"blockAll,omitempty" cbor:"4,keyasint,omitempty"`
	// Schedule has the times at which the clients are members, see ParsePeriod. Empty: always.
	Schedule []string `json:"schedule,omitempty" cbor:"5,keyasint,omitempty"`
	TimeZone string   `json:"timeZone,omitempty" cbor:"6,keyasint,omitempty"` // of Schedule; empty: each node's own
}

const (
	maxGroupClients = 1000
	maxPeriods      = 50
)

// ClientGroupSettings are the directives of a dns_group block.
var ClientGroupSettings = []Setting[ClientGroup]{
	Each("client", "CLIENT...", "an address, a prefix, a MAC or a host name",
		func(g *ClientGroup) *[]string { return &g.Clients }, parseClient),
	Flag("unfiltered", "exempt the clients from lists and rules without a group",
		func(g *ClientGroup) *bool { return &g.Unfiltered }),
	Flag("block_all", "block every name but local ones and those that this group allows",
		func(g *ClientGroup) *bool { return &g.BlockAll }),
	scheduleSetting,
	One("time_zone", "ZONE", "time zone of the schedule, such as Europe/Berlin",
		func(g *ClientGroup) *string { return &g.TimeZone }, parseTimeZone),
}

func parseClient(s string) (string, error) {
	if p, err := word.PrefixOrAddr(s); err == nil || strings.Contains(s, "/") {
		return Text(p), err
	}
	if mac, err := word.MAC(s); err == nil || word.LikeMAC(s) {
		return mac, err
	}
	if name, err := word.Domain(strings.ReplaceAll(s, "_", "-")); err == nil && (word.IsLabel(name) || path.Ext(name)[1] > '9') { // not 192.0.2.300
		return name, nil
	}
	return "", fmt.Errorf("%q: not an address, a prefix, a MAC or a host name", s)
}

// Key returns the record key.
func (g *ClientGroup) Key() string { return g.Name }

// Complete implements DNSObject.
func (g *ClientGroup) Complete() {
	g.Name, g.Clients = normal(g.Name, groupName), normalSet(g.Clients, parseClient)
	g.Schedule = normalSet(g.Schedule, parsePeriodText)
}

// Validate returns what is wrong with a complete group, or nil.
func (g *ClientGroup) Validate() error {
	if len(g.Clients) > maxGroupClients {
		return fmt.Errorf("%d clients: a group has at most %d, write prefixes", len(g.Clients), maxGroupClients)
	}
	if len(g.Schedule) > maxPeriods {
		return fmt.Errorf("a schedule has at most %d times", maxPeriods)
	}
	_, err := groupName(g.Name)
	return cmp.Or(err, validateDNS(g, ClientGroupSettings))
}
