package ingress

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"nodenet/internal/state"
)

// TestVouchedHeadersCannotBeForged sends each spelling by each protocol through the other routes to the backends.
func TestVouchedHeadersCannotBeForged(t *testing.T) {
	backend := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body) // the trailers follow
		for _, h := range []http.Header{r.Header, r.Trailer} {
			for _, name := range slices.Sorted(maps.Keys(h)) {
				if slices.Contains(h[name], "forged") {
					fmt.Fprint(w, name, " ")
				}
			}
		}
	}))
	backend.Config.Protocols = new(http.Protocols)
	backend.Config.Protocols.SetHTTP1(true)
	backend.Config.Protocols.SetUnencryptedHTTP2(true)
	backend.Start()
	t.Cleanup(backend.Close)
	at := netip.MustParseAddrPort(backend.Listener.Addr().String())
	_, sso := backendServer(t, func(http.ResponseWriter, *http.Request) {})
	v := declared(t, []string{"a.test/admin web; forward_auth sso/check; auth_header Remote-User Authorization",
		"a.test web", "twin.test twin", "staff.test web; forward_auth sso/check; auth_header Remote-Name"},
		service("web", 80, at), service("twin", 80, at), service("sso", 80, sso))
	_, plain := front(t, v)
	secure, h2 := secureFront(t, v)
	t.Cleanup(http.DefaultClient.CloseIdleConnections)

	for _, host := range []string{"a.test", "twin.test", "staff.test"} {
		for _, kind := range []string{"HTTP/1", "upgrade", "HTTP/2", "gRPC"} {
			client, url := http.DefaultClient, plain.URL
			if kind == "HTTP/2" || kind == "gRPC" {
				client, url = h2, "https://"+secure
			}
			r, _ := http.NewRequest("POST", url, io.MultiReader(strings.NewReader("of unknown length")))
			r.Host = host
			r.Trailer = http.Header{"X-Sum": {"forged"}}
			for _, name := range []string{"Remote-User", "Remote_user", "Remote.user", "X.real.ip"} {
				r.Header[name] = []string{"forged"}
				r.Trailer[name] = []string{"forged"}
			}
			r.Header["REMOTE-USER"] = []string{"forged"}
			r.Header.Set("Authorization", "forged")
			switch kind {
			case "upgrade":
				r.Header.Set("Connection", "Upgrade")
				r.Header.Set("Upgrade", "websocket")
			case "gRPC":
				r.Header.Set("Content-Type", "application/grpc")
			}
			answer, err := client.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			got, _ := io.ReadAll(answer.Body)
			answer.Body.Close()
			if want := "Authorization X-Sum "; string(got) != want {
				t.Errorf("%s by %s: the backend got %q, want %q", host, kind, got, want)
			}
		}
	}
}

func TestVouchedHeadersFollowBackends(t *testing.T) {
	at := func(name, addr, endpoint string) *state.ServiceView {
		s := service(name, 80, netip.MustParseAddrPort(addr))
		s.Backends[0].Endpoint = endpoint
		return s
	}
	services := []*state.ServiceView{at("web", "10.0.0.1:80", "c/eth0"), at("port", "10.0.0.1:9000", ""),
		at("network", "10.1.0.1:80", "c/eth1"), at("other", "10.0.0.2:80", "d/eth0")}
	services[0].Backends[0].Ready = false
	var endpoints []*state.EndpointView
	for _, id := range []string{"c/eth0", "c/eth1", "d/eth0"} {
		endpoints = append(endpoints, &state.EndpointView{Endpoint: &state.Endpoint{ID: id}})
	}
	routes := declared(t, []string{"a.test web; forward_auth sso/check; auth_header Remote-User",
		"port.test port", "network.test network", "other.test other"}).Ingress
	for _, r := range new(Planner).Plan(state.NewView(state.View{Ingress: routes}, endpoints, services)).Routes {
		if removes := slices.Contains(r.Vouched, "Remote-User"); removes == (r.Host == "other.test") {
			t.Errorf("%s removes %v", r.Host, r.Vouched)
		}
	}
}

func TestRequestHeaderReplacesEachSpelling(t *testing.T) {
	_, at := backendServer(t, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.Header["X-Role"], r.Header["X_role"], r.Header["X_debug"])
	})
	_, srv := front(t, declared(t, []string{"a.test web; request_header X-Role guest; request_header X-Debug"}, service("web", 80, at)))
	if _, got, _ := ask(t, srv, "GET", "a.test", "/", nil, "X_Role", "admin", "X_Debug", "1"); got != "[guest] [] []" {
		t.Errorf("the backend got %s", got)
	}
}
