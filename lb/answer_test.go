package lb

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"

	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/spec"
)

// TestAnswer: on an Ethernet segment a workload gets the MAC of one on another node, although no such machine is
// there to answer, and the new one when the address has moved.
func TestAnswer(t *testing.T) {
	tp := newTopology(t, testView())
	at := func(owner state.NodeID, id, port string, m net.HardwareAddr, addrs ...string) *state.EndpointView {
		e := &state.EndpointView{Owner: owner, Endpoint: &state.Endpoint{ID: id, Network: "pods", MAC: m.String(), HostIf: port}}
		for _, a := range addrs {
			e.Addrs = append(e.Addrs, addr(a))
		}
		return e
	}
	networks := slices.Clone(testView().Networks)
	networks[1].Overlay = spec.OverlayEthernet
	far := []string{"10.244.0.77", "fd00:10:244::4d"}
	for i, m := range []net.HardwareAddr{mac(7), mac(8)} {
		v := state.NewView(state.View{Rev: uint64(100 + i), Self: selfID, Networks: networks}, []*state.EndpointView{
			at(selfID, "w1/eth0", "p1", tp.w1.mac("eth0"), "10.244.0.2", "fd00:10:244::2"),
			at(otherID, fmt.Sprint("far", i, "/eth0"), "veth", m, far...)}, nil)
		tp.set(v)
		for _, to := range far {
			tp.w1.forget(to)
			eventually(t, "the MAC of "+to, func() bool {
				tp.w1.do(func() {
					if c, err := net.Dial("udp", netip.AddrPortFrom(addr(to), 9).String()); err == nil {
						_, _ = c.Write([]byte("?"))
						c.Close()
					}
				})
				return tp.w1.neighbours()[to] == m.String()
			})
		}
	}
	if rules := tp.node.nft("", "list", "table", "bridge", nft.TableName); !strings.Contains(rules, "stations6") {
		t.Errorf("nft lists\n%s", rules)
	}
}

// neighbours are the MACs that the space has, by address.
func (s *space) neighbours() map[string]string {
	out := map[string]string{}
	s.do(func() {
		all, err := netlink.NeighList(0, netlink.FAMILY_ALL)
		s.must("list neighbours", err)
		for _, n := range all {
			out[n.IP.String()] = n.HardwareAddr.String()
		}
	})
	return out
}

// forget removes a neighbour.
func (s *space) forget(a string) {
	s.do(func() {
		l, err := netlink.LinkByName("eth0")
		s.must("find eth0", err)
		_ = netlink.NeighDel(&netlink.Neigh{LinkIndex: l.Attrs().Index, IP: net.ParseIP(a)}) // there may be none
	})
}
