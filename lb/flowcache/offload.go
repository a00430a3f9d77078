package flowcache

import (
	"fmt"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/rtnl"
)

// checkOffloads fails if the operator has turned off an offload of an interface, as for a faulty NIC. The kernel then
// does that work there, so packets must not skip it.
func checkOffloads(l netlink.Link) error {
	wanted, err := wantedFeatures(l.Attrs().Index)
	if err != nil {
		return fmt.Errorf("read the offloads of %s: %w", l.Attrs().Name, err)
	}
	for _, feature := range []string{"tx-checksum-ip-generic", "tx-tcp-segmentation", "tx-tcp6-segmentation"} {
		if !slices.Contains(wanted, feature) {
			return fmt.Errorf("%s has %s off", l.Attrs().Name, feature)
		}
	}
	return nil
}

// wantedFeatures returns those that are turned on, by their names in ethtool(8).
func wantedFeatures(index int) (names []string, _ error) {
	family, err := rtnl.GenericFamily(unix.ETHTOOL_GENL_NAME)
	if err != nil {
		return nil, err
	}
	header := nl.NewRtAttr(unix.NLA_F_NESTED|unix.ETHTOOL_A_FEATURES_HEADER, nil)
	header.AddRtAttr(unix.ETHTOOL_A_HEADER_DEV_INDEX, nl.Uint32Attr(uint32(index)))
	req := nl.NewNetlinkRequest(int(family), 0)
	req.AddRawData([]byte{unix.ETHTOOL_MSG_FEATURES_GET, unix.ETHTOOL_GENL_VERSION, 0, 0})
	req.AddRawData(header.Serialize())
	msgs, err := req.Execute(unix.NETLINK_GENERIC, 0)
	if err != nil {
		return nil, err
	}
	for _, msg := range msgs {
		path := []uint16{unix.ETHTOOL_A_FEATURES_WANTED, unix.ETHTOOL_A_BITSET_BITS, unix.ETHTOOL_A_BITSET_BITS_BIT,
			unix.ETHTOOL_A_BITSET_BIT_NAME}
		for _, name := range nested(msg[nl.SizeofGenlmsg:], path) {
			names = append(names, unix.ByteSliceToString(name))
		}
	}
	return names, nil
}

// nested returns the values at a path of attribute types.
func nested(attrs []byte, path []uint16) (values [][]byte) {
	if len(path) == 0 {
		return [][]byte{attrs}
	}
	for typ, value := range rtnl.Attributes(attrs) {
		if typ == path[0] {
			values = append(values, nested(value, path[1:])...)
		}
	}
	return values
}
