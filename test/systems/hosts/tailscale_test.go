package hosts

import (
	"fmt"
	"testing"
)

// TestSystemTailscale: the rules, routes and chains that tailscaled makes in each mode (wgengine/router and
// util/linuxfw in its sources). The program itself needs a coordination server. A cable to the router stands for its
// tunnel, and like that one carries only packets from the node's address in it.
func TestSystemTailscale(t *testing.T) {
	const (
		peer   = "100.64.0.254"
		office = "10.9.0.1" // behind a subnet router
		// subnets are those of the host's links, which tailscaled lists for an exit node.
		subnets = `$(ip -4 route show proto kernel | awk '{print $1}')`
	)
	viaExit := func(h *hosts, addr string) way {
		return h.check("the host's packets to "+addr+" take the exit node", 1, "ip route get "+addr+" | grep tailscale0")
	}
	cross(t, setup{
		start: func(h *hosts) { // --accept-routes, with a subnet router for 10.0.0.0/8
			router := h.netns("router")
			h.each(fmt.Sprintf(`mac=02:00:00:00:52:0$NODENET_INDEX
				ip link add tailscale0 address $mac mtu 1280 type veth \
					peer name ts$NODENET_INDEX address $mac mtu 1280 netns %s
				ip address add 100.64.0.$NODENET_INDEX/32 dev tailscale0; ip link set tailscale0 arp off up
				ip route add %s dev tailscale0 table 52; ip route add 10.0.0.0/8 dev tailscale0 table 52
				for ip in 'ip -4' 'ip -6'; do
					$ip rule add pref 5210 fwmark 0x80000/0xff0000 lookup main
					$ip rule add pref 5230 fwmark 0x80000/0xff0000 lookup default
					$ip rule add pref 5250 fwmark 0x80000/0xff0000 unreachable
					$ip rule add pref 5270 lookup 52
				done
				nft -f - <<'END'
%s
END`, router, peer, tailscaleChains))
			h.Shell("router", fmt.Sprintf(`ip address add %s/32 dev lo; ip address add %s/32 dev lo
				ip rule add from %[2]s to 192.168.1.0/24 blackhole
				for i in 1 2; do
					ip link set ts$i arp off up; ip route add 100.64.0.$i dev ts$i src %[1]s
					echo 1 >/proc/sys/net/ipv4/conf/ts$i/rp_filter
				done`, peer, office))
			h.serve(router, "office", port)
			h.keeps(tcp("host to the subnet router's network", h.netns("node1"), at(office, port), "office"))
		},
		then: []func(*hosts){
			func(h *hosts) { // --exit-node --exit-node-allow-lan-access; tailscale/tailscale, issues 13367 and 14706
				h.each(`for net in ` + subnets + `; do ip route add throw $net table 52; done
					ip route add default dev tailscale0 table 52`)
				router := h.netns("router")
				h.keeps(viaExit(h, outside),
					tcp("tailnet to node port, far", router, at("100.64.0.1", farPort), "far"),
					udp("tailnet to published port", router, at("100.64.0.1", published), "near"))
				if h.network.name != lan {
					h.keeps(tcp("workload to the subnet router's network", h.client.Netns, at(office, port), "office"))
				}
			},
			func(h *hosts) { // --exit-node alone takes the LAN too
				h.each(`for net in ` + subnets + `; do ip route replace $net dev tailscale0 table 52; done`)
				h.keeps(viaExit(h, "192.168.1.50"))
			},
			restartNodenet,
		},
	})
}

// tailscaleChains are the same in all modes. They make the node a subnet router or an exit node for others.
const tailscaleChains = `table ip filter {
	chain ts-input {
		iifname != "tailscale0" ip saddr 100.115.92.0/23 return
		iifname != "tailscale0" ip saddr 100.64.0.0/10 drop
		iifname "tailscale0" accept
		udp dport 41641 accept
	}
	chain ts-forward {
		iifname "tailscale0" meta mark set meta mark & 0xff00ffff | 0x40000
		meta mark & 0xff0000 == 0x40000 accept
		oifname "tailscale0" ip saddr 100.64.0.0/10 drop
		oifname "tailscale0" accept
	}
	chain INPUT { type filter hook input priority 0; jump ts-input; }
	chain FORWARD { type filter hook forward priority 0; jump ts-forward; }
}
table ip nat {
	chain POSTROUTING { type nat hook postrouting priority 100; meta mark & 0xff0000 == 0x40000 masquerade; }
}`
