package cluster

import (
	"context"
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"
	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/plugintest"
	"nodenet/internal/state"
	"nodenet/spec"
)

func nodeIn(id state.NodeID, zone string) (n state.NodeView) {
	n.ID, n.Zone = id, zone
	return n
}

// serviceOf makes a service in the namespace apps; one without a VIP is headless.
func serviceOf(name, vip string, backends ...state.BackendOf) *state.ServiceView {
	s := &state.ServiceView{Backends: backends}
	s.Name, s.Namespace, s.Headless = name, "apps", vip == ""
	s.Ports = []spec.ServicePort{{Name: "http", Protocol: "tcp", Port: 80}}
	s.VIP, _ = netip.ParseAddr(vip)
	return s
}

func readyOn(node state.NodeID, addr string) state.BackendOf {
	return state.BackendOf{Addr: netip.MustParseAddr(addr), Node: node, Targets: []uint16{8080}, Ready: true}
}

// expect asks questions, and checks that the receive loop does not deny a name that the chain has.
func expect(t *testing.T, c *Cluster, answers map[string]string) {
	t.Helper()
	for question, want := range answers {
		q := plugintest.Query(t, question)
		m, err := c.Serve(t.Context(), q, func(context.Context, *plugin.Query) (*wire.Msg, error) {
			return plugin.Refusal(wire.RcodeRefused), nil
		})
		if err != nil {
			t.Fatal(err)
		}
		if got := plugintest.Data(m); got != want {
			t.Errorf("%s: %s, want %s", question, got, want)
		}
		if want != "NXDOMAIN" && c.Expect(q.Name) == plugin.Denied {
			t.Errorf("%s: the receive loop denies it", question)
		}
	}
}

func TestIgnoreEmptyService(t *testing.T) {
	c := plugintest.New(t, ".", "cluster {\n ignore empty_service\n}", Parse).(*Cluster)
	ready := readyOn("n1", "10.244.0.2")
	starting, draining := ready, ready
	starting.Ready, draining.Ready, draining.Draining = false, false, true
	external := serviceOf("shop", "10.96.0.2")
	external.External = "shop.example"
	namesake := &state.EndpointView{Serving: true, Endpoint: &state.Endpoint{ID: "e", Name: "web", Namespace: "apps",
		Addrs: []netip.Addr{ready.Addr}}}
	absent := map[string]string{
		"web.apps.svc.cluster.local A": "NXDOMAIN", "_http._tcp.web.apps.svc.cluster.local SRV": "NXDOMAIN",
		"shop.apps.svc.cluster.local CNAME": "shop.example.",
	}
	present := map[string]string{
		"web.apps.svc.cluster.local A": "10.96.0.1", "10-244-0-2.web.apps.svc.cluster.local A": "10.244.0.2",
	}
	for i, step := range []struct {
		backends []state.BackendOf
		want     map[string]string
	}{
		{nil, absent}, {[]state.BackendOf{starting}, absent}, {[]state.BackendOf{ready}, present},
		{[]state.BackendOf{draining}, absent}, {[]state.BackendOf{ready}, present}, {nil, absent},
	} {
		c.Derive(state.NewView(state.View{Rev: uint64(i + 1)}, []*state.EndpointView{namesake},
			[]*state.ServiceView{external, serviceOf("web", "10.96.0.1", step.backends...)}), nil, false)
		expect(t, c, step.want)
	}
}

// TestResolverName: the resolver's addresses lead to its name and back. An address of the host keeps the name that
// it has elsewhere.
func TestResolverName(t *testing.T) {
	c := plugintest.New(t, ".", "cluster cluster.local other.local in-addr.arpa ip6.arpa {\n fallthrough\n}",
		Parse).(*Cluster)
	four, six := netip.MustParseAddr("10.96.0.10"), netip.MustParseAddr("fd00:96::a")
	self := nodeIn("n1", "")
	self.Advertise = netip.MustParseAddr("2001:db8::1")
	v := state.NewView(state.View{Self: "n1", Nodes: []state.NodeView{self}}, nil, nil)
	c.Derive(v, []netip.Addr{four, six}, false)
	expect(t, c, map[string]string{
		plugin.ReverseName(four) + " PTR": "ns.dns.cluster.local.", "ns.dns.cluster.local A": four.String(),
		plugin.ReverseName(six) + " PTR": "ns.dns.cluster.local.", "ns.dns.cluster.local AAAA": six.String(),
	})
	c.Derive(v, []netip.Addr{four, self.Advertise}, false)
	expect(t, c, map[string]string{plugin.ReverseName(self.Advertise) + " PTR": "REFUSED"})
}

func TestZonal(t *testing.T) {
	view := func(rev uint64, second string) *state.View {
		return state.NewView(state.View{Rev: rev, Nodes: []state.NodeView{nodeIn("n1", "east"), nodeIn("n2", second)}},
			nil, []*state.ServiceView{
				serviceOf("db", "", readyOn("n1", "10.0.0.1"), readyOn("n2", "10.0.0.2"), readyOn("", "10.0.0.3")),
				serviceOf("web", "10.96.0.1", readyOn("n1", "10.0.0.1"))})
	}
	const db = "._zone.db.apps.svc.cluster.local"
	c := plugintest.New(t, ".", "cluster {\n zonal\n}", Parse).(*Cluster)
	c.Derive(view(1, "west"), nil, false)
	expect(t, c, map[string]string{
		"east.pin" + db + " A":     "10.0.0.1",
		"west.prefer" + db + " A":  "10.0.0.2",
		"west.pin" + db + " SRV":   "0 100 8080 10-0-0-2.db.apps.svc.cluster.local.",
		"west.pin" + db + " TXT":   "NOERROR",
		"north.pin" + db + " A":    "NOERROR",
		"north.prefer" + db + " A": "10.0.0.1 10.0.0.2 10.0.0.3",
		"east.near" + db + " A":    "NXDOMAIN",

		"east.pin._zone.web.apps.svc.cluster.local A":     "NXDOMAIN",
		"east.prefer._zone.none.apps.svc.cluster.local A": "NXDOMAIN",
	})
	c.Derive(view(2, "east"), nil, false)
	expect(t, c, map[string]string{"east.pin" + db + " A": "10.0.0.1 10.0.0.2", "west.pin" + db + " A": "NOERROR"})

	c = plugintest.New(t, ".", "cluster", Parse).(*Cluster)
	c.Derive(view(1, "west"), nil, false)
	expect(t, c, map[string]string{"east.pin" + db + " A": "NXDOMAIN", "north.prefer" + db + " A": "NXDOMAIN"})
}

func TestOptionsOfKubernetes(t *testing.T) {
	got := plugintest.Errors(t, `cluster {
	startup_timeout 10s
	apiserver_qps 50
	ignore empty_services
	labels app=web
	zonal
	noendpoints
}`, map[string]plugintest.ParseFunc{"cluster": Parse})
	want := []string{
		`Nodefile:5: .: cluster: ignore empty_services: unknown value, did you mean empty_service?`,
		"Nodefile:6: .: cluster: labels is not supported: write `namespaces NAME...` to hide names",
		"Nodefile:2: .: cluster: zonal names are those of backends, which noendpoints hides: remove one of the two",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("errors (-want +got):\n%s", diff)
	}
}
