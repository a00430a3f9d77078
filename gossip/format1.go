package gossip

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"nodenet/gossip/internal/wire"
	"nodenet/internal/state"
	"nodenet/spec/word"
)

// Release 91ffd3da stores format 1. It sends the same hello as 36ac6160, but neither can read the
// other's records or digests. So a link to a peer whose hello names no format carries no records
// until the peer's first digest shows what it is. A link to a peer of format 1 then stays open for
// pings alone: both nodes keep using what they saved of each other, and traffic flows.

// peerFormat is what is known of the format of a link's peer.
type peerFormat struct {
	known  atomic.Int32 // 0: not yet
	opened *root        // the reader's own: an exchange that the peer opened before that
}

var errFormat1 = errors.New("it runs the first release of nodenet, which cannot exchange records with this version: " +
	"upgrade it")

// syncs reports whether records travel on the link.
func (l *link) syncs() bool { return l.format.known.Load() > 1 }

// isFormat1 reports whether the peer is known to store format 1.
func (l *link) isFormat1() bool { return l.format.known.Load() == 1 }

// awaitsFormat handles a frame of a peer that is not known to sync. False: handle it as usual.
func (l *link) awaitsFormat(k kind, body []byte) bool {
	switch k {
	case (*ping)(nil).kind(), (*pong)(nil).kind(), (*refuse)(nil).kind(), (*response)(nil).kind():
		return false
	case (*request)(nil).kind(), (*absent)(nil).kind():
		return false
	case (*root)(nil).kind():
		f, _ := decodeFrame(k, body)
		l.format.opened, _ = f.(*root)
	case (*digest)(nil).kind():
		var old struct {
			Buckets []uint64 `cbor:"2,keyasint"`
		}
		if wire.Dec.Unmarshal(body, &old) == nil && len(old.Buckets) > 0 {
			l.noteFormat(1)
			return true
		}
		l.noteFormat(2)
		if l.format.opened != nil {
			l.replicate(l.format.opened)
		}
		return false
	}
	return true
}

func (l *link) noteFormat(format int32) {
	g := l.g
	l.format.known.Store(format)
	g.mu.Lock()
	p := g.info(l.peer)
	news := format == 1 && !p.format1
	p.format1 = format == 1
	g.mu.Unlock()
	if news {
		g.log.Warn("no sync with a peer", "peer", l.name, "err", errFormat1)
	}
}

// syncingLinks is someLinks without the links that carry no records.
func (g *Gossip) syncingLinks() []*link {
	return slices.DeleteFunc(g.someLinks(), func(l *link) bool { return !l.syncs() })
}

// meshSize counts the links that do or may carry records; g.mu is held. The others do not count
// against maxMesh: a peer of format 1 cannot confirm who lives, so each needs a link of its own.
func (g *Gossip) meshSize() (n int) {
	for _, l := range g.links {
		if !l.isFormat1() {
			n++
		}
	}
	return n
}

// IsFormat1 reports whether a node ran release 91ffd3da when it was last connected.
func (g *Gossip) IsFormat1(id state.NodeID) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.peers[id] != nil && g.peers[id].format1
}

// format1Status names the peers that run release 91ffd3da.
func format1Status(names []string) (problem, fix string) {
	return fmt.Sprintf("no sync with %s: the first release of nodenet runs there, which cannot exchange records with "+
			"this version", word.List(names, 10)),
		"upgrade nodenet there; until then traffic flows, but changes do not pass between the versions"
}
