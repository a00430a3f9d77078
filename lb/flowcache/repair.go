package flowcache

import (
	"errors"
	"io/fs"
	"maps"
	"net/netip"
	"os"
	"strings"
	"sync"
	"time"
)

// Conntrack misses the cached packets, so its view of a connection's window stays where the cache took over. It would
// keep the short timeout of unacknowledged data, and call a reset invalid after 2 GiB. The daemon therefore repairs
// the conntrack entry of each cached connection. A repair lasts, since later packets are outside that window.

const (
	// repairEvery exceeds the lifetime of an entry: a connection that was not reported for so long has none.
	repairEvery = 250 * time.Millisecond
	// repairAgain is the number of those periods between repairs of a connection that stays busy.
	repairAgain = 8
)

// Connection is the source and the destination with which the packets of one direction arrive.
type Connection = [2]netip.AddrPort

// Conntrack repairs the entries of TCP connections that have bypassed it, see conntrack.Table.
type Conntrack interface {
	// Repair skips connections that are not tracked. The revived ones have gone on after a reset.
	Repair(open, reset, revived []Connection) error
	// RepairAll repairs the connections with an end in one of the ranges.
	RepairAll(ranges []netip.Prefix) error
}

// repairer schedules repairs: when a connection is first reported, then and again, and after its last cached packet.
// It is safe for concurrent use.
type repairer struct {
	conntrack Conntrack // nil: none is repaired

	mu    sync.Mutex
	known map[Connection]int // the periods since the first report
	fail  error              // of the last round
}

// round repairs what is due. It gets the connections that were reported since the last one. After an error, it
// forgets none, so later rounds try them again.
func (r *repairer) round(reported map[Connection]event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var open, reset, revived []Connection
	for c := range r.known {
		if _, still := reported[c]; !still {
			open = append(open, c)
		}
	}
	known := make(map[Connection]int, len(reported))
	for c, e := range reported {
		switch {
		case e == wasReset:
			reset = append(reset, c)
			continue
		case e == goesOn:
			revived = append(revived, c)
		case r.known[c]%repairAgain == 0:
			open = append(open, c)
		}
		known[c] = r.known[c] + 1
	}

	r.fail = nil
	if r.conntrack != nil && len(open)+len(reset)+len(revived) > 0 {
		r.fail = r.conntrack.Repair(open, reset, revived)
	}
	if r.fail != nil {
		maps.Copy(known, r.known)
	}
	r.known = known
}

// err returns why the last round failed, or nil.
func (r *repairer) err() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.fail
}

var errStrict = errors.New("net.netfilter.nf_conntrack_tcp_be_liberal is 0")

// checkLiberal fails if conntrack would call the first packet after some cached ones invalid.
func checkLiberal() error {
	value, err := os.ReadFile("/proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal")
	switch {
	case errors.Is(err, fs.ErrNotExist): // the kernel tracks nothing
	case err != nil:
		return err
	case strings.TrimSpace(string(value)) == "0":
		return errStrict
	}
	return nil
}
