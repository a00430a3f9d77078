package dns

import (
	"slices"

	"nodenet/dns/plugin"
)

// Flush drops the cached responses for a name and those with the name in their CNAME chain, or all for "". It returns
// their number. The name is lower-case and fully qualified.
func (s *Server) Flush(name string) (flushed int) {
	defer s.flushes.Add(1)
	// A cache may be refilled from one that is not flushed yet. So a block is flushed from the end of its chain, and
	// all blocks twice, since one may query another.
	for range 2 {
		for _, b := range s.live.Load().blocks {
			for _, f := range slices.Backward(slices.Collect(plugin.Select[plugin.Flusher](b.plugins))) {
				flushed += f.FlushName(name)
			}
		}
	}
	return flushed
}

// Flushes counts the calls of Flush, for caches outside the server.
func (s *Server) Flushes() uint64 { return s.flushes.Load() }
