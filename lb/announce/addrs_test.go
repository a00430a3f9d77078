package announce

import (
	"net/netip"

	"nodenet/internal/paths/neighbor"
)

// The LAN of these tests has two external addresses, this node and a host that asks for them.
var (
	ext4     = netip.MustParseAddr("192.0.2.200")
	ext6     = netip.MustParseAddr("2001:db8::200")
	asker4   = netip.MustParseAddr("192.0.2.9")
	asker6   = netip.MustParseAddr("2001:db8::9")
	own6     = netip.MustParseAddr("fe80::1")
	nodeMAC  = neighbor.MAC{2, 0, 0, 0, 0, 1}
	askerMAC = neighbor.MAC{2, 0, 0, 0, 0, 9}
)
