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
	known map[Connection]history
	fail  error // of the last round
}

// history is what a repairer remembers of a connection.
type history struct {
	periods int  // since the first report, or since the reset
	reset   bool // its last report was one
}

// round repairs what is due. It gets the connections that were reported since the last one. After an error, it
// forgets none, so later rounds try them again.
func (r *repairer) round(reported map[Connection]event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var open, reset, revived []Connection
	known := make(map[Connection]history, len(reported))
	for c, h := range r.known {
		_, still := reported[c]
		switch {
		case still:
		case !h.reset:
			open = append(open, c)
		case h.periods < repairAgain:
			known[c] = history{periods: h.periods + 1, reset: true}
		}
	}
	for c, e := range reported {
		h := r.known[c]
		switch {
		case e == wasReset:
			reset = append(reset, c)
			known[c] = history{reset: true}
			continue
		case e == goesOn || h.reset:
			revived = append(revived, c)
		case h.periods%repairAgain == 0:
			open = append(open, c)
		}
		known[c] = history{periods: h.periods + 1}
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

// marker is a file that exists while connections may need a repair, so that the successor of a killed daemon makes up
// for it. With an empty path there is none.
type marker string

func (m marker) exists() bool {
	_, err := os.Stat(string(m))
	return !errors.Is(err, fs.ErrNotExist) // in doubt, repair
}

func (m marker) create() error {
	if m == "" {
		return nil
	}
	return os.WriteFile(string(m), nil, 0o600)
}

func (m marker) remove() {
	_ = os.Remove(string(m)) // a stale one costs one needless repair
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
