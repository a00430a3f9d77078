package services

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/spec"
	"nodenet/test/harness/scenario"
)

// spread is how the connections of one client are distributed over backend a, on its node, and b, on another.
type spread string

const (
	even    spread = "even"
	mostlyA spread = "mostly a"
	onlyA   spread = "only a"
	onlyB   spread = "only b"
	either  spread = "only a, or only b"
	closed  spread = "closed"
	refused spread = "refused by the command"
)

// settingRow is a line of "Settings at each frontend" in docs/reference/nodefile.md.
type settingRow struct {
	setting, flags string // A and B stand for the backends' addresses
	// ingress is for HTTP and for TLS passthrough, and headless for the weights of SRV records.
	vip, nodePort, external, ingress, headless spread
}

const bothSelected = "--select app=web "

var settingRows = []settingRow{
	{"select", bothSelected, even, even, even, even, even},
	{"backend", "--backend A=8 --backend B", mostlyA, mostlyA, mostlyA, mostlyA, mostlyA},
	{"slow_start", "--backend A --backend B --check tcp --slow-start 1h", mostlyA, mostlyA, mostlyA, mostlyA, mostlyA},
	{"check", bothSelected + "--check 'http /only-a'", onlyA, onlyA, onlyA, onlyA, onlyA},
	{"families", bothSelected + "--families ipv4", even, even, even, even, even},
	{"balance", bothSelected + "--balance source", either, either, either, either, refused},
	{"balance", bothSelected + "--balance maglev", either, either, either, either, refused},
	{"affinity", bothSelected + "--affinity 10m", either, either, either, either, refused},
	{"inside", bothSelected + "--inside local", onlyA, even, even, even, refused},
	{"outside", bothSelected + "--outside local", even, onlyA, onlyA, onlyA, refused},
	{"source", bothSelected + "--source 192.0.2.0/24", even, closed, closed, closed, refused},
	{"nodeport_addresses", bothSelected + "--node-port-addresses 192.0.2.0/24", even, closed, even, even, refused},
}

// A new setting of a service needs a row, unless it only creates a frontend.
func TestEachSettingHasRow(t *testing.T) {
	frontends := []string{"vip", "port", "external", "nodeport", "address", "announce", "health_port"}
	for _, setting := range spec.ServiceSettings {
		hasRow := slices.ContainsFunc(settingRows, func(r settingRow) bool { return r.setting == setting.Name })
		if !hasRow && !slices.Contains(frontends, setting.Name) {
			t.Errorf("%s is not tested at each frontend", setting.Name)
		}
	}
}

// ingress-nginx bypasses a Service's affinity, see https://github.com/kubernetes/ingress-nginx/issues/11864.
func TestSystemSettingsAtEachFrontend(t *testing.T) {
	const nodefile = "network pods 10.244.0.0/16 fd00:244::/112\nservices 10.96.0.0/16 fd00:96::/112\n"
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: nodefile})
	a := s.Workload(1, "a", "--label app=web")
	b := s.Workload(2, "b", "--label app=web")
	serverA := serveName(t, a)
	serverB := serveName(t, b)
	inside := s.Workload(1, "client", "")
	outside := s.Host("visitor", "192.168.1.50")
	outside.Run("ip route add 198.51.100.0/24 via 192.168.1.11")
	addresses := strings.NewReplacer("A", a.Addr, "B", b.Addr)

	for i, row := range settingRows {
		name := fmt.Sprint("s", i)
		add := func(name, flags string) string {
			command := "nodectl service add " + name + " --port http=80:8080 --port https=443:8443 " + flags + " "
			if row.setting == "slow_start" { // a has started before b joins
				s.Run("node1", command+"--check 'http /"+name+"' --backend "+a.Addr)
				s.Eventually("a is checked", time.Minute, func() error { return serverA.requested("/" + name) })
			}
			return command + addresses.Replace(row.flags)
		}
		s.Run("node1", add(name, fmt.Sprintf("--vip 10.96.0.%d --node-port '%d %d' --address 198.51.100.%d",
			100+i, 30000+i, 31000+i, 100+i)))
		s.Run("node1", "nodectl ingress add "+name+".example.com "+name+":80 --allow-http")
		s.Run("node1", "nodectl ingress add "+name+".example.org "+name+":443 --pass-through")
		if headless := add(name+"-dns", "--vip none"); row.headless == refused {
			s.Want(s.Fail("node1", headless), row.setting+" needs a VIP")
		} else {
			s.Run("node1", headless)
		}
	}

	for i, row := range settingRows {
		name := fmt.Sprint("s", i)
		for frontend, c := range map[string]struct {
			from    *scenario.Workload
			to, url string
			want    spread
		}{
			"VIP":              {inside, fmt.Sprintf("10.96.0.%d:80", 100+i), "http://web", row.vip},
			"node port":        {outside, fmt.Sprint("192.168.1.11:", 30000+i), "http://web", row.nodePort},
			"external address": {outside, fmt.Sprintf("198.51.100.%d:80", 100+i), "http://web", row.external},
			"ingress":          {outside, "192.168.1.11:80", "http://" + name + ".example.com", row.ingress},
			"TLS passthrough":  {outside, "192.168.1.11:443", "https://" + name + ".example.org", row.ingress},
		} {
			s.Eventually(row.flags+" at the "+frontend, time.Minute, func() error {
				count, err := visit(c.from, c.to, c.url)
				if c.want == closed && len(count) == 0 {
					return nil
				}
				if err != nil {
					return err
				}
				if row.setting == "families" && count["IPv6"] > 0 {
					return fmt.Errorf("backends of IPv6 are in use: %v", count)
				}
				return c.want.check(count["a"], count["b"])
			})
		}
		if row.headless != refused {
			s.Eventually(row.flags+" in DNS", time.Minute, func() error {
				weights, err := srvWeights(inside, name+"-dns")
				if err != nil {
					return err
				}
				return row.headless.check(weights[a.Addr], weights[b.Addr])
			})
		}
	}

	// The ingress, its trace and exposure agree on `source`.
	s.Want(s.Run("node1", "nodectl ingress trace http://s10.example.com"), `client +192\.0\.2\.0/24`)
	s.Reject(s.Run("node1", "nodectl exposure --node node1 --from 192.168.1.50"), `s10\.example\.`)
	s.Want(s.Run("node1", "nodectl exposure --node node1 --from 192.0.2.7"), `s10\.example\.com`)

	serverB.hangs.Store(true)
	s.Eventually("service show marks an ejection", time.Minute, func() error {
		_, _ = visit(outside, "192.168.1.11:80", "http://s1.example.com") // it ends at the backend that hangs
		if out := s.Run("node1", "nodectl service show s1"); !strings.Contains(out, "ejected") {
			return fmt.Errorf("none in %s", out)
		}
		return nil
	})
	s.Want(s.Run("node1", "nodectl service show s1"), b.Addr+` .*ejected from route s1\.example\.com: it failed probes`)
	s.Want(s.Run("node1", "nodectl service show s1 -o json"), `"ejected": ?"route s1\.example\.com: `)
	s.Reject(s.Run("node1", "nodectl service show s1"), a.Addr+` .*ejected`)
	s.Reject(s.Run("node2", "nodectl service show s1"), `ejected`)
}

// check compares the shares of the two backends. Of 200 connections, 28 % are six standard deviations from a half,
// and from a ninth.
func (want spread) check(a, b int) error {
	var got spread
	switch few := (a + b) * 28 / 100; {
	case a+b == 0:
		got = closed
	case b == 0:
		got = onlyA
	case a == 0:
		got = onlyB
	case b <= few:
		got = mostlyA
	case a > few:
		got = even
	}
	if got == want || want == either && (got == onlyA || got == onlyB) {
		return nil
	}
	return fmt.Errorf("a has %d and b %d, want %s", a, b, want)
}

// application responds with a workload's name, on port 8080 and with TLS on 8443.
type application struct {
	hangs atomic.Bool
	paths sync.Map // that were requested
}

func (n *application) requested(path string) error {
	if _, ok := n.paths.Load(path); !ok {
		return fmt.Errorf("no request for %s", path)
	}
	return nil
}

func serveName(t *testing.T, w *scenario.Workload) *application {
	n := new(application)
	handler := http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		n.paths.Store(r.URL.Path, true)
		if n.hangs.Load() {
			<-r.Context().Done()
			return
		}
		if r.URL.Path == "/only-a" && w.Name != "a" {
			out.WriteHeader(http.StatusServiceUnavailable)
		}
		fmt.Fprint(out, w.Name)
		if strings.HasPrefix(r.RemoteAddr, "[") {
			fmt.Fprint(out, " IPv6")
		}
	})
	for port, start := range map[string]func(*httptest.Server){
		":8080": (*httptest.Server).Start, ":8443": (*httptest.Server).StartTLS,
	} {
		server := &httptest.Server{Config: &http.Server{Handler: handler}}
		if err := w.Do(func() (err error) {
			server.Listener, err = net.Listen("tcp", port)
			return err
		}); err != nil {
			t.Fatal(err)
		}
		start(server)
		t.Cleanup(func() { server.Config.Close() })
	}
	return n
}

// dialFrom connects from a workload's namespace.
func dialFrom(ctx context.Context, w *scenario.Workload, network, to string) (c net.Conn, err error) {
	err = w.Do(func() (err error) {
		c, err = new(net.Dialer).DialContext(ctx, network, to)
		return err
	})
	return c, err
}

// visit opens 200 connections, and counts the words of the responses until the first error or refusal.
func visit(from *scenario.Workload, to, url string) (map[string]int, error) {
	client := http.Client{Timeout: time.Second, Transport: &http.Transport{
		DisableKeepAlives: true,
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true, CurvePreferences: []tls.CurveID{tls.X25519}},
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return dialFrom(ctx, from, network, to)
		},
	}}
	defer client.CloseIdleConnections()
	count := map[string]int{}
	for range 200 {
		response, err := client.Get(url)
		if err != nil {
			return count, err
		}
		body, err := io.ReadAll(response.Body)
		response.Body.Close()
		if err != nil || response.StatusCode == http.StatusForbidden {
			return count, err
		}
		for word := range strings.FieldsSeq(string(body)) {
			count[word]++
		}
	}
	return count, nil
}

// srvWeights returns the weights of a headless service's IPv4 backends, by address.
func srvWeights(from *scenario.Workload, service string) (map[string]int, error) {
	resolver := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return dialFrom(ctx, from, network, "10.96.0.10:53")
	}}
	ctx := context.Background()
	_, records, err := resolver.LookupSRV(ctx, "http", "tcp", service+".default.svc.cluster.local.")
	if err != nil {
		return nil, err
	}
	weights := map[string]int{}
	for _, r := range records {
		addrs, _ := resolver.LookupNetIP(ctx, "ip4", r.Target) // an IPv6 backend has none
		for _, a := range addrs {
			weights[a.Unmap().String()] = int(r.Weight)
		}
	}
	return weights, nil
}
