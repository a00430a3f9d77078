package hosts

import (
	"errors"
	"fmt"
	"testing"
	"time"
)

// TestSystemIPSet: the rules that CrowdSec and fail2ban make. A later ban changes no rule, only the set.
func TestSystemIPSet(t *testing.T) {
	cross(t, setup{
		networks: []string{vxlan, "routes", "encrypted"}, // what a bridge switches passes no rule of iptables
		start: func(h *hosts) {
			h.each(`ipset create banned hash:ip timeout 3600; ipset add banned 192.168.1.1
				for chain in INPUT FORWARD; do iptables-nft -I $chain -m set --match-set banned src -p tcp -j DROP; done`)
			for name, port := range map[string]int{"a node port": farPort, "a published port": published, "the web entry": 80} {
				h.blocks(name+" for a banned client", h.netns("router"), at(h.addr(1), port))
			}
		},
		then: []func(*hosts){banOpenConnection},
	})
}

// banOpenConnection bans a workload while it talks to one of another node.
func banOpenConnection(h *hosts) {
	c, err := dial(h.client.Netns, "tcp", at(h.far.Addr, port), patience)
	h.must(err)
	defer c.Close()
	buf := make([]byte, 4096)
	ask := func(limit time.Duration) error {
		h.must(c.SetDeadline(time.Now().Add(limit)))
		_, werr := fmt.Fprint(c, "GET / HTTP/1.1\r\nHost: far\r\n\r\n")
		_, rerr := c.Read(buf)
		return errors.Join(werr, rerr)
	}
	for range 5 {
		h.must(ask(patience))
	}
	h.on(2, fmt.Sprint("ipset add banned ", h.client.Addr))
	h.Eventually("the open connection stops", patience, func() error {
		if ask(answerLimit/4) == nil {
			return errors.New("it is still answered")
		}
		h.on(2, `iptables-nft -vnxL FORWARD | grep -E '^ *[1-9].*match-set banned'`)
		return nil
	})
	h.on(2, fmt.Sprint("ipset del banned ", h.client.Addr))
}
