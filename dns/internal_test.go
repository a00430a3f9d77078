package dns

import (
	"net/netip"
	"sync/atomic"
	"testing"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin/plugintest"
	"nodenet/internal/access"
	"nodenet/internal/state"
	"nodenet/spec"
)

func internalView(rev uint64, starting state.Container) *state.View {
	endpoint := func(id, network, a string, c *state.Container) *state.EndpointView {
		return &state.EndpointView{Owner: "n1", Serving: true, Endpoint: &state.Endpoint{ID: id, Name: spec.AttachmentID(id),
			Namespace: "default", Network: network, Addrs: []netip.Addr{addr(a)}, Container: c}}
	}
	return state.NewView(state.View{Rev: rev, Self: "n1", Networks: []state.NetworkView{
		{Network: spec.Network{Name: "back", Prefix: netip.MustParsePrefix("10.245.0.0/16"), Overlay: spec.OverlayVXLAN,
			Prefix6: netip.MustParsePrefix("fd00:245::/112"), Internal: true}},
		{Network: spec.Network{Name: "pods", Prefix: netip.MustParsePrefix("10.244.0.0/16"), Overlay: spec.OverlayVXLAN}},
	}}, []*state.EndpointView{
		endpoint("db/eth0", "back", "10.245.0.2", nil),
		endpoint("web/eth0", "back", "10.245.0.3", nil), endpoint("web/eth1", "pods", "10.244.0.3", nil),
		endpoint("bridged/eth0", "back", "10.245.0.4", &state.Container{Uplink: true}),
		endpoint("starting/eth0", "back", "10.245.0.5", &starting),
	}, []*state.ServiceView{{Service: spec.Service{Name: "mail", Namespace: "default", External: "mail.example.org"}}})
}

// TestInternalNetwork: no query of a workload with only internal networks goes upstream (CVE-2024-29018 in Docker),
// and its denials reach no other client through the cache.
func TestInternalNetwork(t *testing.T) {
	var forwarded atomic.Int32
	upstream := plugintest.NewUpstream(t, func(r *wire.Msg, tcp bool) bool {
		if wire.IsSubDomain("example.org.", r.Question[0].Name) {
			forwarded.Add(1)
		}
		return plugintest.Says("A 192.0.2.1")(r, tcp)
	})
	s := running(t, Options{Servers: servers(t, ". {\n cache\n cluster cluster.local\n forward . "+upstream.Addr.String()+"\n}"),
		Trust: &access.Tracker{Read: func() ([]access.Address, error) { return nil, nil }}},
		internalView(1, state.Container{Pending: true}))
	resolves := func(from, name string) bool { return hasAddress(askFrom(t, s, from, name, "A")) }
	outside := []string{"www.example.org", "www.example.org.default.svc.cluster.local", "mail.default.svc.cluster.local"}
	confined := func() {
		before := forwarded.Load()
		for _, from := range []string{"10.245.0.2", "10.245.9.9", "fd00:245::2"} {
			for _, name := range outside {
				if resolves(from, name) || forwarded.Load() != before {
					t.Errorf("%s resolves %s, or the query went upstream", from, name)
				}
			}
			if !resolves(from, "web.default.pod.cluster.local") {
				t.Errorf("%s does not resolve the cluster's names", from)
			}
		}
	}
	confined()
	go setView(s, internalView(2, state.Container{Uplink: true}))
	for _, from := range []string{"10.245.0.5", "10.245.0.4", "10.245.0.3", "10.244.0.3"} {
		for _, name := range outside {
			if !resolves(from, name) {
				t.Errorf("%s has another network, and does not resolve %s", from, name)
			}
		}
	}
	confined()
}
