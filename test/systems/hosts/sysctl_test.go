package hosts

import "testing"

// TestSystemSysctls: a hardening script, or `sysctl --system` after an upgrade, sets values for all links.
func TestSystemSysctls(t *testing.T) {
	reset := func(h *hosts) {
		h.each(`cd /proc/sys/net
			echo 0 >ipv4/ip_forward
			for link in ipv4/conf/*; do
				echo 1 >$link/rp_filter
				for key in forwarding accept_local route_localnet proxy_arp accept_redirects send_redirects; do
					echo 0 >$link/$key
				done
			done`)
	}
	cross(t, setup{
		cause: "forwarding is off on (eth0|vmbr0)",
		start: func(h *hosts) {
			reset(h)
			h.keeps(h.check("the host's own values stay", 1,
				`cd /proc/sys/net/ipv4/conf; grep -x 1 all/rp_filter; grep -x 0 all/accept_redirects`))
		},
		then: []func(*hosts){
			func(h *hosts) {
				h.each(`for link in /proc/sys/net/ipv4/conf/n[nvw]-*; do echo 0 >$link/forwarding; done`)
			},
			func(h *hosts) { h.each(`echo 0 >/proc/sys/net/ipv4/conf/$CARD/forwarding`) },
		},
	})
}
