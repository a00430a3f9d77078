package config

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestChosenPortsAreOnlyDefaults(t *testing.T) {
	env := testEnv()
	env.Ports = func(string) Ports { return Ports{Gossip: 7956, Sync: 7957, Tunnel: 4799} }
	for nodefile, want := range map[string][]uint16{
		"": {7956, 7957, 4799},
		"cluster {\n gossip_port 7946\n}\nnetwork a 10.1.0.0/16 {\n port 4789\n}\nnetwork b 10.2.0.0/16\n": {7946, 7957, 4789, 4799},
		"network a 10.1.0.0/16 {\n overlay routes\n}\n":                                                    {7956, 7957, 0},
		"network a 10.1.0.0/24 {\n overlay ethernet\n remote 192.0.2.9\n}\n":                               {7956, 7957, 4789},
	} {
		c, err := Parse("Nodefile", strings.NewReader(nodefile), env)
		if err != nil {
			t.Fatal(err)
		}
		got := []uint16{c.Cluster.GossipPort, c.Cluster.SyncPort}
		for _, n := range c.Networks {
			got = append(got, n.Port)
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s(-want +got):\n%s", nodefile, diff)
		}
	}
}
