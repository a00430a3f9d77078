package docker

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"nodenet/spec"
	"nodenet/test/harness/needs"
)

func TestOnlyOutsidePeersPreventAdoption(t *testing.T) {
	needs.Root(t, "enters a network namespace")
	socket := filepath.Join(t.TempDir(), "docker.sock")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /networks/{driver}", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, `{"Driver": %q}`, r.PathValue("driver"))
	})
	srv := &http.Server{Handler: mux}
	go srv.Serve(l) //nolint:errcheck // ends with the test
	t.Cleanup(func() { srv.Close() })

	var c container
	if err := json.Unmarshal([]byte(`{"NetworkSettings": {"Networks": {"bridge": {"IPAddress": "172.17.0.2"},
		"nodenet": {"IPAddress": "10.245.0.2"}, "macvlan": {"IPAddress": "192.0.2.2"}}}}`), &c); err != nil {
		t.Fatal(err)
	}
	c.State.Pid = os.Getpid()
	for name, tt := range map[string]struct {
		local, peers, refusedFor string
		scans                    int
	}{
		"beyond the ranges":          {local: "172.17.0.2", peers: "203.0.113.1"},
		"removed VIPs":               {local: "172.17.0.2", peers: "10.96.0.20 10.96.0.21", scans: 1},
		"from another network":       {local: "10.245.0.2", peers: "10.96.0.20", scans: 1},
		"outside machine":            {local: "172.17.0.2", peers: "10.96.0.20 10.100.0.5", refusedFor: "10.100.0.5", scans: 1},
		"outside machine by macvlan": {local: "192.0.2.2", peers: "10.100.0.6", refusedFor: "10.100.0.6", scans: 1},
	} {
		scans := 0
		a := adoption{client: newClient(socket), network: &spec.Network{Name: "pods"}, outside: Outside{
			Hides: func(_ *spec.Network, a netip.Addr) bool { return prefix("10.96.0.0/12").Contains(a) },
			Peers: func() map[netip.Addr]bool {
				scans++
				return map[netip.Addr]bool{netip.MustParseAddr("10.100.0.5"): true}
			},
			Connections: func(yield func(local, peer netip.AddrPort)) error {
				for peer := range strings.FieldsSeq(tt.peers) {
					yield(netip.MustParseAddrPort(tt.local+":40000"), netip.MustParseAddrPort(peer+":80"))
				}
				return nil
			},
		}}
		refusedFor := ""
		if err := a.checkPeers(t.Context(), &c); err != nil {
			refusedFor, _, _ = strings.Cut(strings.TrimPrefix(err.Error(), "its peer "), " ")
		}
		if refusedFor != tt.refusedFor || scans != tt.scans {
			t.Errorf("%s: refused for %q after %d scans, want %q after %d", name, refusedFor, scans, tt.refusedFor, tt.scans)
		}
	}
}
