package apply_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/state"
	"nodenet/spec"
)

const dnsFile = `dns_upstream . {
    server https://dns.example/Zq7 192.0.2.53
    bootstrap 192.0.2.1
}
dns_group kids {
    client 52:54:00:12:34:5a tablet
}
dns_blocklist games {
    source https://Zq7@lists.example/games?id=Zq7
    group kids
    refresh 24h
}
dns_rule allow a.example
dns_rule block a.example {
    group kids
}
dns_log on {
    keep 24h
}
`

func dnsChanges(action string) (all []string) {
	for _, title := range []string{"upstream .", "group kids", "blocklist games", "rule a.example", "rule a.example@kids",
		"log on"} {
		all = append(all, action+" dns_"+title)
	}
	return all
}

func (c *cluster) command(text string, remove ...string) (*api.Applied, error) {
	return c.Command(c.t.Context(), c.request("", "", text).Objects, remove)
}

func dnsCommand(text string, remove ...string) command {
	return func(c *cluster) error { _, err := c.command(text, remove...); return err }
}

func TestDNSFile(t *testing.T) {
	c := open(t)
	typed := strings.NewReplacer("a.example", "*.A.Example.", "52:54:00:12:34:5a tablet", "Tablet 52-54-00-12-34-5A tablet",
		"refresh 24h", "", "keep 24h", "").Replace(dnsFile)
	if a := c.apply("home", "", typed, dnsChanges("add")...); strings.Contains(fmt.Sprint(a), "Zq7") {
		t.Errorf("the response has a credential: %v", a)
	}
	if got := c.export(); got != dnsFile {
		t.Errorf("export:\n%s", got)
	}
	settings := c.View().DNS
	c.apply("home", "prune", dnsFile)
	c.apply("home", "", strings.ReplaceAll(dnsFile, "24h", "1d"))
	if c.run(dnsCommand(dnsFile), addName("192.0.2.1")); c.View().DNS != settings {
		t.Error("equal settings are a new pointer")
	}
	c.apply("home", "", strings.ReplaceAll(dnsFile, "Zq7", "new"), "change dns_upstream .", "change dns_blocklist games")
	c.refused("home", "prune", "dns_rule block a.example { group kids }", "needs the group kids")
	c.apply("home", "prune force", "", dnsChanges("remove")...)
}

func TestDNSCommands(t *testing.T) {
	c := open(t)
	c.apply("home", "", dnsFile, dnsChanges("add")...)
	var many string
	for i := range 60 {
		many += fmt.Sprintf("dns_group g%d\n", i)
	}
	for want, refused := range map[string]command{
		"did you mean games?":  dnsCommand("dns_rule block b.example", "dns_blocklist gmes"),
		"needs the group kids": dnsCommand("", "dns_group kids"),
		"needs the group kid:": dnsCommand("dns_rule block b.example { group kid }"),
		"blocklist rm games`":  dnsCommand("", "dns_group kids"),
		"rm a.example@kids`":   dnsCommand("", "dns_group kids", "dns_blocklist games"),
		"contradicts":          dnsCommand("dns_group tv\ndns_rule allow a.example { group tv kids }"),
		"the limit is 60":      dnsCommand(many),
	} {
		if err := refused(c); err == nil || !strings.Contains(err.Error(), want) || c.export() != dnsFile {
			t.Errorf("want no change and %q, got %v", want, err)
		}
	}
	c.Peer(state.Node{Name: "own", Features: state.Features(), DNS: &state.NodeDNS{Forwards: true},
		Advertise: netip.MustParseAddr("192.0.2.12")}, c.Config)
	a, err := c.command("dns_rule block a.example")
	c.must(err)
	c.warns(a, "`nodectl apply` of home undoes this")
	c.warns(a, "no effect on own: add `blocklist`")
	a, err = c.command("dns_upstream lan { server 192.0.2.12 }")
	c.must(err)
	c.warns(a, "queries loop")
	if a, err = c.command("dns_upstream lan { server 192.0.2.12:5335 }"); err != nil || len(a.Warnings) > 0 {
		t.Errorf("got %v, %v", a, err)
	}
}

func TestDNSConcurrentCommands(t *testing.T) {
	a, b := split(t, dnsCommand("dns_group kids"))
	a.run(dnsCommand("dns_rule block a.example { group kids }"))
	b.run(dnsCommand("dns_rule block b.example", "dns_group kids"))
	heal(a, b)
	a.run(dnsCommand("dns_rule block c.example"))
	if got := a.Status().Line().Detail; len(a.View().DNS.Rules) != 3 || !strings.Contains(got, "needs the group kids") {
		t.Errorf("status %q with\n%s", got, a.export())
	}
}

func TestDNSFileErrors(t *testing.T) {
	for text, want := range map[string]string{
		"dns_upstream .":                                 "write 1 to 15 servers",
		"dns_upstream . { server 0.0.0.0 }":              "no server can have",
		"dns_upstream 192.0.2.0 { server ::1 }":          "not a prefix",
		"dns_upstream . {\nserver ::1\nbootstrap ::2\n}": "no server has a host name",
		"dns_blocklist a":                                "no source",
		"dns_blocklist a { source hosts.txt }":           "absolute path",
		"dns_blocklist a { source http://a/?(hidden) }":  "placeholder",
		"dns_rule deny a.example":                        "block",
		"dns_rule block https://a.example/":              "not a domain name",
		"dns_rule block 192.0.2.1":                       "not a domain name",
		"dns_rule block .":                               "not a domain name",
		"dns_rule block a\ndns_rule allow A":             "keep one",
		"dns_group a { client 192.0.2.300 }":             "not an address",
		"dns_group a { client 52-54-00-12-34 }":          "MAC",
		"dns_log on { keep 8d }":                         "from 1m to 7d",
	} {
		_, err := config.ParseObjects("file", strings.NewReader(text), config.Env{})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: want %q, got %v", text, want, err)
		}
	}
}

func TestDNSHints(t *testing.T) {
	c := open(t)
	r := spec.Reservation{Network: "home", Addr: netip.MustParseAddr("192.0.2.7"), Name: "tablet"}
	c.Put(state.Put(state.Cluster, state.KindReservation, r.Key(), r))
	for _, tc := range []struct{ text, want string }{
		{"dns_group kids { client tablet tablte 192.0.2.9 }", "known as tablte yet"},
		{"dns_group kids { client tablte TV.lan. }", "known as tv.lan yet"},
		{"dns_rule block a.example\ndns_rule block youtube", "such as youtube.com"},
	} {
		a, err := c.command(tc.text)
		c.must(err)
		c.warns(a, tc.want)
	}
}
