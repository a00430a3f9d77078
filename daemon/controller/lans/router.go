package lans

import (
	"slices"

	"nodenet/internal/paths"
	"nodenet/internal/state"
)

// Router returns the MAC of the default gateway for the node's record. The recorded one stays while the kernel has none,
// because the node has not moved to another site when its router restarts.
func (c *LANs) Router() []byte {
	if !c.Store.Snapshot().View().SpansSites() {
		return c.recordedRouter()
	}
	mac, err := paths.RouterMAC()
	if err != nil {
		c.Log.Warn("default gateway not found", "err", err)
	}
	if mac == nil {
		return c.recordedRouter()
	}
	return mac
}

// RouterChanged reports whether the node's record is outdated.
func (c *LANs) RouterChanged() bool { return !slices.Equal(c.Router(), c.recordedRouter()) }

func (c *LANs) recordedRouter() []byte {
	if self, ok := state.Lookup[state.Node](c.Store.Snapshot(), state.SelfID(c.Self)); ok {
		return self.Router
	}
	return nil
}
