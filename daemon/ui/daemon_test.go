package ui

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/daemon/diag/findings"
	"nodenet/internal/health"
	"nodenet/spec"
)

const secret = "0123456789abcdefghij"

// madeUp returns the answers, by path, of a healthy cluster in which each service has three backends.
func madeUp(nodes, services int) map[string]any {
	addr := func(first byte, i int) netip.Addr { return netip.AddrFrom4([4]byte{10, first, byte(i >> 8), byte(i)}) }
	st := &api.Status{Node: "node1", NodeID: "1", Cluster: "made-up", Synced: true, Advertise: addr(0, 1)}
	for i := 2; i <= nodes; i++ {
		st.Peers = append(st.Peers, api.Peer{Name: fmt.Sprint("node", i), ID: fmt.Sprint(i), State: alive, Address: addr(0, i),
			Path: &api.Path{Reached: true, RTT: spec.Duration(time.Duration(i%40+1) * time.Millisecond)}})
	}
	var endpoints []api.Endpoint
	for i := range services {
		s := api.Service{Ready: 3, Total: 3, Service: spec.Service{Name: fmt.Sprint("s", i), Namespace: "apps",
			VIP: addr(96, i+1), Ports: []spec.ServicePort{{Protocol: "tcp", Port: 80}}}}
		for j := 3 * i; j < 3*i+3; j++ {
			e := api.Endpoint{ID: fmt.Sprint("e", j), Name: fmt.Sprint("w", j), Namespace: "apps", Network: "pods",
				Node: fmt.Sprint("node", j%nodes+1), Addrs: []netip.Addr{addr(244, j+1)}, Ready: true, Serving: true,
				Labels: map[string]string{"app": s.Name}}
			endpoints = append(endpoints, e)
			s.Backends = append(s.Backends, api.ServiceBackend{Addr: e.Addrs[0], Name: e.Name, Endpoint: e.ID, Ready: true})
		}
		st.Services = append(st.Services, s)
	}
	answers := map[string]any{api.PathStatus: st, api.PathEndpoints: endpoints}
	for _, path := range []string{api.PathDoctorPassive, api.PathStatusAll, api.PathLeases, api.PathIngress, api.PathCertificates,
		api.PathPolicies, api.PathNames, api.PathEvents, api.PathTraffic, api.PathHistory, api.PathReserved} {
		answers[path] = nil
	}
	return answers
}

// handlerFor returns the page of a daemon with these answers.
func handlerFor(t *testing.T, o Options, answers map[string]any) http.Handler {
	t.Helper()
	if st, ok := answers[api.PathStatus].(*api.Status); ok && st.Problems == nil {
		reports := []health.Report{findings.Nodes(st.Peers, "its ports are open", time.Now()), findings.Services(st.Services, st.Peers)}
		judged := *st
		judged.Problems = new(health.Registry).Collect(reports, time.Time{})
		answers = maps.Clone(answers)
		answers[api.PathStatus] = &judged
	}
	mux := http.NewServeMux()
	for path, v := range answers {
		mux.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(v) })
	}
	socket := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	daemon := &httptest.Server{Listener: l, Config: &http.Server{Handler: mux}}
	daemon.Start()
	t.Cleanup(daemon.Close)
	ctx, cancel := context.WithCancel(context.Background())
	t.Cleanup(cancel)
	o.Client, o.Secret, o.Command = api.NewClient(socket), secret, []string{"nodectl"}
	return New(ctx, o)
}

// call sends a request with headers in pairs. It is a POST if it has a body.
func call(h http.Handler, url, body string, headers ...string) (status int, answer string) {
	r := httptest.NewRequest(http.MethodGet, url, strings.NewReader(body))
	if body != "" {
		r.Method = http.MethodPost
		r.Header.Set("Content-Type", "application/json")
	}
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	b, _ := io.ReadAll(w.Body)
	return w.Code, string(b)
}

const home = "http://localhost/" + secret + "/"

func pageAt(t *testing.T, h http.Handler, query string) (p page) {
	t.Helper()
	_, answer := call(h, home+"api/page?"+query, "")
	if err := json.Unmarshal([]byte(answer), &p); err != nil {
		t.Fatalf("%s: %v: %s", query, err, answer)
	}
	return p
}
