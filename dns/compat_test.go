package dns

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/config"
)

func TestDeviations(t *testing.T) {
	const pasted = "example.org {\n bind 192.0.2.1\n any\n whoami\n%s}\n"
	const remains = "Nodefile:1: no line changes these differences from CoreDNS: %s; see docs/reference/dns-coredns.md"
	ofAny := fmt.Sprintf(remains, "zone transfers, the records of `any`")
	for text, want := range map[string][]string{
		"": nil,
		strings.Replace(pasted, "%s", "coredns_compat\n", 1): {ofAny},
		strings.Replace(pasted, "%s", "cluster\n", 1):        nil,
		". {\n coredns_compat\n bind lo\n hosts\n}": {fmt.Sprintf(remains,
			"the authority section, zone transfers, classes other than IN, the host's own name in /etc/hosts")},
		strings.Replace(pasted, "%s", "", 1): {"Nodefile:1: example.org: unlike in CoreDNS, `whoami` has the address " +
			"in the answer section; for CoreDNS's behavior, add `coredns_compat`", ofAny},
		". {\n coredns_compat\n bind lo\n acl {\n allow\n }\n proxy . 192.0.2.1\n cache\n}": {
			fmt.Sprintf(remains, "header flags, the authority section, zone transfers, what `cache` keeps"),
		},
	} {
		if diff := cmp.Diff(want, Deviations(servers(t, text))); diff != "" {
			t.Errorf("%q:\n%s", text, diff)
		}
	}
}

// The notices about addresses and clients stay until a line settles them.
func TestDeviationsOfAccess(t *testing.T) {
	type notices struct{ bind, acl bool }
	for lines, want := range map[string]notices{
		"":                                       {bind: true, acl: true},
		"coredns_compat":                         {bind: true, acl: true},
		"bind lo":                                {acl: true},
		"acl {\n block net 192.0.2.9\n}":         {bind: true, acl: true},
		"acl {\n block type AXFR\n}":             {bind: true, acl: true},
		"acl example.org {\n allow\n}":           {bind: true, acl: true},
		"acl {\n allow net 10.0.0.0/8\n drop\n}": {bind: true},
		"acl {\n allow type * net *\n}":          {bind: true},
	} {
		said := strings.Join(Deviations(servers(t, ". {\n"+lines+"\n forward . 192.0.2.1\n}")), "\n")
		got := notices{bind: strings.Contains(said, "add `bind "), acl: strings.Contains(said, "add `acl ")}
		if got != want {
			t.Errorf("with %q: %+v, want %+v", lines, got, want)
		}
	}
}

func TestUnsetVariableIsOneError(t *testing.T) {
	env := config.Env{Hostname: "node1", CheckServers: Validate}
	for _, text := range []string{". {\n forward . {$UP}\n}", ". {\n cache {\n {$UP}\n }\n}", "{$UP}:53 {\n whoami\n}"} {
		_, err := config.Parse("Nodefile", strings.NewReader(text), env)
		if err == nil || !strings.Contains(err.Error(), "variable UP is not set") || strings.Contains(err.Error(), "\n") {
			t.Errorf("%q: %q", text, err)
		}
	}
}

// A guest gets no private name from an upstream, whatever the block says.
func TestCompatKeepsGuestsOut(t *testing.T) {
	up := newUpstream(t, says("A 192.0.2.1"))
	text := ". {\n coredns_compat\n local\n forward . " + up.Addr.String() + "\n}"
	s := running(t, Options{Servers: servers(t, text)}, testView())
	if got := answers(ask(t, s, "db.corp", "A")); got != "192.0.2.1" {
		t.Errorf("a trusted client gets %s", got)
	}
	q := newQuery(s.live.Load().main, asking("db.corp.", nil), client, "udp")
	q.Guest = "guests"
	if _, _, r := s.resolve(t.Context(), q); answers(r) != "NXDOMAIN" {
		t.Errorf("a guest gets %s", answers(r))
	}
}

func TestCodeOfUnservedName(t *testing.T) {
	for line, want := range map[string]string{"": "REFUSED", "coredns_compat": "SERVFAIL"} {
		text := ". {\n " + line + "\n template IN A example.org {\n answer \"example.org. CNAME example.net.\"\n }\n}"
		s := running(t, Options{Servers: servers(t, text)}, testView())
		if got := answers(ask(t, s, "example.net", "A")); got != want {
			t.Errorf("with %q: %s, want %s", line, got, want)
		}
		if r := ask(t, s, "example.org", "A"); r.Rcode != 0 || len(r.Answer) != 1 {
			t.Errorf("with %q, an alias to that name gets %s", line, answers(r))
		}
	}
}

func TestDeviationsAreNoProblems(t *testing.T) {
	up := newUpstream(t, says("A 192.0.2.1"))
	pasted := servers(t, fmt.Sprintf(".:%d {\n cache\n forward . %s\n}", freePort(t), up.Addr))
	if len(Deviations(pasted)) != 4 {
		t.Fatalf("check says %q", Deviations(pasted))
	}
	s := running(t, Options{Servers: pasted}, testView(), addr("127.0.4.1"))
	waitFor(t, "the socket", func() bool { return len(s.Status().Listening) == 1 })
	if problems := s.Status().Problems; len(problems) > 0 {
		t.Errorf("problems: %v", problems)
	}
}
