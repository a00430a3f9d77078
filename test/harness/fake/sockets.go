package fake

import (
	"net/netip"
	"strings"
	"sync/atomic"

	"nodenet/daemon/controller/publish/sockets"
)

// Sockets are the sockets of a host that is not there: "tcp 0.0.0.0:80
// nginx (pid 812)"; those of "nodectl" are the daemon's own, and "idle" takes
// nothing that arrives.
type Sockets struct {
	List     []string
	OwnReads atomic.Int32 // calls of Own
}

// Bound implements sockets.Host.
func (f *Sockets) Bound() ([]sockets.Socket, error) {
	var out []sockets.Socket
	for i, s := range f.List {
		w := strings.SplitN(s, " ", 3)
		b := sockets.Socket{Proto: w[0], At: netip.MustParseAddrPort(strings.TrimPrefix(w[1], "only")), Inode: uint32(i)}
		b.V6 = strings.HasPrefix(w[1], "only")
		if f.Ignored(b) {
			b.Waiting = 1
		}
		out = append(out, b)
	}
	return out, nil
}

// Owners implements sockets.Host.
func (f *Sockets) Owners(inodes ...uint32) map[uint32]string {
	owners := map[uint32]string{}
	for _, inode := range inodes {
		owners[inode] = f.owner(inode)
	}
	return owners
}

func (f *Sockets) owner(inode uint32) string { return strings.SplitN(f.List[inode], " ", 3)[2] }

// Own implements sockets.Host.
func (f *Sockets) Own() map[uint32]bool {
	f.OwnReads.Add(1)
	own := map[uint32]bool{}
	for inode := range uint32(len(f.List)) {
		own[inode] = f.owner(inode) == "nodectl"
	}
	return own
}

// Ignored implements sockets.Host.
func (f *Sockets) Ignored(s sockets.Socket) bool { return strings.HasPrefix(f.owner(s.Inode), "idle ") }
