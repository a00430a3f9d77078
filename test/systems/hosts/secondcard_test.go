package hosts

import "testing"

// TestSystemSecondCard: node1's second card has a routing table of its own, as clouds and netplan make it. The router
// drops what comes from that card's addresses by the first one.
func TestSystemSecondCard(t *testing.T) {
	const beside = "172.20.0.201"
	cross(t, setup{
		start: addSecondCard,
		then: []func(*hosts){
			func(h *hosts) { // an external address on that card has no rule of its own
				h.on(1, `nodectl service add beside --select app=far --address `+beside+` --announce --port "tcp 81:7000"`)
				h.keeps(tcp("external address on the second card", h.netns("outside"), at(beside, 81), "far"))
			},
			func(h *hosts) { // a hardened host, whose rule has no priority and so comes before all others
				h.on(1, `echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter
					ip rule del pref 1000 from `+second+`; ip rule add from `+second+` lookup 101`)
			},
		},
	})
}

// second is the address of that card.
const second = "172.20.0.11"

func addSecondCard(h *hosts) {
	h.on(1, `ip link add eth1 type veth peer name isp netns `+h.netns("router")+`
		ip address add `+second+`/24 dev eth1; ip link set eth1 up
		ip route add default via 172.20.0.1 table 101
		ip rule add from `+second+` lookup 101 pref 1000`)
	h.Shell("router", `ip address add 172.20.0.1/24 dev isp; ip link set isp up
		ip rule add from 172.20.0.0/24 iif eth0 blackhole; ip rule add from 192.168.1.0/24 iif isp blackhole`)
	h.entries = append(h.entries, second)
	h.serve(h.netns("node1"), "host", 2222)
	h.keeps(tcp("the host's port on the second card", h.netns("outside"), at(second, 2222), "host"))
}
