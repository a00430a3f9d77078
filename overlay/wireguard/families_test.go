package wireguard

import (
	"errors"
	"net"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/netns"
	"nodenet/test/harness/needs"
)

// A packet to an IPv6 peer arrives although the one before went to an IPv4 peer, also after a change of the port.
func TestPeersOfBothIPVersions(t *testing.T) {
	needs.Root(t, "makes a network namespace")
	must(t, netns.Alone(func() error {
		lo, err := netlink.LinkByName("lo")
		if err != nil {
			return err
		}
		// An address would become usable only a moment later.
		local := &netlink.Route{LinkIndex: lo.Attrs().Index, Dst: netlink.NewIPNet(net.ParseIP("fd00::7")),
			Type: unix.RTN_LOCAL, Table: unix.RT_TABLE_LOCAL}
		if err := errors.Join(netlink.LinkSetUp(lo), netlink.RouteAdd(local)); err != nil {
			return err
		}
		bind := newDualStack()
		return errors.Join(sendToBoth(bind), sendToBoth(bind))
	}))
}

func sendToBoth(bind *dualStack) error {
	if _, _, err := bind.Open(0); err != nil {
		return err
	}
	defer bind.Close()
	peer, err := net.ListenUDP("udp", &net.UDPAddr{Port: 7947})
	if err != nil {
		return err
	}
	defer peer.Close()
	if err := peer.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
		return err
	}
	for _, endpoint := range []string{"127.0.0.1:7947", "[fd00::7]:7947"} {
		to, err := bind.ParseEndpoint(endpoint)
		if err != nil {
			return err
		}
		if err := bind.Send([][]byte{{1}}, to); err != nil {
			return err
		}
		if _, err := peer.Read(make([]byte, 1)); err != nil {
			return err
		}
	}
	return nil
}
