package shortcut

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/bpfasm"
	"nodenet/internal/base/rtnl"
	"nodenet/internal/state"
)

const (
	probeEvery = time.Second
	// busyPackets between two probes are worth the probes, which may cross a metered line.
	busyPackets = 20
	// linger is for how long a pair is probed after such traffic.
	linger = time.Minute
	// lostAt is the number of unanswered probes that is a problem. A peer learns of a new block sooner.
	lostAt = closedAt + 10

	minMTU6 = 1280
)

// pair is what the daemon remembers of an element of the map of pairs.
type pair struct {
	packets   uint64
	busyUntil time.Time
}

// outcome is the state of the busy pairs with one node.
type outcome struct {
	open bool // one of them skips VXLAN
	lost bool // one of them has had no answer for long
}

// probe sends a probe for each busy pair, and deletes the others, which closes them. It returns the outcome of the
// earlier probes, and the nodes that have had packets since.
func (s *Shortcut) probe(now time.Time) (map[state.NodeID]outcome, []state.NodeID, error) {
	found, err := s.kernel.pairs()
	if err != nil {
		return nil, nil, err
	}
	outcomes := map[state.NodeID]outcome{}
	var used []state.NodeID
	pairs := map[pairKey]pair{}
	shaped := sync.OnceValue(shapedLinks)
	for key, value := range found {
		p := s.pairs[key]
		own := s.blocks.byID[key.Own]
		far := s.blocks.byID[key.Far]
		if value.Packets-p.packets >= busyPackets {
			p.busyUntil = now.Add(linger)
		}
		if far != nil && value.Packets != p.packets {
			used = append(used, far.node)
		}
		p.packets = value.Packets
		if own == nil || far == nil || now.After(p.busyUntil) || !s.serves(far, shaped()) {
			if err := s.kernel.deletePair(key); err != nil {
				return nil, nil, err
			}
			continue
		}
		pairs[key] = p
		o := outcomes[far.node]
		o.open = o.open || value.Unanswered < closedAt
		o.lost = o.lost || value.Unanswered >= lostAt
		outcomes[far.node] = o
		s.kernel.sendProbe(own, far)
	}
	s.pairs = pairs
	return outcomes, used, nil
}

// serves reports whether packets to a block can do without the tunnel's interface. Where a firewall stops VXLAN, they
// must not get past it.
func (s *Shortcut) serves(far *block, shaped []int) bool {
	tunnel := int(far.Tunnel)
	return s.kernel.senders[tunnel] != nil && !slices.Contains(shaped, tunnel) &&
		fits(far.prefix, s.o.PathMTUs()[far.node]) && !s.o.Broken(far.node)
}

// fits reports whether the route to a block keeps its packets within a path MTU; 0: the device's. No route has an MTU
// below IPv6's least. On a narrower path, only VXLAN's packets are fragmented to fit.
func fits(block netip.Prefix, pathMTU int) bool {
	return block.Addr().Is4() || pathMTU == 0 || pathMTU >= minMTU6
}

// shapedLinks returns the indexes of the links that have a qdisc. A redirect would skip it, and its filters.
func shapedLinks() (indexes []int) {
	// After an error, the next probe asks again.
	qdiscs, _ := rtnl.Dump(func() ([]netlink.Qdisc, error) { return netlink.QdiscList(nil) })
	for _, q := range qdiscs {
		if q.Type() != "noqueue" {
			indexes = append(indexes, q.Attrs().LinkIndex)
		}
	}
	return indexes
}

// openProbeSocket returns a packet socket that receives nothing.
func openProbeSocket() (int, error) {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return 0, fmt.Errorf("open a packet socket: %w", err)
	}
	if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_MARK, probeMark); err != nil {
		_ = unix.Close(fd)
		return 0, fmt.Errorf("mark a packet socket: %w", err)
	}
	return fd, nil
}

// sendProbe hands the tunnel a probe between the first addresses of two blocks. It takes the workloads' path through
// both programs and both WireGuard devices. No IP stack sees it, so it needs no checksum.
func (k *kernel) sendProbe(own, far *block) {
	v := versionOf(own.prefix)
	header := make([]byte, v.source, v.source+2*v.addrLen)
	header[0] = 6 << 4
	if v == ipv4 {
		header[0] = 4<<4 | 5
		binary.BigEndian.PutUint16(header[2:], uint16(cap(header)))
	}
	header[v.protocol] = protocolProbe
	header = append(header, own.prefix.Addr().AsSlice()...)
	header = append(header, far.prefix.Addr().AsSlice()...)

	to := &unix.SockaddrLinklayer{Protocol: uint16(bpfasm.OnWire(v.etherType)), Ifindex: int(far.Tunnel),
		Halen: uint8(len(far.MAC))}
	copy(to.Addr[:], far.MAC[:])
	_ = unix.Sendto(k.socket, header, 0, to) // the program has counted it, unless the tunnel is down for all packets
}
