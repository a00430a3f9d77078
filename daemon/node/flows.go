package node

import (
	"cmp"
	"strings"

	"nodenet/config"
	"nodenet/lb/flowcache"
	"nodenet/overlay/conntrack"
)

// cacheMarker is the path of flowcache.Options.Marker.
func cacheMarker(socket string) string { return strings.TrimSuffix(socket, ".sock") + ".flows" }

// RepairFlows repairs the conntrack entries of the connections that a killed daemon had cached. If the Nodefile
// is broken, which keeps the next daemon from starting, it assumes the default socket.
func RepairFlows(o Options) error {
	socket := cmp.Or(o.Socket, config.DefaultSocket)
	if cfg, err := loadConfig(o); err == nil {
		socket = cfg.Node.Socket
	}
	return flowcache.RepairLeft(cacheMarker(socket), conntrack.Table{})
}
