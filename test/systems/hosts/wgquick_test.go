package hosts

import (
	"context"
	"fmt"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// TestSystemWgQuick: wg-quick sends all packets of both nodes to a server outside. Its rules have no priority, and
// its chains copy the marks of connections to all their datagrams.
func TestSystemWgQuick(t *testing.T) {
	for _, program := range []string{"wg-quick", "wg", "wireguard-go"} {
		needs.Program(t, program)
	}
	const inside = "10.8.0.254" // the server's address in the tunnel
	var dir string
	// Each machine has a /run of its own. wireguard-go ends with its link, and must not keep the test's pipes.
	quick := func(verb, machine string) string {
		return fmt.Sprintf(`cd %s/%s; unshare --mount sh -ec 'mount --bind run /run
			wg-quick %s ./wg0.conf >log 2>&1 </dev/null || { cat log; exit 1; }'`, dir, machine, verb)
	}
	cross(t, setup{
		start: func(h *hosts) {
			dir = h.t.TempDir()
			h.Shell("outside", fmt.Sprintf(`cd %s; umask 077
for m in server 1 2; do mkdir -p $m/run; wg genkey >$m/key; done
printf '[Interface]\nPrivateKey = %%s\nAddress = %s/24\nListenPort = 51820\n' $(cat server/key) >server/wg0.conf
for m in 1 2; do
	printf '[Peer]\nPublicKey = %%s\nAllowedIPs = 10.8.0.%%s\n' $(wg pubkey <$m/key) $m >>server/wg0.conf
	printf '[Interface]\nPrivateKey = %%s\nAddress = 10.8.0.%%s\n' $(cat $m/key) $m >$m/wg0.conf
	printf '[Peer]\nPublicKey = %%s\nEndpoint = %s:51820\nAllowedIPs = 0.0.0.0/0\n' $(wg pubkey <server/key) >>$m/wg0.conf
done`, dir, inside, outside))
			h.t.Cleanup(func() {
				for _, machine := range []string{"node1", "node2", "outside"} {
					_, _ = h.Lab.Exec(context.Background(), machine, "ip", "link", "del", "wg0") // it may be down
				}
			})
			h.Shell("outside", quick("up", "server")+"; ip route replace 10.8.0.0/24 dev wg0 src "+outside)
			h.each(quick("up", "$NODENET_INDEX"))
			h.keeps(tcp("host to the VPN's server", h.netns("node1"), at(inside, port), "outside"),
				h.check("the host's packets take the VPN", 1, "ip route get "+outside+" | grep wg0"),
				h.check("the host keeps its LAN", 1, "ip route get 192.168.1.50 | grep $CARD"))
			h.serve(h.netns("node1"), "host", 2222)
			h.blocks("a port of the host, whose replies take the VPN", h.netns("outside"), at(h.addr(1), 2222))
		},
		then: []func(*hosts){
			func(h *hosts) {
				h.each(quick("down", "$NODENET_INDEX"))
				h.until(1, `ip rule | grep '^78:.*iif lo'`) // ours are back in their place
				h.each(quick("up", "$NODENET_INDEX"))
				h.keeps(tcp("the VPN's server to node port, far", h.netns("outside"), at("10.8.0.1", farPort), "far"),
					udp("a client on the LAN to node port, far", h.netns("router"), at(h.addr(1), farPort), "far"))
			},
		},
	})
}

// TestSystemKillSwitch: a rule rejects all that does not take the VPN. The peers only seem dead.
func TestSystemKillSwitch(t *testing.T) {
	needs.Program(t, "iptables-nft")
	s := scenario.Up(t, lab.Options{Nodes: 2})
	s.Run("node1", "iptables-nft -A OUTPUT -o eth0 -j REJECT")
	s.Until("node1", "nodectl status", "iptables -I OUTPUT -d 192.168.1.12 -j ACCEPT")
	s.Run("node1", "iptables-nft -I OUTPUT -d 192.168.1.12 -j ACCEPT")
	s.Until("node1", "nodectl status", "gossip +ok +1 of 1 peers alive")
}
