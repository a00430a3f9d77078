package dns

import (
	"fmt"
	"strings"
	"testing"

	wire "github.com/miekg/dns"

	"nodenet/config"
	"nodenet/dns/plugin/plugintest"
	"nodenet/internal/state"
	"nodenet/spec"
)

// TestDefaultsOfALAN has the default cache, and changes the cluster's settings while it holds the responses.
func TestDefaultsOfALAN(t *testing.T) {
	up := newUpstream(t, func(r *wire.Msg, _ bool) bool {
		name := r.Question[0].Name
		data := "A 192.168.1.10"
		if strings.HasPrefix(name, "www.") {
			data = "A 192.0.2.1"
		} else if r.Question[0].Qtype == wire.TypeHTTPS {
			data = "HTTPS 1 . ipv6hint=fd00::1"
		}
		r.Answer = []wire.RR{rr(name + " 7200 " + data)}
		return true
	})
	cache := "cache {\n"
	for _, d := range config.DefaultCache().Block {
		cache += d.Name + " " + strings.Join(d.Args, " ") + "\n"
	}
	s, at := serving(t, fmt.Sprintf("cluster_upstreams\nblocklist\n%s}\nforward corp.example %s\nforward . %[2]s", cache, up.Addr))
	var rev uint64
	set := func(settings spec.DNSSettings) {
		rev++
		setView(s, state.NewView(state.View{Rev: rev, DNS: &state.DNS{DNSSettings: settings}}, nil, nil))
		waitFor(t, "the settings", func() bool { return s.Status().Applied == rev })
	}
	wants := func(name string, qtype uint16, want string) {
		t.Helper()
		r := exchangeUDP(t, at, new(wire.Msg).SetQuestion(name, qtype))
		if got := fmt.Sprint(wire.RcodeToString[r.Rcode], r.Answer); !strings.Contains(strings.ReplaceAll(got, "\t", " "), want) {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
	const noData = "NOERROR[]"
	set(spec.DNSSettings{})
	wants("www.example.", wire.TypeA, " 7200 IN A 192.0.2.1")
	wants("evil.example.", wire.TypeA, "192.168.1.10")
	wants("_dns.resolver.arpa.", wire.TypeSVCB, noData)

	set(spec.DNSSettings{Rules: []spec.DNSRule{{Name: "www.example"}}})
	wants("www.example.", wire.TypeA, "0.0.0.0")
	wants("use-application-dns.net.", wire.TypeA, "NXDOMAIN")

	set(spec.DNSSettings{Options: []spec.DNSOptions{{RebindProtection: true, RebindAllow: []string{"plex.example"}}}})
	wants("evil.example.", wire.TypeA, noData)
	wants("evil.example.", wire.TypeHTTPS, noData)
	wants("www.example.", wire.TypeA, "192.0.2.1")
	for _, name := range []string{"x.plex.example.", "nas.corp.example.", "nas.lan."} {
		wants(name, wire.TypeA, "192.168.1.10")
	}
	if got := plugintest.Data(ask(t, s, "evil.example", "A")); got == "192.168.1.10" {
		t.Error("the chain passes a private address")
	}
}
