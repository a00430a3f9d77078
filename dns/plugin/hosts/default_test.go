package hosts

import (
	"testing"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/plugintest"
)

func TestDefaultLineHidesNoOtherType(t *testing.T) {
	const text = `hosts /dev/null {
		192.168.1.11 shop.example only.example nas
		0.0.0.0 ads.example
		fallthrough
	}`
	upstream := plugintest.Records(t, `shop.example. A 192.0.2.1
		shop.example. AAAA 2001:db8::1
		shop.example. MX 10 mx.example.
		ads.example. AAAA 2001:db8::2
		nas. AAAA 2001:db8::3`)
	explicit := plugintest.New(t, ".", text, Parse).(*hosts)
	packaged := plugintest.New(t, ".", text, Parse).(*hosts)
	packaged.isDefault = true
	for _, tt := range []struct {
		line           *hosts
		route          plugin.Route
		question, want string
	}{
		{packaged, plugin.RouteDocker, "shop.example A", "192.168.1.11"},
		{packaged, plugin.RouteDocker, "shop.example AAAA", "2001:db8::1"},
		{packaged, plugin.RouteDefault, "shop.example MX", "10 mx.example."},
		{packaged, plugin.RouteDocker, "only.example MX", "NOERROR"},
		{packaged, plugin.RouteDocker, "ads.example AAAA", "NOERROR"},
		{packaged, plugin.RouteDocker, "nas AAAA", "NOERROR"},
		{packaged, plugin.RouteClient, "shop.example A", "192.0.2.1"},
		{packaged, plugin.RouteClient, "only.example A", "NXDOMAIN"},
		{explicit, plugin.RouteDocker, "shop.example MX", "NOERROR"},
		{explicit, plugin.RouteClient, "shop.example A", "192.168.1.11"},
	} {
		q := plugintest.Query(t, tt.question)
		q.Route = tt.route
		if q.Route == plugin.RouteClient {
			q.Resolver = new(plugin.ClientResolver)
		}
		m, err := tt.line.Serve(t.Context(), q, upstream)
		if err != nil {
			t.Fatal(err)
		}
		if got := plugintest.Data(m); got != tt.want {
			t.Errorf("%s, route %d, default %t: %s, want %s", tt.question, tt.route, tt.line.isDefault, got, tt.want)
		}
	}
}
