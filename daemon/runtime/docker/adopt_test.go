package docker

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/api"
	"nodenet/spec"
)

// Each container has its own result, and none gets into a network that could give its
// address to another one.
func TestAdopt(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "docker.sock")
	containers := map[string]string{
		"bad":    `"HostConfig": {"NetworkMode": "bridge"}, "NetworkSettings": {"Networks": {"bridge": {"IPAddress": "172.17.0.3"}}}`,
		"clash":  `"HostConfig": {"NetworkMode": "old"}, "NetworkSettings": {"Networks": {"old": {"IPAddress": "10.244.0.9"}}}`,
		"clash6": `"NetworkSettings": {"Networks": {"old": {"IPAddress": "172.18.0.2", "GlobalIPv6Address": "fd00::9"}}}`,
		"dns":    `"HostConfig": {"DNS": ["192.0.2.53", "10.96.5.5"]}`,
		"host":   `"HostConfig": {"NetworkMode": "host"}`,
		"member": `"NetworkSettings": {"Networks": {"pods": {"IPAddress": "10.244.0.7"}}}`,
		"ports": `"HostConfig": {"PortBindings": {"80/tcp": [{"HostPort": ""}]}},
			"NetworkSettings": {"Networks": {"shop": {"IPAddress": "172.19.0.2"}}}`,
		"sidecar": `"HostConfig": {"NetworkMode": "container:web"}`,
		"web":     `"NetworkSettings": {"Networks": {"bridge": {"IPAddress": "172.17.0.2"}}}`,
	}
	var mu sync.Mutex
	var connected []string
	mux := http.NewServeMux()
	mux.HandleFunc("GET /containers/json", func(w http.ResponseWriter, _ *http.Request) {
		var list []string
		for name := range containers {
			list = append(list, fmt.Sprintf(`{"Id": %q, "Names": ["/%s"]}`, name, name))
		}
		slices.Sort(list)
		fmt.Fprintf(w, "[%s]", strings.Join(list, ","))
	})
	mux.HandleFunc("GET /containers/{id}/json", func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		text := containers[r.PathValue("id")]
		if slices.Contains(connected, r.PathValue("id")) {
			text = `"NetworkSettings": {"Networks": {"pods": {"IPAddress": "10.244.0.8"}}}`
		}
		fmt.Fprintf(w, "{%s}", text)
	})
	mux.HandleFunc("GET /networks/pods", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"Name": "pods", "Driver": "nodenet"}`)
	})
	mux.HandleFunc("GET /networks/bridge", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"Name": "bridge", "Driver": "bridge"}`)
	})
	mux.HandleFunc("POST /networks/pods/connect", func(w http.ResponseWriter, r *http.Request) {
		b := make([]byte, 1000)
		n, _ := r.Body.Read(b)
		mu.Lock()
		defer mu.Unlock()
		if !strings.Contains(string(b[:n]), `"Container":"web"`) {
			w.WriteHeader(http.StatusInternalServerError)
			fmt.Fprint(w, `{"message": "no"}`)
			return
		}
		connected = append(connected, "web")
	})
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	srv := &http.Server{Handler: mux}
	go srv.Serve(l) //nolint:errcheck // ends with the test
	t.Cleanup(func() { srv.Close() })

	a := adoption{client: newClient(socket), runtime: "Docker", missing: "make it",
		network: &spec.Network{Name: "pods", Prefix: prefix("10.244.0.0/16"), Prefix6: prefix("fd00::/112")},
		outside: Outside{Hides: func(_ *spec.Network, a netip.Addr) bool { return prefix("10.96.0.0/12").Contains(a) }},
		connect: func(_ *container, connect func() error) error { return connect() }}
	results := func(names ...string) (out []string) {
		for _, r := range a.run(t.Context(), names) {
			out = append(out, strings.TrimSpace(fmt.Sprintf("%s: %s%s", r.Container, r.Result, r.Error)))
		}
		return out
	}
	same := []string{
		"clash: its address on the network old is in the range of pods: choose another network",
		"clash6: its address on the network old is in the range of pods: choose another network",
		"dns: its name server 10.96.5.5 is an outside address in the cluster's ranges, which containers on pods do not reach: " +
			"give it another one first",
		"host: not connected: its network is host", "member: is connected already",
		"ports: Docker chose its published ports, and could not show those after its next start: give it fixed ports, " +
			"or choose a network without IPv6 whose name comes later in the alphabet",
		"sidecar: not connected: its network is container:web",
	}
	a.dryRun = true
	want := slices.Concat([]string{"bad: would be connected"}, same, []string{"web: would be connected"})
	if diff := cmp.Diff(want, results()); diff != "" || len(connected) > 0 {
		t.Errorf("dry run, connected %v (-want +got)\n%s", connected, diff)
	}
	a.dryRun = false
	want = slices.Concat([]string{"bad: no"}, same, []string{"web: connected"})
	if diff := cmp.Diff(want, results()); diff != "" {
		t.Errorf("(-want +got)\n%s", diff)
	}
	for network, want := range map[string]string{
		"bridge": "web: Docker has a network bridge of its own, with the driver bridge",
		"apps":   "web: Docker does not have the network apps: make it",
	} {
		a.network = &spec.Network{Name: network}
		if got := results("web"); !slices.Equal(got, []string{want}) {
			t.Errorf("network %s: %q, want %q", network, got, want)
		}
	}
	a.client = newClient(socket + ".none")
	if got := a.run(t.Context(), nil); !slices.Equal(got, []api.Adopted(nil)) {
		t.Errorf("without Docker: %v", got)
	}
}

// Which network has the default route, and with it the ports, depends on the version of Docker.
func TestTakesPorts(t *testing.T) {
	dual := prefix("fd00::/112")
	for name, c := range map[string]struct {
		adoption    adoption
		other, want string
	}{
		"later by name":      {adoption{network: &spec.Network{Name: "pods"}}, `{}`, "stay"},
		"first by name":      {adoption{network: &spec.Network{Name: "apps"}}, `{}`, "move"},
		"alone with IPv6":    {adoption{network: &spec.Network{Name: "pods", Prefix6: dual}}, `{}`, "move"},
		"alone without IPv6": {adoption{network: &spec.Network{Name: "apps"}}, `{"GlobalIPv6Address": "fd01::2"}`, "stay"},
		"internal":           {adoption{network: &spec.Network{Name: "apps", Internal: true}}, `{}`, "stay"},
		"28, first by name":  {adoption{network: &spec.Network{Name: "apps"}, hasPriorities: true}, `{}`, "stay"},
		"28, with IPv6":      {adoption{network: &spec.Network{Name: "pods", Prefix6: dual}, hasPriorities: true}, `{}`, "move"},
		"28, both with IPv6": {adoption{network: &spec.Network{Name: "apps", Prefix6: dual}, hasPriorities: true},
			`{"GlobalIPv6Address": "fd01::2"}`, "stay"},
		"29.4.1": {adoption{network: &spec.Network{Name: "apps", Prefix6: dual}, keepsGateway: true}, `{}`, "stay"},
	} {
		var web container
		if err := json.Unmarshal([]byte(`{"HostConfig": {"PublishAllPorts": true},
			"NetworkSettings": {"Networks": {"bridge": `+c.other+`}}}`), &web); err != nil {
			t.Fatal(err)
		}
		if got := c.adoption.takesPorts(&web); got != (c.want == "move") {
			t.Errorf("%s: takes the ports: %v, want them to %s", name, got, c.want)
		}
	}
}

func TestObeysPriorities(t *testing.T) {
	versions := []string{"", "dev", "26.1.5+dfsg1", "28.5.2+dfsg4", "29.4.0", "29.4.1", "29.10.0-rc.1", "30.0.0"}
	got := slices.DeleteFunc(versions, func(v string) bool { return !obeysPriorities(v) })
	if diff := cmp.Diff([]string{"29.4.1", "29.10.0-rc.1", "30.0.0"}, got); diff != "" {
		t.Errorf("(-want +got)\n%s", diff)
	}
}
