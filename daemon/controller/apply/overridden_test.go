package apply_test

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// notInForce wants the status to have exactly these problems, each as "code subject".
func (c *cluster) notInForce(want ...string) {
	c.t.Helper()
	var got []string
	for _, p := range c.Status().Problems {
		got = append(got, p.Code+" "+p.Subject)
	}
	if !slices.Equal(got, want) {
		c.t.Errorf("problems %q, want %q", got, want)
	}
}

func (c *cluster) nodefile(text string) {
	c.t.Helper()
	cfg, err := config.Parse("", strings.NewReader(text), config.Env{Hostname: "node1"})
	c.must(err)
	c.Declare(cfg)
}

func TestNodefileOverrides(t *testing.T) {
	const pods = "network pods 10.244.0.0/16\n"
	for _, tt := range []struct{ object, file, nodefile string }{
		{"service db.default", svc("db", "backend 192.0.2.1"), svc("db", "backend 192.0.2.2")},
		{"policy db.default", "policy db {\ndeny ingress\n}\n", "policy db {\ningress {\nport 80\n}\n}\n"},
		{"ingress a.example", "ingress a.example a\n", "ingress a.example b\n"},
		{"network a", "network a 10.60.0.0/16\n", pods + "network a 10.60.0.0/16 {\nmasquerade\n}\n"},
		{"network a", "network a 10.60.0.0/16\n", pods + "network b 10.60.0.0/20\n"},
		{"reserve pods/10.244.0.9", "reserve 10.244.0.9 a\n",
			"network pods 10.244.0.0/16 {\ndhcp {\nreserve 10.244.0.9 b\n}\n}\n"},
	} {
		t.Run(tt.object, func(t *testing.T) {
			c := open(t)
			c.apply("f", "", tt.file, "add "+tt.object)
			c.notInForce()
			c.nodefile(tt.nodefile)
			c.notInForce("object-overridden " + tt.object)
			a := c.apply("f", "", tt.file)
			c.warns(a, tt.object+" of file f is not in force: the Nodefile of node1 overrides it")
			if other := c.apply("g", "", ""); !health.Failed(a.Problems) || len(other.Problems) > 0 {
				t.Errorf("problems of the file: %v, of another one: %v", a.Problems, other.Problems)
			}
		})
	}
}

func TestIgnoredServiceLendsNoBackends(t *testing.T) {
	c := open(t)
	file := svc("db", "backend 192.0.2.1")
	c.apply("f", "", file, "add service db.default")
	for _, step := range [][2]string{
		{svc("db", "backend 192.0.2.2"), "192.0.2.2"}, {"", "192.0.2.1"}, {file, "192.0.2.1"},
	} {
		c.nodefile(step[0])
		if b := c.View().Service("default/db").Backends; len(b) != 1 || b[0].Key != step[1] {
			t.Errorf("with the Nodefile %q: %+v", step[0], b)
		}
	}
	c.notInForce()
	_, err := c.services.ChangeBackend(t.Context(), api.BackendChange{Service: "db",
		Backend: spec.Backend{Addr: netip.MustParseAddr("192.0.2.3")}})
	if fake.Code(err) != api.CodeReadOnly {
		t.Errorf("a backend that would be ignored: %v", err)
	}
}

func TestLabelsBlockNoFile(t *testing.T) {
	c := open(t)
	o := c.request("", "", svc("wiki")+"ingress a.example wiki {\nclient 192.0.2.0/24\n}\n").Objects
	s, r := o.Services[0], o.Ingress[0]
	s.Source, r.Source = spec.FromLabel, spec.FromLabel
	c.Put(state.Put(state.Owner, state.KindService, s.Key(), s), state.Put(state.Owner, state.KindIngress, r.Key(), r))
	c.apply("f", "", svc("wiki")+"ingress a.example wiki {\nclient 192.0.2.0/25\n}\n",
		"add service wiki.default", "add ingress a.example")
	c.apply("f", "", svc("wiki", "select a=b")+"ingress a.example wiki:80\n",
		"change service wiki.default", "change ingress a.example")
	if v := c.View(); v.Ingress[0].Port != 80 || v.Service(s.Key()).Selector["a"] != "b" {
		t.Error("the file is not in force")
	}
	c.notInForce()
}
