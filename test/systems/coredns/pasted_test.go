package coredns

import (
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
	"testing"

	wire "github.com/miekg/dns"
)

// These mean the same without any added line.
func TestSystemPasted(t *testing.T) {
	b := newBench(t)
	for name, c := range map[string]struct {
		corefile string
		queries  []query
	}{
		"one block for each provider": {
			". { ; forward . 127.0.0.1:5301 [::1]:5302 { ; policy sequential ; failover SERVFAIL ; } ; } ; " +
				".:5301 { ; forward . " + publicOne + " ; } ; .:5302 { ; forward . " + publicTwo + " ; }",
			[]query{"www.example.net A", "www.example.net A tcp", "fail.example.net A"},
		},
		"a company's reverse names": {
			". { ; forward . " + companyAddr + " ; }",
			[]query{"20.7.31.172.in-addr.arpa PTR", "none.31.172.in-addr.arpa PTR", "db.corp A"},
		},
		"a transfer through loadbalance": {
			"example.org { ; file db.example.org ; transfer { ; to * ; } ; loadbalance ; }", []query{"example.org AXFR tcp"},
		},
		"flags of cached responses": {
			". { ; forward . " + publicOne + " ; cache ; header { ; response clear ra ; } ; }",
			[]query{"www.example.net A", "www.example.net A"},
		},
		"the TTLs of a cache": {
			". { ; forward . " + publicOne + " ; cache { ; success 100 200 60 ; } ; }",
			[]query{"short.example.net A", "long.example.net A", "long.example.net A"},
		},
		"each substring": {
			". { ; forward . " + publicOne + " ; rewrite name substring a. b. ; }", []query{"a.a.example.net A"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			text := lines(c.corefile)
			if found := b.compare(t, text, text, c.queries); len(found) > 0 {
				t.Error(strings.Join(found, "\n"))
			}
		})
	}
}

// CoreDNS's code for a name outside a zone depends on the block's other directives. Few generated Corefiles show that.
func TestSystemNameOutsideZone(t *testing.T) {
	b := newBench(t)
	const zone = "file db.example.org example.org ; "
	for name, directives := range map[string]string{
		"alone":    zone,
		"view":     zone + "view one { ; expr proto() == 'udp' ; } ; ",
		"autopath": zone + "autopath search.conf ; ",
		"template": zone + "autopath search.conf ; template IN A example.net { ; rcode SERVFAIL ; } ; ",
	} {
		t.Run(name, func(t *testing.T) {
			queries := []query{"www.example.net A", "www.a.search.example.net A", "none.a.search.example.net A"}
			if found := b.differences(t, lines(". { ; "+directives+"}"), queries); len(found) > 0 {
				t.Error(strings.Join(found, "\n"))
			}
		})
	}
}

// Without `coredns_compat`, a private name reaches a public upstream only if a `forward` or a block names its zone.
// The exception is older: beside a private upstream, it gets local-use names.
func TestSystemPrivateNamesStay(t *testing.T) {
	b := newBench(t)
	reverse := []query{
		"20.7.31.172.in-addr.arpa PTR", "fail.31.172.in-addr.arpa PTR", "1.1.168.192.in-addr.arpa PTR tcp",
		"1.0.d.f.ip6.arpa PTR edns", "168.192.in-addr.arpa SOA", "split.168.192.in-addr.arpa PTR",
	}
	for n := *seed; n < *seed+uint64(*files); n++ {
		corefile, _ := generate(n, b.dir)
		queries := reverse
		if !regexp.MustCompile(companyAddr + "|corp|:5301").MatchString(corefile) {
			queries = append(slices.Clip(queries), "db.corp A", "nas A", "x.home.arpa A")
		}
		outcomes, err := b.run(t, startNodenet, corefile, queries)
		if err != nil {
			t.Fatal(err)
		}
		for i, o := range outcomes {
			for _, line := range o.upstream {
				if !strings.HasPrefix(line, companyAddr) && strings.Contains(line, " "+o.Question[0].Name+" ") {
					t.Errorf("%s reaches %s with\n%s", queries[i], line, corefile)
				}
			}
		}
	}
}

// The site's resolver knows only some names, and the server behind it would pass the others on.
func TestSystemPrivateReverseNamesStayOnSite(t *testing.T) {
	b := newBench(t)
	const chained = ". { ; forward . " + serverAddr + ":5301 ; } ; "
	const mixed = companyAddr + " " + publicOne + " { ; policy sequential ; failover NXDOMAIN ; }"
	for name, c := range map[string]struct {
		corefile string
		onSite   bool
	}{
		"failover": {corefile: ". { ; forward . " + mixed + " ; }", onSite: true},
		"next": {
			corefile: ". { ; forward . " + companyAddr + " { ; next NXDOMAIN ; } ; forward . " + publicOne + " ; }",
			onSite:   true,
		},
		"except": {
			corefile: ". { ; forward . " + companyAddr + " { ; except in-addr.arpa ; } ; forward . " + publicOne + " ; }",
		},
		"own block for the zone":   {corefile: chained + "in-addr.arpa:5301 { ; forward . " + publicOne + " ; }"},
		"own block without filter": {corefile: chained + ".:5301 { ; local off ; forward . " + publicOne + " ; }"},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := b.run(t, startNodenet, lines(c.corefile), []query{"none.31.172.in-addr.arpa PTR"})
			if err != nil {
				t.Fatal(err)
			}
			var want []string
			if c.onSite {
				want = []string{companyAddr + " none.31.172.in-addr.arpa. IN PTR"}
			}
			if !slices.Equal(got[0].upstream, want) || got[0].Rcode != wire.RcodeNameError {
				t.Errorf("%s, want NXDOMAIN and upstream%q", render(got[0]), want)
			}
		})
	}
}

func TestSystemBindOfCheck(t *testing.T) {
	newBench(t)
	const line = "bind 0.0.0.0 ::"
	const corefile = "example.org:1053 {\nwhoami\n%s\n}\n"
	if _, notices, _ := check(fmt.Sprintf(corefile, "")); !strings.Contains(fmt.Sprint(notices), "add `"+line+"`") {
		t.Errorf("check says %q", notices)
	}
	stop, err := startNodenet(t, fmt.Sprintf(corefile, line))
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	for _, addr := range []string{"127.0.0.1", "::1", serverAddr, otherClient} {
		c := &wire.Client{Timeout: timeout}
		r, _, err := c.Exchange(query("example.org A").message(), net.JoinHostPort(addr, "1053"))
		if err != nil || r.Rcode != wire.RcodeSuccess {
			t.Errorf("at %s: %v, %v", addr, r, err)
		}
	}
}
