package state

import (
	"net/netip"
	"strings"
	"testing"

	"nodenet/spec"
)

func TestHostProtected(t *testing.T) {
	ip := netip.MustParseAddr
	const cam, other = "02:00:00:00:00:30", "02:00:00:00:00:99"
	v := &View{
		Nodes: []NodeView{{Node: Node{Name: "node1", Advertise: ip("10.0.0.11")}}},
		LeaseZones: []LeaseZone{{Network: "home", Namespace: "home", Domain: "home.arpa"},
			{Network: "iot", Namespace: "home"}, {Network: "lab", Namespace: "lab", Domain: "lab.lan"},
			{Network: "vms", Namespace: "vms"}},
		ReservedHosts: []spec.Reservation{{Network: "home", Addr: ip("10.0.0.30"), MAC: cam, Hostname: "cam"},
			{Network: "vms", Addr: ip("10.1.0.2"), Name: "db"}, {Network: "home", Addr: ip("10.0.0.20"), Name: "printer"},
			{Network: "home", Addr: ip("10.0.0.21"), Name: "wpad"}},
		Names: []spec.Name{{Name: "*.lab.lan"}, {Name: "*.tv.home.arpa"}, {Name: "bare"},
			{Name: "git.vms.pod.cluster.local"}, {Name: "nas.home.arpa", Type: "A", Target: "10.0.0.5"}},
		Ingress: []*spec.IngressRoute{{Host: "shop.home.arpa", Path: "/api"}},
	}
	for want, clients := range map[bool][]string{
		true: {"home cam", "iot cam", "home printer", "home nas", "iot nas", "home shop", "home node1", "home wpad",
			"vms isatap", "vms git", "vms bare", "lab any", "vms 10-0-0-1"},
		false: {"home laptop", "home ca", "home na", "home sho", "home tv", "home git", "vms cam", "vms nas", "vms db",
			"home cam 10.0.0.30", "home printer 10.0.0.20", "home wpad 10.0.0.21", "home nas 10.0.0.5",
			"home node1 10.0.0.11", "vms 10-0-0-99"},
	} {
		for _, c := range clients {
			if f := strings.Fields(c + " 10.0.0.99"); v.HostProtected(f[0], f[1], other, ip(f[2])) != want {
				t.Errorf("%s: protected is not %t", c, want)
			}
		}
	}
	if v.HostProtected("home", "cam", cam, ip("10.0.0.99")) {
		t.Error("the reservation's machine loses its name before it has moved to the reserved address")
	}
}
