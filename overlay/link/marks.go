package link

import (
	"strings"

	"github.com/vishvananda/netlink"

	"nodenet/spec"
)

// Marks of the objects that nodenet owns.
const (
	// RouteProtocol is the routing protocol number of our routes (rtnetlink's
	// rtm_protocol; 78 is unassigned in iproute2's rt_protos).
	RouteProtocol = 78
	// AliasPrefix starts the alias (IFLA_IFALIAS) of each link we made; the
	// network's name follows.
	AliasPrefix = "nodenet:"
)

// DeclaredPrefix begins the owner of a link that the Nodefile declares, where others have the
// name of their network: no network's name has a slash.
const DeclaredPrefix = "link/"

// Declared reports whether a link is one of the Nodefile's.
func (l Link) Declared() bool { return strings.HasPrefix(l.Network, DeclaredPrefix) }

// IsOurs reports whether a link has our alias.
func IsOurs(l netlink.Link) bool { return strings.HasPrefix(l.Attrs().Alias, AliasPrefix) }

// IsUplink reports whether a bridge of ours carries the host's addresses on a LAN.
func IsUplink(l netlink.Link) bool { return l.Attrs().Group == spec.UplinkGroup }
