package overlay

import (
	"cmp"
	"encoding/binary"
	"net/netip"
	"sync"
	"syscall"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/rtnl"
)

// echo identifies the event by which the kernel reports a new address, or a change of a route, a rule or a neighbour.
// The sender's port would not do: events of the forwarding database have none.
type echo struct {
	typ    uint16
	family int
	place  int          // table of a route or rule, link of a neighbour or address
	to     netip.Prefix // destination; invalid: it has none, or all
}

// echoes counts the events that our own changes will cause. They need no pass, which would list all objects. If
// another program changes the same object, there is one event too many. It is safe for concurrent use.
type echoes struct {
	mu  sync.Mutex
	due map[echo]int
}

// during runs a change that causes an event unless it fails.
func (es *echoes) during(e echo, change func() error) error {
	es.mu.Lock()
	if es.due == nil {
		es.due = map[echo]int{}
	}
	es.due[e]++
	es.mu.Unlock()
	err := change()
	if err != nil {
		es.take(e)
	}
	return err
}

// take reports whether an event was due.
func (es *echoes) take(e echo) bool {
	es.mu.Lock()
	defer es.mu.Unlock()
	n := es.due[e]
	if n > 1 {
		es.due[e]--
	} else {
		delete(es.due, e)
	}
	return n > 0
}

// reset forgets the events that are due, since they may have been lost.
func (es *echoes) reset() {
	es.mu.Lock()
	defer es.mu.Unlock()
	es.due = nil
}

func (r Route) echo(typ uint16) echo {
	e := echo{typ: typ, family: rtnl.FamilyOf(r.Prefix.Addr()), place: cmp.Or(r.Table, unix.RT_TABLE_MAIN)}
	if r.Prefix.Bits() > 0 {
		e.to = r.Prefix
	}
	return e
}

func (r Rule) echo(typ uint16) echo { return echo{typ, r.kernel().Family, r.Table, r.To} }

func neighborEcho(typ uint16, n *netlink.Neigh) echo {
	a := rtnl.AddrOf(n.IP)
	return echo{typ, n.Family, n.LinkIndex, netip.PrefixFrom(a, a.BitLen())}
}

// echoOf reads an event. The headers of routes, rules and neighbours have one size, and the attributes for
// destination and table have the same numbers.
func echoOf(m syscall.NetlinkMessage) (e echo) {
	if len(m.Data) < unix.SizeofRtMsg {
		return e
	}
	e.typ, e.family = m.Header.Type, int(m.Data[0])
	neighbor := e.typ == unix.RTM_NEWNEIGH || e.typ == unix.RTM_DELNEIGH
	if neighbor {
		e.place = int(binary.NativeEndian.Uint32(m.Data[4:]))
	}
	for typ, v := range rtnl.Attributes(m.Data[unix.SizeofRtMsg:]) {
		switch a, _ := netip.AddrFromSlice(v); {
		case typ == unix.NDA_DST && neighbor:
			e.to = netip.PrefixFrom(a, a.BitLen())
		case typ == unix.RTA_DST:
			e.to = netip.PrefixFrom(a, int(m.Data[1]))
		case typ == unix.RTA_TABLE && !neighbor:
			e.place = int(binary.NativeEndian.Uint32(v))
		}
	}
	return e
}
