package traefik

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
)

// crossOrigin returns the status of a response, whether a container sent it, and its headers for CORS.
func crossOrigin(t *testing.T, proxy *http.Client, method, request string, header http.Header) string {
	url, login, _ := strings.Cut(request, " ")
	r, err := http.NewRequest(method, url, nil)
	must(t, err)
	r.Header = header.Clone()
	if user, password, ok := strings.Cut(login, ":"); ok {
		r.SetBasicAuth(user, password)
	}
	resp, err := proxy.Do(r)
	must(t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	must(t, err)
	text := fmt.Sprint(resp.StatusCode)
	if resp.StatusCode/100 == 3 {
		text = "redirect"
	}
	text += fmt.Sprint(" container:", strings.HasPrefix(string(body), "api:"))
	for _, name := range slices.Sorted(maps.Keys(resp.Header)) {
		if name == "Vary" || strings.HasPrefix(name, "Access-Control-") {
			text += fmt.Sprintf(" [%s: %s]", name, strings.Join(resp.Header[name], ","))
		}
	}
	return text
}

// keptAlive spares the test several hundred handshakes.
func keptAlive(t *testing.T, addr netip.Addr) *http.Client {
	c := &http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, "tcp", netip.AddrPortFrom(addr, 443).String())
			}}}
	t.Cleanup(c.CloseIdleConnections)
	return c
}

func TestSystemCORSAndBurstAsTraefik(t *testing.T) {
	enterNetwork(t)
	s := readSite(t, "testdata/cors.txtar")
	s.startContainers(t)
	reference := s.startTraefik(t, 0)
	reference.load(t, s)
	traefik := keptAlive(t, reference.addr)
	nodenet := keptAlive(t, s.startNodenet(t, 0).addr)
	var headers []http.Header
	for _, origin := range []string{"", "https://app.test", "https://a.preview.test", "https://app.test.example", "null"} {
		headers = append(headers, http.Header{"Origin": {origin}},
			http.Header{"Origin": {origin}, "Access-Control-Request-Method": {"PUT"}, "Access-Control-Request-Headers": {"x-a"}})
	}
	for request := range strings.SplitSeq(strings.TrimSpace(s.files["cross-origin"]), "\n") {
		for _, method := range []string{http.MethodGet, http.MethodOptions} {
			for _, h := range headers {
				theirs, ours := crossOrigin(t, traefik, method, request, h), crossOrigin(t, nodenet, method, request, h)
				if theirs != ours {
					t.Errorf("%s %s %v\nTraefik: %s\nnodenet: %s", method, request, h, theirs, ours)
				}
			}
		}
	}
	for line := range strings.Lines(s.files["bursts"]) {
		words := strings.Fields(line)
		for name, proxy := range map[string]*http.Client{"Traefik": traefik, "nodenet": nodenet} {
			for i, want := range words[1:] {
				if got := crossOrigin(t, proxy, http.MethodGet, words[0], http.Header{}); !strings.HasPrefix(got, want) {
					t.Errorf("request %d for %s at %s: %s, want %s", i+1, words[0], name, got, want)
				}
			}
		}
	}
}
