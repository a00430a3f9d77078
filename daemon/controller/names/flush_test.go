package names

import (
	"context"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"nodenet/api"
	"nodenet/dns"
	"nodenet/internal/state"
	"nodenet/test/harness/fake"
)

func TestFlushName(t *testing.T) {
	for text, want := range map[string]string{
		"":                            "",
		"WWW.Example.com":             "www.example.com.",
		"_sip._tcp.example.com.":      "_sip._tcp.example.com.",
		"bücher.example":              "xn--bcher-kva.example.",
		"5.0/25.2.0.192.in-addr.arpa": "5.0/25.2.0.192.in-addr.arpa.",
	} {
		if got, err := flushName(text); got != want || err != nil {
			t.Errorf("%q is %q, %v, want %q", text, got, err, want)
		}
	}
	for text, want := range map[string]string{
		"*.example.com":       "wildcard",
		"192.0.2.7":           "7.2.0.192.in-addr.arpa",
		"https://example.com": "not a domain name",
		"example.com/page":    "not a domain name",
		"a..example":          "not a domain name",
		"a b":                 "not a domain name",
	} {
		if _, err := flushName(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: error %v, want %q", text, err, want)
		}
	}
}

// flushPeers respond with 7, unless they have an error.
type flushPeers struct {
	fake.NoPeers
	errs map[state.NodeID]error
}

func (p flushPeers) Call(_ context.Context, to state.NodeID, _ string, _ []byte) ([]byte, error) {
	if err := p.errs[to]; err != nil {
		return nil, err
	}
	return state.Encode(7)
}

func TestFlushReportsEachNode(t *testing.T) {
	env := fake.New(t)
	ids, live := map[string]state.NodeID{}, map[state.NodeID]state.Live{}
	for i, name := range []string{"well", "frozen", "dead"} {
		ids[name] = env.Peer(state.Node{Name: name, Advertise: netip.AddrFrom4([4]byte{192, 0, 2, byte(i + 1)})}, env.Config)
		live[ids[name]] = state.Live{State: state.Alive, Since: time.Now()}
	}
	live[ids["dead"]] = state.Live{State: state.Dead, Since: time.Now()}
	env.Store.SetLiveness(live)
	env.Peers = flushPeers{errs: map[state.NodeID]error{
		ids["frozen"]: context.DeadlineExceeded,
	}}
	server, err := dns.New(dns.Options{})
	if err != nil {
		t.Fatal(err)
	}
	nodes, err := New(Options{Env: env.Env, DNS: server}).Flush(t.Context(), api.DNSFlush{})
	if err != nil {
		t.Fatal(err)
	}
	type result struct {
		Flushed int
		Code    string
	}
	got := map[string]result{}
	for _, n := range nodes {
		got[n.Node] = result{n.Flushed, n.Code}
	}
	want := map[string]result{"node1": {}, "well": {Flushed: 7},
		"frozen": {Code: api.CodeNoAnswer}, "dead": {Code: api.CodeNoAnswer}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}
