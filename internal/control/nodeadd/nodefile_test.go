package nodeadd

import (
	"net/netip"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/config"
)

// A host keeps a Nodefile without ranges, whatever its own first start has chosen: the token has the cluster's.
func TestChosenRangesNeedNoNodefile(t *testing.T) {
	checked := func(chosen config.Ranges) (f nodefile) {
		c, err := config.Parse("", strings.NewReader(""), config.Env{Hostname: "a", Ranges: func(string) config.Ranges { return chosen }})
		if err != nil {
			t.Fatal(err)
		}
		f = nodefile{Networks: c.Networks, ServiceRange: c.ServiceRange}
		f.Cluster.ChosenRanges = c.Cluster.ChosenRanges
		f.Cluster.AutoRanges = c.Cluster.AutoRanges
		return f
	}
	own := checked(config.Ranges{Pods: netip.MustParsePrefix("10.144.0.0/16")})
	members := checked(config.Ranges{Services: netip.MustParsePrefix("10.112.0.0/16"), DNS: netip.MustParseAddr("10.112.0.10")})
	cluster := &api.Status{Networks: []api.NetworkStatus{{Name: "pods", Prefix: config.DefaultRanges().Pods}}}
	if text, err := new(host).nodefileFor(own, members, cluster); text != "" || err != nil {
		t.Errorf("got %q, %v", text, err)
	}
}
