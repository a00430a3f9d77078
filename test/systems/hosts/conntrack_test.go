package hosts

import (
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"

	"nodenet/internal/base/netns"
	"nodenet/test/harness/needs"
)

// TestSystemFullConntrack: a program on node1 fills its connection table. The printed fix would change a limit of the
// whole machine, so the test in the virtual machine types it.
func TestSystemFullConntrack(t *testing.T) {
	cross(t, setup{
		start: func(h *hosts) { h.on(1, "echo 600 >/proc/sys/net/netfilter/nf_conntrack_udp_timeout") },
		then:  []func(*hosts){fillConntrack},
	})
}

func fillConntrack(h *hosts) {
	limit, err := strconv.Atoi(strings.TrimSpace(h.on(1, "cat /proc/sys/net/netfilter/nf_conntrack_max")))
	h.must(err)
	if limit == 0 || limit > 1<<19 {
		needs.Kernel(h.t, "a connection table of at most 524288 entries")
	}
	var c *net.UDPConn
	h.must(netns.In(h.netns("node1"), func() (err error) {
		c, err = net.ListenUDP("udp4", &net.UDPAddr{Port: 9})
		return err
	}))
	defer c.Close()
	to := netip.MustParseAddr("127.1.0.0")
	flood := func(flows int) {
		for range flows {
			to = to.Next()
			_, _ = c.WriteToUDPAddrPort(nil, netip.AddrPortFrom(to, 9)) // it fails once the table is full
		}
	}
	flood(limit)
	h.Eventually("status names the full table", redLimit(), func() error {
		flood(100)
		alarms := h.alarms()
		for _, a := range alarms {
			if _, fix := commandOf(a); a.node == 1 && strings.Contains(a.Error, "connection table is full") &&
				strings.HasPrefix(fix, "sysctl -w net.netfilter.nf_conntrack_max=") {
				return nil
			}
		}
		return fmt.Errorf("the red lines are %v", alarms)
	})
	h.must(netns.In(h.netns("node1"), func() error { return netlink.ConntrackTableFlush(netlink.ConntrackTable) }))
}
