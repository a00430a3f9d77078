// Package window keeps conntrack's view of a TCP connection right while segments bypass it.
//
// Conntrack follows the sequence numbers of both directions (tcp_in_window). They decide whether a reset closes the
// entry, and whether it gets the short timeout of a stalled connection. Once it has missed data, every acknowledgement
// is of something unknown, and its view freezes for good.
//
// So the window is moved ahead before the first segment is skipped. To conntrack, all segments up to that lead are
// then late, but valid:
//
//	acknowledged                                   lead
//	─────┼──── may be skipped, or not ──────────────┼──── conntrack must get these, and is in step again ──►
//
// ctnetlink cannot set a window. Therefore empty segments in the name of both ends pass conntrack, and a rule drops
// them right after it. The kernel alone sets states and timeouts, and an ACK reopens no entry. The connection stays
// tracked if the process dies. When it is idle, Restore takes the lead back.
package window

import (
	"errors"
	"net/netip"
)

// The least and the largest lead, in bytes. A forged segment can hit a wide window more easily, so only fast
// connections should get one. TCP allows 1 GiB (RFC 7323 section 2.3).
const (
	MinLead = 8 << 20
	MaxLead = 1<<30 - 1<<20
)

// Errors of Advance and Restore.
var (
	ErrNotOpen   = errors.New("the connection is not established")
	ErrFinishing = errors.New("the connection's FIN is not acknowledged yet")
	ErrOffloaded = errors.New("the connection is in a flowtable")
	ErrOutOfStep = errors.New("conntrack has lost the connection's window")
	ErrMoved     = errors.New("the connection has left the window meanwhile")
)

// Sender is one direction of a connection, as its packets arrive.
type Sender struct {
	From, To netip.AddrPort
	End      uint32 // the sequence number after the highest that it has sent
	Ack      uint32 // its highest acknowledgement
	Window   uint16 // in its last segment
}

// Table is the conntrack table of a network namespace. It needs a rule that drops the host's own packets with Priority
// right after conntrack. It is not safe for concurrent use.
type Table struct {
	entries  entries
	segments segments
}

// Open returns that of the calling thread's network namespace.
func Open() (*Table, error) {
	e, err := openEntries()
	if err != nil {
		return nil, err
	}
	s, err := openSegments()
	if err != nil {
		e.close()
		return nil, err
	}
	return &Table{entries: e, segments: s}, nil
}

// Close closes the table's sockets.
func (t *Table) Close() {
	t.entries.close()
	t.segments.close()
}

// Lead describes a call of Advance.
type Lead struct {
	From, To netip.AddrPort // of either direction
	Bytes    uint32
	Earlier  uint32 // the lead that the connection has had before; 0: none
	// Read returns both directions as they are now.
	Read func() ([2]Sender, error)
}

// Advance moves the window of a connection ahead. It returns both directions, each of which may then bypass conntrack up
// to Bytes beyond the other's acknowledgement. A connection that is not tracked needs nothing.
func (t *Table) Advance(l Lead) ([2]Sender, error) {
	var none [2]Sender
	e, tracked, err := t.entries.get(l.From, l.To)
	switch {
	case err != nil:
		return none, err
	case !tracked:
		return l.Read()
	case e.offloaded:
		return none, ErrOffloaded
	case !e.carriesData():
		return none, ErrNotOpen
	}

	// The next segment within the window sets highestAckSet again, which shows that conntrack is in step.
	if err := t.entries.send(change(l.From, l.To, scaled, scaled|highestAckSet)); err != nil {
		return none, err
	}
	ends, err := l.Read()
	if err == nil {
		err = t.sendLead(ends, l.Bytes)
	}

	// The lead looks like data that nobody has acknowledged. The last segment restores the timeout.
	former := e.inBoth & highestAckSet
	e, _, restored := t.entries.get(l.From, l.To, change(l.From, l.To, former, former|unacknowledged)...)
	if err := errors.Join(err, restored); err != nil {
		return none, err
	}
	if e.inBoth&highestAckSet == 0 {
		return none, ErrOutOfStep
	}
	if err := t.segments.send(ends[1], ends[0].Ack, windowFor(l.Bytes)); err != nil {
		return none, err
	}
	return ends, checkDistance(l, ends)
}

// sendLead lets each end offer a window, and then fill that of the other.
func (t *Table) sendLead(ends [2]Sender, lead uint32) error {
	first := ends[0]
	second := ends[1]
	window := windowFor(lead)
	if err := t.segments.send(first, second.Ack, window); err != nil {
		return err
	}
	if err := t.segments.send(second, first.Ack+lead, window); err != nil {
		return err
	}
	return t.segments.send(first, second.Ack+lead, window)
}

func windowFor(lead uint32) uint16 { return uint16(lead>>largestScale + 1) }

// checkDistance fails if the segments of sendLead may have been too late for conntrack.
func checkDistance(l Lead, sent [2]Sender) error {
	now, err := l.Read()
	if err != nil {
		return err
	}
	for i, receiver := range now {
		// Conntrack accepts what is at most one window behind. It has scaled each window since the change.
		behind := now[1-i].End - sent[i].Ack
		if int32(behind) > int32(max(uint32(receiver.Window)<<largestScale, l.Earlier)) {
			return ErrMoved
		}
	}
	return nil
}
