package host

import (
	"errors"
	"slices"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

func TestNextHopDevices(t *testing.T) {
	const present, gone, unreadable = 1, 2, 3
	lookUp := func(index int) (netlink.Link, error) {
		switch index {
		case present:
			return &netlink.Device{LinkAttrs: netlink.LinkAttrs{Name: "eth0"}}, nil
		case gone:
			return nil, netlink.LinkNotFoundError{}
		}
		return nil, unix.EMFILE
	}
	route := &netlink.Route{MultiPath: []*netlink.NexthopInfo{{LinkIndex: gone}, {LinkIndex: present}}}
	if got, err := nextHopDevices(route, lookUp); err != nil || !slices.Equal(got, []string{"eth0"}) {
		t.Errorf("got %q, %v, want eth0", got, err)
	}
	route.MultiPath[0].LinkIndex = unreadable
	if got, err := nextHopDevices(route, lookUp); !errors.Is(err, unix.EMFILE) {
		t.Errorf("got %q, %v, want the error of the lookup", got, err)
	}
}
