package blocklist

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"testing"

	"nodenet/spec"
)

// TestPublicOnly has a dialer that leads every address to one mock, and notes which were asked for.
func TestPublicOnly(t *testing.T) {
	mock := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if to := r.URL.Query().Get("to"); to != "" {
			http.Redirect(w, r, "http://"+to+"/", http.StatusFound)
			return
		}
		fmt.Fprintln(w, "ads.test")
	}))
	defer mock.Close()
	const public = "203.0.113.7"
	names := map[string]string{"lists.test": public, "nas.test": "192.168.1.10", "both.test": "10.0.0.1 " + public}
	refused := []string{"nas.test", "127.0.0.1", "0.0.0.0", "10.1.2.3", "169.254.1.1", "100.64.0.1", "[::1]", "[fd00::1]",
		"[fe80::1]", "[::ffff:10.0.0.1]", "[64:ff9b::a00:1]", "[2002:a00:1::]", "[2001:db8:1::5]", "224.0.0.1"}
	sources := map[string]string{"lists.test": "", "both.test": "", "lists.test/?to=both.test": ""}
	for _, host := range refused {
		sources[host] = "only from public addresses"
		sources["lists.test/?to="+host] = "only from public addresses"
	}
	for source, want := range sources {
		var dialed sync.Map
		l := New(Options{Logger: slog.New(slog.DiscardHandler),
			Inside: netip.MustParsePrefix("2001:db8:1::/64").Contains,
			Lookup: func(_ context.Context, host string) (addrs []netip.Addr) {
				for a := range strings.FieldsSeq(names[host]) {
					addrs = append(addrs, netip.MustParseAddr(a))
				}
				return addrs
			},
			Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
				dialed.Store(address, true)
				return new(net.Dialer).DialContext(ctx, network, mock.Listener.Addr().String())
			}})
		t.Cleanup(l.Wait)
		b := spec.Blocklist{Name: "ads", Source: "http://" + source, PublicOnly: true}
		b.Complete()
		l.Derive(t.Context(), viewOf(spec.DNSSettings{Blocklists: []spec.Blocklist{b}}), true)
		if got := l.problems(t); !strings.Contains(got, want) || l.blocks("ads.test.") != (want == "") {
			t.Errorf("%s: %q, want %q", source, got, want)
		}
		dialed.Delete(public + ":80")
		for address := range dialed.Range {
			t.Errorf("%s: connected to %s", source, address)
		}
	}
}
