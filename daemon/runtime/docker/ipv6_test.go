package docker

import (
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"

	"nodenet/api"
)

// sysctls is a host on which the sandbox "off" has disable_ipv6.
type sysctls struct{ restored atomic.Bool }

func (*sysctls) IPv6Disabled(netns, _ string) bool { return netns == "/s/off" }

func (s *sysctls) DisableIPv6(string, netip.Addr) error {
	s.restored.Store(true)
	return nil
}

// The calls of Docker 28 for a container with disable_ipv6.
func TestIPv6StaysOff(t *testing.T) {
	for name, tt := range map[string]struct {
		network, sysctl, sandbox string
		restored, late           bool
	}{
		"Docker knows the IPv6 prefix": {network: "dual", sandbox: "off"},
		"Docker does not know it":      {network: "plain", sandbox: "off", restored: true},
		"ports on another network":     {network: "plain", sandbox: "off", restored: true, late: true},
		"one interface":                {network: "plain", sandbox: "on", sysctl: "net.ipv6.conf.ifname.disable_ipv6=1"},
	} {
		t.Run(name, func(t *testing.T) {
			var host sysctls
			n := newNode(t, func(n *node) {
				n.Sysctls, n.had = &host, map[string]dockerNetwork{"pods": {ID: "dual", EnableIPv6: true}}
			})
			n.call("IpamDriver.RequestAddress", `{"PoolID": "10.244.0.0/16", "Address": "10.244.0.9"}`)
			got := n.call("NetworkDriver.CreateEndpoint", `{"EndpointID": "e1", "NetworkID": "`+tt.network+`",
				"Interface": {"Address": "10.244.0.9/24"}, "Options": {"com.docker.network.endpoint.sysctls": "`+tt.sysctl+`"}}`)
			if strings.Contains(got, "fd00:") != tt.restored {
				t.Errorf("CreateEndpoint: %s", got)
			}
			got = n.call("NetworkDriver.Join", `{"EndpointID": "e1", "SandboxKey": "/s/`+tt.sandbox+`"}`)
			if e := n.connected("e1"); strings.Contains(got, "fd00:") || e == nil || len(e.Addrs) != 1 {
				t.Errorf("Join: %s, endpoint %+v, want IPv4 alone", got, e)
			}
			if tt.late {
				d := api.Description{Name: "c", NetworkAliases: map[string][]string{"pods": nil}}
				if err := n.containers.describe(t.Context(), tt.sandbox, d); err != nil {
					t.Fatal(err)
				}
			} else if got = n.call("NetworkDriver.EndpointOperInfo", `{"EndpointID": "e1"}`); got != `{"Value":{}}` {
				t.Errorf("EndpointOperInfo: %s", got)
			}
			if got := host.restored.Load(); got != tt.restored {
				t.Errorf("sysctl restored: %v, want %v", got, tt.restored)
			}
		})
	}
}
