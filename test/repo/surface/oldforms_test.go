//lint:file-ignore SA1019 The deprecated names are the subject of this file.

package surface

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"nodenet/api"
	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// The lists show that a form is accepted. These tests show that the forms of 91ffd3da do what they did.

func TestOldRequests(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1})
	s.Netns("web")
	for _, step := range []struct {
		route, body string
		want        []string // patterns for the answer
	}{
		{"POST /v1/attach", `{"id":"c1/eth3","network":"pods","netns":"/run/netns/web","ifName":"eth3","name":"web",
			"ip":"10.244.0.9","mac":"02:00:00:00:00:09","labels":{"app":"web"},
			"publish":[{"protocol":"tcp","hostPort":8080,"target":"","port":80}]}`,
			[]string{`"addr":"10.244.0.9/24","network":"pods","gateway":"10.244.0.1","mac":"02:00:00:00:00:09","ifName":"eth3"`}},
		{"POST /v1/check", `{"id":"c1/eth3","network":"pods","ifName":"eth3","netns":"/run/netns/web"}`, []string{`"addr":"10.244.0.9/24"`}},
		{"POST /v1/attach", `{"network":"pods","interfaces":[{"mode":"host"}]}`, []string{`"code":"invalid"`}},
		{"POST /v1/allocate", `{"id":"a1","network":"own",
			"define":{"prefix":"10.77.0.0/24","noGateway":true,"rangeStart":"10.77.0.50","rangeEnd":"10.77.0.50"}}`,
			[]string{`"mode":"ipam"`, `"addr":"10.77.0.50/24"`}},

		{"POST /v1/services", `{"name":"web","ports":[{"port":80}],"backends":["192.0.2.7:81=3"],"check":"http",
			"probe":{"path":"/up","intervalMillis":3000},"slowStartMillis":2000,"affinitySeconds":60}`,
			[]string{`"check":"http"`, `"probe":{"path":"/up","intervalMillis":3000}`, `"ports":\[81\]`, `"weight":3`,
				`"slowStartMillis":2000,"affinitySeconds":60`}},
		{"GET /v1/service?name=web", "", []string{`"check":{"type":"http","path":"/up","interval":"3s"}`, `"affinity":"1m"`,
			`"affinitySeconds":60`}},
		{"POST /v1/backends", `{"service":"web","backend":"192.0.2.8","weight":7}`, []string{`"addr":"192.0.2.8","ports":\[80\][^}]*"weight":7`}},
		{"POST /v1/admin", `{"service":"web","backend":"192.0.2.8","drain":true,"deadlineSeconds":60}`, []string{`"until":\d+`}},
		{"POST /v1/services", `{"name":"x","ports":[{"port":80}],"affinitySeconds":9223372036854775807}`, []string{`"code":"invalid"`}},
		{"POST /v1/services", `{"name":"x","ports":[{"port":80}],"check":"tcp","typo":1}`, []string{`"code":"invalid"`}},
		{"DELETE /v1/services?name=web.default", "", []string{`^{}`}},
		{"GET /v1/services", "", []string{`^\[\]`}},

		{"POST /v1/policies", `{"name":"p","selects":1,"ingress":[{"ports":[{"protocol":"tcp","first":80,"last":90}]}]}`,
			[]string{`"port":80,"last":90,"first":80`}},
		{"GET /v1/policies/test?from=192.0.2.1&to=web.default&port=91&protocol=tcp", "", []string{`"allowed":false`}},
		{"DELETE /v1/policies?name=p", "", []string{`^{}`}},
		{"GET /v1/policies", "", []string{`^\[\]`}},

		{"POST /v1/names", `{"key":"x","name":"a.example","type":"A","target":"192.0.2.1"}`, []string{`"key":"a.example A 192.0.2.1"`}},
		{"GET /v1/publishes", "", []string{`"key":"\*:8080/tcp","endpoint":"c1/eth3"`}},
		{"DELETE /v1/publishes?key=*:8080/tcp", "", []string{`^{}`}},
		{"POST /v1/publishes", `{"key":"x","hostAddr":"::1","hostPort":81,"target":"10.244.0.9","port":80}`, []string{`"key":"::1:81/tcp"`}},
		{"DELETE /v1/publishes?key=::1:81/tcp", "", []string{`^{}`}},
		{"GET /v1/publishes", "", []string{`^\[\]`}},

		{"POST /v1/token", `{"ttlSeconds":60}`, []string{`"expires":\d+`}},
		{"POST /v1/token", `{"ttl":"1m"}`, []string{`"expires":"\d+-`}},
		{"POST /v1/token", `{"ttlSeconds":2592001}`, []string{`token lifetime 720h0m1s`}},
		{"POST /v1/dns/top", `{"millis":100}`, []string{`"p50":\d`, `"millis":\d+`}},
		{"POST /v1/dns/wait", `{"name":"nosuch.cluster.local","timeoutMillis":20}`, []string{`20ms`}},

		// The name belongs to a workload of another network.
		{"POST /v1/detach", `{"name":"web","network":"own"}`, []string{`^{}`}},
		{"POST /v1/check", `{"name":"web","network":"own"}`, []string{`"code":"not-found"`}},
		{"POST /v1/check", `{"name":"web","network":"pods"}`, []string{`"addr":"10.244.0.9/24"`}},
		{"POST /v1/detach", `{"name":"web","network":"pods"}`, []string{`^{}`}},
		{"POST /v1/detach", `{"id":"a1"}`, []string{`^{}`}},
		{"GET /v1/endpoints", "", []string{`^\[\]`}},
	} {
		_, answer, err := call(t.Context(), s, step.route, step.body)
		must(t, err)
		t.Log(step.route, step.body)
		s.Want(answer, step.want...)
	}
}

func TestOldCommandLines(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1})
	s.Reject(s.Run("node1", "nodectl service add --help"), `--node-port-address `)

	add := func(flags string) string {
		var made api.Service
		out := s.Shell("node1", "nodectl service add web -o json --port 80 --vip 10.96.0.80 "+flags+" 2>/dev/null")
		must(t, json.Unmarshal([]byte(out), &made))
		b, err := json.Marshal(made.Service)
		must(t, err)
		return string(b)
	}
	for old, today := range map[string]string{
		"--node-port 30080 --node-port-address 192.168.1.0/24":       "--node-port 30080 --node-port-addresses 192.168.1.0/24",
		"--balance '' --source '' --check '' --check-rise 0":         "",
		"--balance source --balance maglev --check tcp --check http": "--balance maglev --check http",
		"--select a=1,b=2 --select a=3":                              "--select 'a=3 b=2'",
		"--check http --check-path /a,b":                             "--check http --check /a,b",
	} {
		if diff := cmp.Diff(add(today), add(old)); diff != "" {
			t.Errorf("service add %s (-want +got):\n%s", old, diff)
		}
	}

	s.Run("node1", "nodectl publish add 8080 192.0.2.1:80")
	s.Run("node1", "nodectl publish rm *:8080/tcp")
	s.Reject(s.Run("node1", "nodectl publish ls"), "8080")

	s.Workload(1, "db", "--label nodenet.io/service=db --label 'nodenet.io/service-port=80 53/udp'")
	s.Until("node1", "nodectl service ls", `^db\.default .* 80/tcp 53/udp `)
}

func TestOldGoPrograms(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2})
	ctx, c := t.Context(), s.Lab.Node(1).Client()
	defer c.Close()
	want := func(what string, got, want any) {
		t.Helper()
		if fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("%s: %v, want %v", what, got, want)
		}
	}

	var q api.AttachRequest
	q.ID, q.Network, q.Labels = "a1", "pods", map[string]string{"app": "web"}
	at, err := c.Allocate(ctx, q)
	must(t, err)
	want("network and gateway", []any{at.Network, at.Gateway}, []any{"pods", at.Addr().Masked().Addr().Next()})

	_, err = c.AddService(ctx, api.ServiceSpec{Name: "web", Ports: []api.ServicePort{{Port: 80}}, Select: q.Labels,
		Backends: []string{"192.0.2.7=3"}, ServiceSettings: api.ServiceSettings{Check: "tcp", AffinitySeconds: 60}})
	must(t, err)
	drain := true
	web, err := c.Admin(ctx, api.AdminRequest{Service: "web", Backend: "192.0.2.7", Drain: &drain, DeadlineSeconds: 60})
	must(t, err)
	want("service", []any{web.Select, web.Check, web.AffinitySeconds, web.Total}, []any{q.Labels, "tcp", 60, 2})

	var p api.Policy
	p.Name, p.Select, p.Ingress = "p", q.Labels, []api.PolicyRule{{Ports: []api.PolicyPort{{Protocol: "tcp", First: 80, Last: 80}}}}
	_, err = c.AddPolicy(ctx, p)
	must(t, err)
	policies, err := c.Policies(ctx)
	must(t, err)
	want("selector of the policy", policies[0].Select, q.Labels)

	port, err := c.AddPublish(ctx, api.Publish{HostPort: 8080, Target: netip.MustParseAddr("192.0.2.1"), Port: 80})
	must(t, err)
	must(t, c.RemovePublish(ctx, port.Key))
	name, err := c.AddName(ctx, api.Name{Name: "a.example", Type: "A", Target: "192.0.2.1"})
	must(t, err)
	must(t, c.RemoveName(ctx, name.Key))

	before := time.Now()
	token, err := c.Token(ctx, api.TokenRequest{TTLSeconds: 7200})
	must(t, err)
	want("the token lasts longer than the default hour", token.Expires.Go().Sub(before) > 90*time.Minute, true)

	status, err := c.Status(ctx)
	must(t, err)
	want("VNI", status.Networks[0].VNI, 1)
	s.Eventually("details of node2", time.Minute, func() error {
		peers, err := c.Peers(ctx)
		if err == nil && (len(peers) != 1 || peers[0].RTTMicro <= 0 || peers[0].LastSync < 0 || peers[0].Lag != 0) {
			err = fmt.Errorf("peers are %+v", peers)
		}
		return err
	})
	rotation, err := c.Rotate(ctx, api.RotateRequest{TimeoutSeconds: 120}, nil)
	must(t, err)
	want("rotation is done", rotation.Done, true)
}
