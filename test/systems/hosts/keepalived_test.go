package hosts

import (
	"fmt"
	"testing"

	"nodenet/test/harness/scenario"
)

// TestSystemKeepalived: an address that moves between the nodes is an entry like their own, and never becomes the
// address of a node. Calico took it for its tunnels (projectcalico/calico, issue 6711).
func TestSystemKeepalived(t *testing.T) {
	const floating = "192.168.1.5" // lower than the nodes' addresses
	var master *scenario.Process
	start := func(h *hosts, node int) *scenario.Process {
		return h.daemon(node, "keepalived --dont-fork --log-console --no-syslog --vrrp")
	}
	holds := "ip -o address show | grep -F ' " + floating + "/'"
	cross(t, setup{
		debian: true,
		start: func(h *hosts) {
			h.each(fmt.Sprintf(`cat >/etc/keepalived/keepalived.conf <<END
vrrp_instance web {
	interface $CARD
	virtual_router_id 5
	priority $((200 - 50 * NODENET_INDEX))
	version 3
	advert_int 0.3
	virtual_ipaddress {
		%s/32
	}
}
END`, floating))
			master = start(h, 1)
			h.until(1, holds)
			start(h, 2)
			if h.order == before { // the address that is always there is a natural one to join
				h.on(1, "sed -i '/^ *join /d' /node/Nodefile")
				h.on(2, "sed -i 's/^ *join .*/join "+floating+"/' /node/Nodefile")
			}
			h.entries = append(h.entries, floating)
			h.keeps(h.check("node1 has the floating address", 1, holds), h.check("node2 has not", 2, "! "+holds))
		},
		then: []func(*hosts){
			func(h *hosts) {
				h.Want(h.on(2, "nodectl status"), `^node1 +alive +192\.168\.1\.11 `)
				master.Stop()
				h.entries = h.entries[:1]
				world := h.netns("outside")
				h.others = []way{h.check("node2 has the floating address", 2, holds),
					tcp("node port at the floating address, far", world, at(floating, nearPort), "near"),
					udp("node port at the floating address, near", world, at(floating, farPort), "far"),
					tcp("web entry at the floating address", world, at(floating, 80), "near")}
			},
			restartNodenet,
			func(h *hosts) {
				start(h, 1)
				h.entries = append(h.entries, floating)
				h.others = []way{h.check("node1 has the floating address again", 1, holds)}
			},
		},
	})
}
