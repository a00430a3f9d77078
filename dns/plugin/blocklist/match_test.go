package blocklist

import (
	"context"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin/plugintest"
	"nodenet/internal/state"
	"nodenet/spec"
)

const tablet, laptop = "192.168.1.20", "192.168.1.30"

// household is a filter whose clock a test sets.
type household struct {
	t      *testing.T
	now    time.Time
	filter Filter
	view   *state.View
}

func newHousehold(t *testing.T, s *state.DNS) *household {
	h := &household{t: t, now: time.Date(2027, 1, 4, 12, 0, 0, 0, time.UTC), view: state.NewView(state.View{DNS: s}, nil, nil)}
	clock := func() time.Time { return h.now }
	h.filter.Lists = New(Options{Logger: slog.New(slog.DiscardHandler), HostTime: clock, ClusterTime: clock})
	t.Cleanup(h.filter.Lists.Wait)
	h.step(0)
	for _, b := range s.Blocklists {
		h.filter.Lists.Refresh(t.Context(), []string{b.Name})
	}
	return h
}

func (h *household) step(d time.Duration) {
	h.now = h.now.Add(d)
	h.filter.Lists.Derive(h.t.Context(), h.view, true)
}

func (h *household) ask(client, question string) *wire.Msg {
	q := plugintest.Query(h.t, question)
	q.Client = netip.AddrPortFrom(netip.MustParseAddr(client), 1)
	m, err := h.filter.Serve(context.Background(), q, plugintest.Records(h.t, q.Name+" 3600 IN A 192.0.2.1\n"+q.Name+" 3600 IN AAAA 2001:db8::1"))
	must(h.t, err)
	return m
}

// wants checks the A records of names.
func (h *household) wants(client, want, names string) {
	h.t.Helper()
	for name := range strings.FieldsSeq(names) {
		if got := plugintest.Data(h.ask(client, name+" A")); got != want {
			h.t.Errorf("%s for %s at %s: %s, want %s", name, client, h.now.Format(time.DateTime), got, want)
		}
	}
}

const blocked, resolved = "0.0.0.0", "192.0.2.1"

func listOf(t *testing.T, b spec.Blocklist, text string) spec.Blocklist {
	b.Source = filepath.Join(t.TempDir(), "list")
	must(t, os.WriteFile(b.Source, []byte(text), 0o600))
	b.Complete()
	return b
}

// The order is that of Pi-hole's manual, "Domain Database: Priorities".
func TestExactNamesAndRegexps(t *testing.T) {
	h := newHousehold(t, &state.DNS{DNSSettings: spec.DNSSettings{
		Blocklists: []spec.Blocklist{
			listOf(t, spec.Blocklist{Name: "ads", Syntax: spec.SyntaxPihole}, "tv.test\nads.search.test\nsearch.test\nok1.test"),
			listOf(t, spec.Blocklist{Name: "good", Syntax: spec.SyntaxPihole, Allow: true}, "track1.test\nexact.test\n@@||cdn.test^"),
		},
		Rules: []spec.DNSRule{
			{Name: "|search.test^", Allow: true}, {Name: "|exact.test^"}, {Name: "|ok2.test^"}, {Name: `/^ok\d/`, Allow: true},
			{Name: `/^track\d/`}, {Name: `/^six\./$dnstype=AAAA`}, {Name: `/test$/$invert`, Groups: []string{"kids"}},
			{Name: "|again.test^"}, {Name: "again.test", Allow: true},
		},
		Groups: []spec.ClientGroup{{Name: "kids", Clients: []string{tablet}}},
	}})
	h.wants(laptop, blocked, "tv.test ads.search.test exact.test track2.test")
	h.wants(laptop, resolved, "apps.tv.test search.test www.exact.test ok1.test ok2.test track1.test track3.cdn.test "+
		"six.test again.test other.example")
	h.wants(tablet, blocked, "other.example")
	if got := plugintest.Data(h.ask(laptop, "six.test AAAA")); got != "::" {
		t.Errorf("a rule for AAAA: %s", got)
	}
}

func TestBypassIsDenied(t *testing.T) {
	const canaries = "use-application-dns.net mask.icloud.com mask-h2.icloud.com"
	s := spec.DNSSettings{Rules: []spec.DNSRule{{Name: "use-application-dns.net"}, {Name: "icloud.com", Allow: true}},
		Groups: []spec.ClientGroup{{Name: "admins", Clients: []string{laptop}, Unfiltered: true}}}
	h := newHousehold(t, &state.DNS{DNSSettings: s})
	h.wants(tablet, "NXDOMAIN", canaries)
	h.wants(laptop, resolved, canaries)

	s.Rules = []spec.DNSRule{{Name: "ads.test"}, {Name: "mask.icloud.com", Allow: true}}
	newHousehold(t, &state.DNS{DNSSettings: s}).wants(tablet, resolved, "mask.icloud.com")
	s.Options = []spec.DNSOptions{{AllowBypass: true}}
	newHousehold(t, &state.DNS{DNSSettings: s}).wants(tablet, resolved, canaries)
}

func TestBedtime(t *testing.T) {
	bedtime := []string{"bedtime"}
	s := &state.DNS{DNSSettings: spec.DNSSettings{
		Groups: []spec.ClientGroup{{Name: "bedtime", Clients: []string{tablet}, BlockAll: true,
			Schedule: []string{"mon 20:00-07:00"}, TimeZone: "Europe/Berlin"}},
		Rules: []spec.DNSRule{{Name: "ads.test"}, {Name: "shop.test", Allow: true}, {Name: "school.test", Allow: true, Groups: bedtime}},
	}}
	h := newHousehold(t, s)
	h.wants(tablet, resolved, "games.test")
	if ttl := h.ask(tablet, "games.test A").Answer[0].Header().Ttl; ttl > 10 {
		t.Errorf("the tablet may cache a name for %d s, into its bedtime", ttl)
	}
	h.step(7 * time.Hour)
	h.wants(tablet, blocked, "games.test shop.test")
	h.wants(tablet, resolved, "www.school.test nas.home.arpa")
	h.wants(laptop, resolved, "games.test")

	pause := func(group string) {
		paused := *s
		paused.Pauses = []state.DNSPause{{Group: group, From: spec.TimeOf(h.now), Until: spec.TimeOf(h.now.Add(time.Hour))}}
		h.view = state.NewView(state.View{DNS: &paused}, nil, nil)
		h.step(0)
	}
	pause("")
	h.wants(laptop, resolved, "ads.test")
	h.wants(tablet, blocked, "games.test")
	pause("bedtime")
	h.wants(tablet, resolved, "games.test")
	h.wants(tablet, blocked, "ads.test")
	h.step(time.Hour)
	h.wants(tablet, blocked, "games.test")
	h.step(10 * time.Hour)
	h.wants(tablet, resolved, "games.test")
	h.step(-time.Hour) // NTP sets the clock back
	h.wants(tablet, blocked, "games.test")
}

func TestPauseAndClockSteps(t *testing.T) {
	noon := spec.TimeOf(time.Date(2027, 1, 4, 12, 0, 0, 0, time.UTC))
	for step, want := range map[time.Duration]string{0: resolved, 14 * time.Hour: blocked, -14 * time.Hour: blocked} {
		h := newHousehold(t, &state.DNS{DNSSettings: spec.DNSSettings{Rules: []spec.DNSRule{{Name: "ads.test"}}},
			Pauses: []state.DNSPause{{From: noon, Until: noon + 300}}})
		h.step(step)
		h.wants(laptop, want, "ads.test")
	}
}

// The neighbour table learns a client only by Discover, and forgets it again, as on a node that is on standby.
func TestFirstQueryOfAStranger(t *testing.T) {
	const mac = "02:00:00:00:00:20"
	h := newHousehold(t, &state.DNS{DNSSettings: spec.DNSSettings{
		Groups: []spec.ClientGroup{{Name: "kids", Clients: []string{mac}}},
		Rules:  []spec.DNSRule{{Name: "games.test", Groups: []string{"kids"}}},
	}})
	var neighbors map[string][]netip.Addr
	lookups := 0
	h.filter.Lists = New(Options{
		Neighbors: func() (map[string][]netip.Addr, error) { return neighbors, nil },
		Discover: func(_ context.Context, client netip.Addr) bool {
			lookups++
			neighbors = map[string][]netip.Addr{mac: {client}}
			return true
		},
	})
	for round := 1; round <= 2; round++ {
		neighbors = nil
		h.filter.Lists.resolved = time.Time{} // a poll is due
		h.step(0)
		h.wants(tablet, blocked, "games.test www.games.test")
		if lookups != round {
			t.Errorf("%d lookups in %d rounds", lookups, round)
		}
	}
}
