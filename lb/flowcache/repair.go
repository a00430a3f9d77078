package flowcache

import (
	"errors"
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
	// Repair skips connections that are not tracked.
	Repair(open, reset []Connection) error
	// RepairAll repairs the connections with an end in one of the ranges.
	RepairAll(ranges []netip.Prefix) error
}

// repairer schedules repairs: when a connection is first reported, then and again, and after its last cached packet.
// It is safe for concurrent use.
type repairer struct {
	conntrack Conntrack // nil: none is repaired

	mu   sync.Mutex
	age  map[Connection]int // periods since the first report
	fail error              // of the last round
}

// round repairs what is due. It gets the connections that were reported since the last one, and whether each was
// reset. After an error, the next round tries all again.
func (r *repairer) round(reported map[Connection]bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var open, reset []Connection
	for c := range r.age {
		if _, still := reported[c]; !still {
			open = append(open, c)
		}
	}
	ages := make(map[Connection]int, len(reported))
	for c, wasReset := range reported {
		if wasReset {
			reset = append(reset, c)
			continue
		}
		if r.age[c]%repairAgain == 0 {
			open = append(open, c)
		}
		ages[c] = r.age[c] + 1
	}

	r.fail = nil
	if r.conntrack != nil && len(open)+len(reset) > 0 {
		r.fail = r.conntrack.Repair(open, reset)
	}
	if r.fail != nil {
		maps.Copy(ages, r.age)
	}
	r.age = ages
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
	return err == nil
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
	if err == nil && strings.TrimSpace(string(value)) == "0" {
		return errStrict
	}
	return nil
}
