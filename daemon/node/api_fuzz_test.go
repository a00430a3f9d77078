package node

import (
	"bytes"
	"context"
	"errors"
	"io"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/internal/control"
	"nodenet/lb/hostfw"
	"nodenet/lb/nft"
	"nodenet/spec"
)

// apiSeeds are requests that get beyond the decoder, and some that should not.
var apiSeeds = map[string][]string{
	"POST /v1/services":  {`{"name":"web","namespace":"apps","ports":[{"protocol":"tcp","port":80}]}`, `{"name":"web","ports":[{"port":0}]}`},
	"POST /v1/backends":  {`{"service":"web.apps","backend":{"addr":"192.0.2.7","port":80,"weight":-1}}`},
	"POST /v1/admin":     {`{"service":"web.apps","backend":"x","drain":true,"deadline":"-5s"}`},
	"POST /v1/trust":     {`{"prefix":"192.0.2.0/24","deny":true}`, `{"prefix":"192.0.2.1/24"}`, `{"node":"nope"}`},
	"DELETE /v1/trust":   {"?key=192.0.2.0/24"},
	"POST /v1/handover":  {`{"ports":[80,443]}`},
	"POST /v1/publishes": {`{"protocol":"tcp","hostPort":8080,"last":8070,"target":"10.244.0.2","port":80}`, `{"target":"192.0.2.1"}`},
	"POST /v1/policies":  {`{"name":"a","namespace":"b","ingress":[{"ports":[{"protocol":"tcp","port":9,"last":1}]}]}`},
	"POST /v1/firewall":  {`{"names":["nope"]}`, `{"remove":true,"dryRun":true}`},
	"POST /v1/attach": {`{"name":"a","interfaces":[{"network":"pods","mode":"ipam","addrs":[{"prefix":"10.244.0.9/32"}]},{"network":"pods","mode":"ipam"}]}`,
		`{"interfaces":[{"network":"pods"}],"define":[{"name":"x","prefix":"::/0"}]}`, `{"interfaces":[{"network":"pods","mode":"ipam","mac":"x","addrs":[{"prefix":""}]}]}`},
	"POST /v1/detach":        {`{"name":"a"}`, `{"id":"../../x"}`},
	"POST /v1/check":         {`{"id":"a","netns":"/proc/1/ns/net"}`},
	"POST /v1/names":         {`{"name":"a.example","type":"A","target":"192.0.2.1"}`, `{"name":"..","type":"CNAME","target":""}`},
	"POST /v1/dns/query":     {`{"name":"web","from":"10.244.0.9"}`, `{"name":"a..b","type":"ANY"}`},
	"POST /v1/dns/trace":     {`{"name":"web.apps.svc.cluster.local.","type":"TYPE65535"}`},
	"POST /v1/dns/wait":      {`{"name":"web","timeout":"1ms"}`, `{"name":"web","timeout":"-1ms"}`},
	"POST /v1/dns/top":       {`{"interval":"1ms","rows":1}`, `{"rows":-1}`},
	"POST /v1/node/forget":   {`{"node":"node1"}`, `{"node":"","quarantine":"-1h"}`},
	"POST /v1/secret/rotate": {`{"evict":["nope"]}`, `{"timeout":"10000h"}`},
	"POST /v1/token":         {`{"ttl":"1h"}`, `{"ttl":"-1s"}`},
	"POST /v1/snapshot":      {`{"secret":true}`},
	"GET /v1/ipam/explain":   {"?addr=10.244.0.9", "?addr=::"},
	"GET /v1/lb/trace":       {"?from=10.244.0.9&to=10.96.0.10:53&protocol=udp&slot=1", "?from=::1&to=1.2.3.4:5"},
	"GET /v1/policies/test":  {"?from=10.244.0.9&to=web.apps&port=80&protocol=tcp", "?port=-1"},
	"GET /v1/service":        {"?name=web.apps", "?name=."},
	"GET /v1/wait":           {"?converged=true&timeout=1ms", "?timeout=1"},
	"DELETE /v1/services":    {"?key=web.apps"},
	"DELETE /v1/publishes":   {"?key=8080/tcp"},
	"DELETE /v1/policies":    {"?key=a"},
	"DELETE /v1/names":       {"?key=a.example"},
}

// noHost keeps the requests away from the interfaces and firewalls of this machine.
type noHost struct{}

func (noHost) Attach(context.Context, *spec.Attachment) error         { return nil }
func (noHost) Detach(context.Context, ...string) error                { return nil }
func (noHost) Names(string) (map[string]string, error)                { return nil, nil }
func (noHost) CheckAttached(context.Context, *spec.Attachment) error  { return nil }
func (noHost) Exists(string) bool                                     { return true }
func (noHost) Unplug(string, string) error                            { return nil }
func (noHost) MAC(string, string) (string, error)                     { return "", nil }
func (noHost) TakeOver(string, netip.Addr) string                     { return "" }
func (noHost) MTU(string) int                                         { return 1500 }
func (noHost) InUse(context.Context, *spec.Interface) (string, error) { return "", nil }
func (noHost) Unplugged() <-chan string                               { return nil }
func (noHost) Inspect() (rs nft.Ruleset, err error)                   { return rs, nil }
func (noHost) Firewalls() ([]hostfw.FirewallState, error)             { return nil, nil }
func (noHost) SetFirewalls([]string)                                  {}
func (noHost) Integrate([]string, bool, bool) ([]string, error)       { return nil, nil }
func (noHost) AwaitCheck(context.Context)                             {}
func (noHost) Integrated() []string                                   { return nil }

// FuzzAPI: whatever is sent to a route of the control API, it answers, and a request
// that it refuses has changed no record.
func FuzzAPI(f *testing.F) {
	routes := slices.Sorted(maps.Keys((&Node{}).routes()))
	routes = slices.DeleteFunc(routes, func(r string) bool { // these try out this kernel
		return r == "GET "+api.PathDoctor || r == "GET "+api.PathDoctorPassive
	})
	for i, route := range routes {
		junk := []string{"?name=%00&key=%ff&addr=x&to=x"}
		if strings.HasPrefix(route, "POST") {
			junk = []string{"", "null", `{"x":1}`}
		}
		for _, seed := range append(apiSeeds[route], junk...) {
			f.Add(uint8(i), seed)
		}
	}
	f.Fuzz(func(t *testing.T, i uint8, input string) {
		n := newTestNode(t)
		n.attachments.Links, n.rules.LB, n.attachments.Filtered = noHost{}, noHost{}, nil
		socket := filepath.Join(t.TempDir(), "s")
		srv, err := control.Listen(socket, n.routes(), n.Log)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go srv.Run(ctx)
		method, path, _ := strings.Cut(routes[int(i)%len(routes)], " ")
		query, body := "", input
		if q, ok := strings.CutPrefix(input, "?"); ok {
			values, _ := url.ParseQuery(q)
			query, body = "?"+values.Encode(), ""
		}
		client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true,
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
				return (&net.Dialer{}).DialContext(ctx, "unix", socket)
			}}}
		// Some requests wait for something, for as long as the caller does.
		wait, stop := context.WithTimeout(ctx, 200*time.Millisecond)
		defer stop()
		r, err := http.NewRequestWithContext(wait, method, "http://nodenet"+path+query, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		before := n.Store.Snapshot().Rev()
		resp, err := client.Do(r)
		if errors.Is(err, context.DeadlineExceeded) {
			return
		} else if err != nil { // a panic ends the connection without an answer
			t.Fatalf("%s %s%s %q: %v", method, path, query, body, err)
		}
		defer resp.Body.Close()
		answer, _ := io.ReadAll(resp.Body)
		if after := n.Store.Snapshot().Rev(); resp.StatusCode >= 400 && after != before {
			t.Errorf("%s %s%s %q was refused and changed records: %s", method, path, query, body, answer)
		}
		if resp.StatusCode >= 400 && !bytes.HasPrefix(answer, []byte(`{"error":"`)) {
			t.Errorf("%s %s%s %q: status %d without a message: %s", method, path, query, body, resp.StatusCode, answer)
		}
	})
}
