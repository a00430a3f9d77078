package hosts

import (
	"fmt"
	"testing"

	"nodenet/test/harness/needs"
)

// filterBridges turns br_netfilter on, as Docker and the firewall of Proxmox VE do.
func filterBridges(h *hosts) {
	if _, err := h.try(1, "test -d /proc/sys/net/bridge"); err != nil {
		needs.Kernel(h.t, "br_netfilter")
	}
	h.each("echo 1 >/proc/sys/net/bridge/bridge-nf-call-iptables")
}

// serveOnLAN adds a node port whose backend is behind the same card as its clients, on any network.
func serveOnLAN(h *hosts) {
	const nodePort = 30003
	h.serve(h.netns("router"), "router", port)
	h.on(1, fmt.Sprintf(`nodectl service add to-router --backend 192.168.1.1 \
		--port "tcp %[1]d nodeport %[2]d" --port "udp %[1]d/udp nodeport %[2]d"`, port, nodePort))
	world, to := h.netns("outside"), at(h.addr(1), nodePort)
	h.keeps(tcp("outside to a backend on the LAN", world, to, "router"),
		udp("outside to a backend on the LAN", world, to, "router"))
}

// TestSystemBridge: the host's address is on a bridge, as on Proxmox VE. Later Docker's policy comes.
func TestSystemBridge(t *testing.T) {
	cross(t, setup{
		cause: `chain ip filter FORWARD`,
		start: func(h *hosts) {
			if h.network.name != lan {
				h.moveToBridge()
			}
			filterBridges(h)
		},
		then: []func(*hosts){
			serveOnLAN,
			func(h *hosts) {
				h.each("iptables -N DOCKER-USER; iptables -A FORWARD -j DOCKER-USER; iptables -P FORWARD DROP")
			},
		},
	})
}

// TestSystemUplink: the card with the host's address becomes the uplink of a network, and is given back.
func TestSystemUplink(t *testing.T) {
	cross(t, setup{
		networks: []string{vxlan, "routes", "ethernet", "encrypted"},
		cause:    `gets its addresses back at`,
		start: func(h *hosts) {
			filterBridges(h)
			h.each("ip route add 172.30.0.0/16 via 192.168.1.1 table 101")
			h.keeps(h.check("the host's own route stays", 1, "ip route show table 101 | grep 172.30"))
		},
		then: []func(*hosts){
			func(h *hosts) {
				h.on(1, "nodectl network add office 192.168.1.0/24 --uplink eth0 --gateway 192.168.1.1 "+
					"--range 192.168.1.100-192.168.1.199")
				for _, i := range nodes {
					h.until(i, "ip route show default | grep nn-office")
				}
				serveOnLAN(h)
			},
			func(h *hosts) {
				h.on(1, "ip route add 172.31.0.0/16 via 192.168.1.1; nodectl network rm office")
				h.keeps(h.check("a later route stays", 1, "ip route show dev eth0 | grep 172.31"))
				h.until(2, "ip route show default | grep eth0")
			},
		},
	})
}
