package lb

import (
	"errors"
	"net"
	"net/netip"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"nodenet/internal/state"
	"nodenet/overlay/conntrack"
)

// TestNoClientHangs: a backend falls silent and is taken out. A client that is connecting gets another backend
// (kubernetes/kubernetes#101607), and one that waits for a reply is reset (kubernetes/kubernetes#104098).
func TestNoClientHangs(t *testing.T) {
	const own, far = "10.244.0.3:9000", "10.244.1.2:8080@other"
	vip6 := netip.AddrPortFrom(shadowed(9000, "").VIP6, 9000).String()
	for name, tt := range map[string]struct {
		to, shadow string
		stays      bool // as a backend that is not ready
	}{
		"service":         {to: "10.96.0.30:9000"},
		"service, IPv6":   {to: vip6},
		"node port":       {to: "192.0.2.11:30100"},
		"container":       {to: own, shadow: "10.244.0.3"},
		"container, IPv6": {to: "[fd00:10:244::3]:9000", shadow: "10.244.0.3"},
		"not ready":       {to: "10.96.0.30:9000", stays: true},
	} {
		t.Run(name, func(t *testing.T) {
			c := newContainers(t, "0")
			set := func(backends ...string) {
				c.rev++
				l := testLocal()
				l.Marks = 0xff000000
				c.lb.Set(state.NewView(
					state.View{Rev: c.rev, Self: selfID, Nodes: newPolicyWorld().nodes, Networks: testView().Networks},
					c.endpoints, []*state.ServiceView{shadowed(9000, tt.shadow, backends...)}), l)
				c.node.must("apply", c.lb.Wait(t.Context(), c.rev))
			}
			set(own)
			server, err := c.w2.Listen(t.Context(), network("tcp", ap(tt.to).Addr()), ":9000")
			c.w2.must("listen", err)
			defer server.Close()
			waiting, err := c.w1.DialContext(t.Context(), "tcp", tt.to)
			c.w1.must("connect", err)
			defer waiting.Close()

			for _, client := range []string{"10.244.0.2", "fd00:10:244::2"} {
				route := &netlink.Route{Dst: netlink.NewIPNet(net.ParseIP(client)), Type: syscall.RTN_BLACKHOLE}
				c.w2.do(func() { err = netlink.RouteAdd(route) })
				c.w2.must("silence the backend", err)
			}
			connected := make(chan error, 1)
			go c.w1.do(func() {
				conn, err := net.DialTimeout("tcp", tt.to, replyGrace+patience)
				if err == nil {
					err = conn.Close()
				}
				connected <- err
			})
			eventually(t, "the SYN is tracked", func() bool {
				var flows []conntrack.Connection
				c.node.do(func() { flows, err = conntrack.Table{}.Flows(ap(tt.to)) })
				return err == nil && len(flows) == 2
			})
			if tt.stays {
				set(own+"!", far)
			} else {
				set(far)
				c.w1.must("set a deadline", waiting.SetDeadline(time.Now().Add(replyGrace+patience)))
				if _, err := waiting.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
					t.Errorf("the waiting client: %v, want a reset", err)
				}
			}
			if err := <-connected; err != nil {
				t.Errorf("the connecting client: %v", err)
			}
		})
	}
}

// A SYN that passes while the rules are flushed leaves an untranslated flow, which its retransmissions keep alive.
func TestSYNDuringFlushIsTranslatedLater(t *testing.T) {
	for _, to := range []netip.AddrPort{ap("198.51.100.1:80"), ap("[2001:db8:100::1]:80")} {
		t.Run(to.String(), func(t *testing.T) {
			s := shadowed(80, "", "10.244.0.3:8080")
			s.Addresses = []netip.Addr{to.Addr()}
			v := state.NewView(state.View{Rev: 1, Self: selfID, Networks: testView().Networks}, nil, []*state.ServiceView{s})
			tp := newTopology(t, v)
			tp.node.route("198.51.100.0/24", "192.0.2.1", "", "")
			tp.node.route("2001:db8:100::/64", "2001:db8::1", "", "")
			tp.outer.route("2001:db8:100::/64", "2001:db8::11", "", "") // or it would return an error
			tp.halt()
			const tracking = "table inet other { chain c { ct state new; }; chain n { type nat hook prerouting priority 0; }; }"
			tp.node.nft("flush ruleset\n"+tracking, "-f", "-")

			connected := make(chan error, 1)
			go tp.w1.do(func() {
				conn, err := net.DialTimeout("tcp", to.String(), replyGrace+patience)
				if err == nil {
					err = conn.Close()
				}
				connected <- err
			})
			eventually(t, "the SYN is tracked", func() bool {
				var flows []conntrack.Connection
				var err error
				tp.node.do(func() { flows, err = conntrack.Table{}.Flows(to) })
				return err == nil && len(flows) == 1
			})
			tp.start(v)
			if err := <-connected; err != nil {
				t.Error(err)
			}
		})
	}
}
