package window

import (
	"errors"
	"net/netip"

	"github.com/vishvananda/netlink/nl"
)

// stalledTimeout is the kernel's default for a connection with repeated segments or a closed window, in seconds.
const stalledTimeout = 300

// Restore takes back the lead of an idle connection, so that conntrack notices unacknowledged data again. No segment
// may bypass conntrack any more. read is as in Lead. After ErrMoved, conntrack may be out of step until the next call.
func (t *Table) Restore(from, to netip.AddrPort, read func() ([2]Sender, error)) error {
	e, _, err := t.entries.get(from, to)
	if e.state == nl.TCP_CONNTRACK_FIN_WAIT {
		return ErrFinishing
	}
	if err != nil || !e.carriesData() {
		return err
	}
	ends, err := read()
	if err != nil {
		return err
	}
	opener := 0
	if ends[0].From != e.client {
		opener = 1
	}
	client := ends[opener]
	server := ends[1-opener]
	if !fits(client, server) || !fits(server, client) {
		return ErrOutOfStep
	}

	if err := t.shakeHands(e, client, server); err != nil {
		return err
	}
	// Conntrack accepts a reset that follows the last data without a gap, so its sender comes last.
	last := client
	if server.End != client.Ack {
		last = server
	}
	if e.timeout <= stalledTimeout {
		last.Window = 0 // keeps the short timeout until the next segment
	}
	err = errors.Join(
		t.segments.send(client, server.Ack, offered(client, server)),
		t.segments.send(server, server.End, offered(server, client)),
		t.segments.send(client, client.End, client.Window),
		t.segments.send(last, last.End, last.Window))
	if err != nil {
		return err
	}

	after, err := read()
	if err == nil && after != ends {
		return ErrMoved
	}
	return err
}

// shakeHands begins a new window. The next ACK returns the entry to its former state.
//
// A window moves only forward, but conntrack accepts a new one from a handshake on an open connection. It does that
// only if no other segment comes between the SYN and the SYN+ACK. The state is checked between the two, so a
// connection that has closed in the meantime stays closed.
func (t *Table) shakeHands(former entry, client, server Sender) error {
	if err := t.segments.sendSYN(syn, client, server.Ack-1); err != nil {
		return err
	}
	now, _, err := t.entries.get(client.From, client.To)
	if err != nil {
		return err
	}
	if now.state != former.state {
		return ErrMoved
	}
	if err := t.segments.sendSYN(syn|ack, server, client.Ack-1); err != nil {
		return err
	}
	if former.state == nl.TCP_CONNTRACK_ESTABLISHED {
		return nil
	}

	// The FIN is repeated only if the handshake has erased it. Otherwise it would count as the second one.
	now, _, err = t.entries.get(client.From, client.To)
	switch {
	case err != nil:
		return err
	case now.state == former.state:
		return ErrMoved
	case former.ofClient&closedFirst != 0:
		return t.segments.sendWith(fin|ack, nil, client, server.Ack-1, client.Window)
	}
	return t.segments.sendWith(fin|ack, nil, server, client.Ack-1, server.Window)
}

// offered returns a receiver's window. It has room for the unacknowledged data, even if it has closed since.
func offered(receiver, sender Sender) uint16 {
	return max(receiver.Window, windowFor(sender.End-receiver.Ack))
}

// fits reports whether a sender's unacknowledged data is within a window. Otherwise a segment was forged, or the caller
// has missed some.
func fits(sender, receiver Sender) bool {
	return sender.End-receiver.Ack <= min(MaxLead, max(uint32(receiver.Window)<<largestScale, MinLead))
}

// Repeat shows conntrack the last segment of a direction, which it has missed. It then accepts the right reset.
// Unlike Restore, it suits a connection that still moves. A stalled one keeps its short timeout.
func (t *Table) Repeat(s Sender) error {
	e, _, err := t.entries.get(s.From, s.To)
	if err != nil || e.state != nl.TCP_CONNTRACK_ESTABLISHED || e.timeout <= stalledTimeout {
		return err
	}
	return t.segments.send(s, s.End, s.Window)
}
