package kubernetes

import (
	"net/netip"
	"testing"

	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/spec"
)

const (
	ingressAddr = "192.168.1.200"
	shareGit    = "metallb.io/allow-shared-ip: git"
	askIngress  = "metallb.io/loadBalancerIPs: " + ingressAddr
	tcp22       = "{port: 22}"
)

// changeSelf changes the record of the rig's node.
func (r *rig) changeSelf(change func(*state.Node)) {
	self, _ := state.Lookup[state.Node](r.Store.Snapshot(), state.SelfID(r.Self))
	node := *self
	change(&node)
	r.Put(state.Put(state.Owner, state.KindNode, "self", node))
}

// newIngressBalancers has ingressAddr as the floating IP of the ingress. A service of nodenet has the port 2222 there.
func newIngressBalancers(t *testing.T, settings string) *balancers {
	r := newBalancers(t, settings)
	lans := r.View().NodeByID(r.Self).LANs
	r.declare("service own.apps {\n port 2222\n address " + ingressAddr + "\n backend 192.168.1.60\n}\n")
	r.changeSelf(func(n *state.Node) {
		n.LANs = lans
		n.Web = &state.WebEntry{Addrs: []state.WebAddress{{Addr: netip.MustParseAddr(ingressAddr)}}}
	})
	return r
}

func TestSharingWithTheIngress(t *testing.T) {
	r := newIngressBalancers(t, tenAddresses)
	r.put("keeps", lb{annotations: shareGit, ports: tcp22, status: ingressAddr})
	r.put("asks", lb{annotations: shareGit + ", " + askIngress, ports: "{port: 443, protocol: UDP}"})
	r.put("key", lb{annotations: shareGit, ports: "{port: 23}"})
	r.put("plain", lb{ports: "{port: 24}"})
	r.sync()
	r.has("keeps", ingressAddr)
	r.has("asks", ingressAddr)
	r.has("key", "192.168.1.201")
	r.has("plain", "192.168.1.202")
	r.awaitText("", r.problems)
	if f := placement.FloatingIPs(r.View())[0]; f.Role != state.RoleIngress || f.Owner != r.Self || len(f.Services) != 2 {
		t.Errorf("the ingress's node does not hold the address for both Services: %+v", f)
	}

	r.put("late", lb{annotations: shareGit + ", " + askIngress, ports: tcp22})
	r.reports("late", "does not get .* because the Service apps/keeps has it, and both have the port 22/tcp")
}

func TestLimitsOfSharingWithTheIngress(t *testing.T) {
	addr := netip.MustParseAddr(ingressAddr)
	for name, c := range map[string]struct {
		annotations, ports string
		httpsPort          uint16
		node               func(*state.Node)
		rival              string
	}{
		"no key":         {ports: tcp22, rival: "nodenet's service own.apps has it: .* set metallb.io/allow-shared-ip"},
		"HTTP":           {annotations: shareGit, ports: tcp22 + ", {port: 80}", rival: "the ingress with the port 80/tcp"},
		"usual HTTPS":    {annotations: shareGit, ports: "{port: 443}", httpsPort: 8443, rival: "the ingress with the port 443/tcp"},
		"other HTTPS":    {annotations: shareGit, ports: "{port: 8443}", httpsPort: 8443, rival: "the ingress with the port 8443/tcp"},
		"service's port": {annotations: shareGit, ports: "{port: 2222}", rival: "nodenet's service own.apps"},
		"node's address": {annotations: shareGit, ports: tcp22, rival: "the node node1",
			node: func(n *state.Node) { n.Underlay = addr }},
		"provider's NAT": {annotations: shareGit, ports: tcp22, rival: "the node node1", node: func(n *state.Node) {
			n.Provider = []state.ProviderClaim{{Prefix: netip.PrefixFrom(addr, 32), Kind: state.ClaimNAT}}
		}},
	} {
		for how, x := range map[string]lb{
			"has":  {annotations: c.annotations, ports: c.ports, status: ingressAddr},
			"asks": {annotations: c.annotations, ports: c.ports, spec: "loadBalancerIP: " + ingressAddr},
		} {
			t.Run(name+"/"+how, func(t *testing.T) {
				r := newIngressBalancers(t, tenAddresses)
				if c.httpsPort != 0 {
					r.Config.Node.Ingress.HTTPS = c.httpsPort
				}
				if c.node != nil {
					r.changeSelf(c.node)
				}
				r.put("git", x)
				r.sync()
				r.reports("git", "does not get its .*"+ingressAddr+", because "+c.rival)
				r.wants("git", x.status, "")
			})
		}
	}
}

func TestIngressAddressOutsideThePool(t *testing.T) {
	r := newIngressBalancers(t, "pool: 192.168.1.201")
	r.put("git", lb{annotations: shareGit, ports: tcp22, status: ingressAddr})
	r.sync()
	r.reports("git", "does not get its address "+ingressAddr)
	r.wants("git", ingressAddr, "")
}

func TestIngressAddressOfDNSIsNotShared(t *testing.T) {
	r := newIngressBalancers(t, tenAddresses)
	r.changeSelf(func(n *state.Node) { n.Features = state.Features() })
	options := spec.DNSOptions{Addresses: []netip.Addr{netip.MustParseAddr(ingressAddr)}}
	r.Put(state.Put(state.Cluster, state.KindDNSOptions, options.Key(), options))
	r.put("dns", lb{annotations: shareGit, ports: udp53, status: ingressAddr})
	r.sync()
	r.reports("dns", "does not get its address "+ingressAddr)
	r.wants("dns", ingressAddr, "")
}

// kube-vip has put the addresses of LoadBalancers on the node's NIC, and that of the API server too.
func TestAddressLentToANode(t *testing.T) {
	r := newIngressBalancers(t, tenAddresses)
	r.changeSelf(func(n *state.Node) {
		for _, text := range []string{"192.168.1.50", ingressAddr, "192.168.1.205", "192.168.1.206"} {
			n.Addrs = append(n.Addrs, netip.MustParseAddr(text))
		}
	})
	r.put("git", lb{annotations: shareGit, ports: tcp22, status: ingressAddr})
	r.put("dns", lb{ports: udp53, status: "192.168.1.205"})
	r.put("outside", lb{ports: udp53, status: "192.168.1.50"})
	r.put("asks", lb{ports: udp53, spec: "loadBalancerIP: 192.168.1.206"})
	r.sync()
	r.has("git", ingressAddr)
	r.has("dns", "192.168.1.205")
	r.reports("outside", "does not get its address 192.168.1.50, because nodenet on node1 has it")
	r.reports("asks", "does not get its loadBalancerIP 192.168.1.206, because the node node1 has it")
}
