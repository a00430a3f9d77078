package hosts

import "testing"

// TestSystemFirewalld: the zone public rejects what comes in and what is forwarded. Only firewalld may change its table.
func TestSystemFirewalld(t *testing.T) {
	cross(t, setup{
		debian: true,
		cause:  `chain inet firewalld filter_(INPUT|FORWARD)`,
		start: func(h *hosts) {
			for _, i := range nodes {
				h.startBus(i)
				h.daemon(i, "firewalld --nofork --nopid --log-target console")
			}
			for _, i := range nodes {
				h.until(i, "nft list chain inet firewalld filter_INPUT && firewall-cmd --state")
			}
			h.on(1, "firewall-cmd --add-port=2222/tcp; firewall-cmd --permanent --add-port=2222/tcp")
			h.guardsHost()
		},
		then: []func(*hosts){func(h *hosts) { h.each("firewall-cmd --reload") }, restartNodenet},
	})
}
