package passon

import (
	"net/netip"
	"slices"
	"time"

	"nodenet/internal/placement"
	"nodenet/lb/nft"
)

// A carrier's replies leave through the holder if a cloud would drop them, or while a carrier is half-broken. The
// holder then sees both directions, and so knows which connections are stuck:
//
//	client ─► holder ─ data: note it as unanswered ─► carrier
//	client ◄─ holder ◄─ any reply: forget the note ── carrier

const (
	// replyTime is how long a client's data may stay unacknowledged. TCP retransmits it four times meanwhile.
	replyTime = 5 * time.Second
	// silenceTime is how long a connection may have no reply at all while a carrier is cut off.
	silenceTime = 10 * time.Second
	// unansweredTime is how long the holder resets such a connection, in case a reset is lost.
	unansweredTime = time.Minute
	// maxHeaders is the length of an IPv6 packet with all TCP options and no data.
	maxHeaders = 100
)

// The sets of the watch. A connection that is only in the first one is overdue.
const unansweredSet, awaitedSet = "unanswered", "awaited"

// ofRequest and ofReply return the key of a connection in the packets of each direction.
func ofRequest(v nft.Version) []nft.Field {
	return []nft.Field{v.Saddr(), nft.Sport, v.Daddr(), nft.Dport}
}
func ofReply(v nft.Version) []nft.Field {
	return []nft.Field{v.Daddr(), nft.Dport, v.Saddr(), nft.Sport}
}

// relay adds the rules by which replies leave through the holder of an address, on the holder or on another carrier.
func (r *ruleset) relay(t *target, devices string) {
	saddr, daddr := r.v.Saddr(), r.v.Daddr()
	to, from := nft.MatchAddr{F: daddr, Prefix: t.prefix}, nft.MatchAddr{F: saddr, Prefix: t.prefix}
	relayed := fromNode(r.v, devices, from, tcp, nft.MatchSyn{Not: true}) // a carrier's prompt is no reply
	if t.strict {
		r.add("relayed", append(relayed, await(ofReply(r.v), silenceTime)...)...)
	} else if t.watched {
		r.add("relayed", append(relayed, nft.Forget{Fields: ofReply(r.v), Set: unansweredSet})...)
	}
	if t.receives || t.method == placement.ByProvider {
		// If the holder tracked a reply, it would no longer pass the client's segments on.
		r.add("relayed", fromNode(r.v, devices, from, nft.Notrack{})...)
	}
	if !t.holder.Via.IsValid() {
		return
	}
	r.add("post", from, nft.GoTo("replies"))

	// A client that arrives here directly gets its replies so: the address has not moved yet, or was moved by hand.
	client := []nft.Field{saddr, daddr}
	r.add("relayed", fromNode(r.v, devices, to, nft.Forget{Fields: client, Set: "direct"}, nft.Accept)...)
	r.add("relayed", to, tcp, nft.Note{Fields: client, Set: "direct", Seconds: seconds(seenTime)})

	reply := func(more ...nft.Stmt) []nft.Stmt {
		return append([]nft.Stmt{from, tcp, nft.NotIn("direct", daddr, saddr)}, more...)
	}
	count := nft.SetTTL{V: r.v, TTL: firstTTL}
	// A drop would be an error for a socket of this host, whose TCP then takes the segment for unsent. So the replies
	// of the ingress take both paths.
	r.duplicate("replies", t.holder, nft.Accept, reply(nft.MatchDevice{F: nft.Iif}, count)...)
	r.send("replies", t.holder, reply(count)...)
}

// watch adds the rules that reset the connections whose data gets no reply. Pure ACKs need none.
func (r *ruleset) watch() {
	conn := ofRequest(r.v)
	unanswered := nft.In(unansweredSet, conn...)
	r.add("watch", unanswered, nft.NotIn(awaitedSet, conn...), nft.Count{}, nft.Reject{Reset: true})
	r.add("watch", unanswered, nft.Return)
	// Only the last segment of a write has PSH, and TCP retransmits the first one.
	for _, data := range []nft.Stmt{nft.MatchPush{}, nft.MatchLonger{Than: maxHeaders}} {
		r.add("watch", slices.Concat([]nft.Stmt{data}, await(conn, replyTime), []nft.Stmt{nft.Return})...)
	}
}

// await returns the statements that make a connection overdue after some time. If the first set is full, the rule ends
// there, and the connection stays.
func await(conn []nft.Field, limit time.Duration) []nft.Stmt {
	return []nft.Stmt{nft.Note{Fields: conn, Set: awaitedSet, Seconds: seconds(limit)},
		nft.Note{Fields: conn, Set: unansweredSet, Seconds: seconds(unansweredTime)}}
}

// connection is a client's TCP connection to an external address.
type connection struct{ client, server netip.AddrPort }

// overdue returns the connections whose next segment is reset.
func (k *kernel) overdue() map[connection]bool {
	out := map[connection]bool{}
	for v, t := range k.have {
		if t == nil || t.Set(unansweredSet) == nil {
			continue
		}
		// In this order, a connection that is noted between the listings is not overdue.
		unanswered, _ := k.conn.Elements(t.Family, tableName, t.Set(unansweredSet)) // the next pass restores a missing table
		awaited, _ := k.conn.Elements(t.Family, tableName, t.Set(awaitedSet))
		half := nft.AddrKind(nft.Version(v)).Size() + nft.KindPort.Size()
		parse := func(e nft.Elem) connection {
			return connection{nft.ReadAddrPort(e.Key[:half]), nft.ReadAddrPort(e.Key[half:])}
		}
		for _, e := range unanswered {
			out[parse(e)] = true
		}
		for _, e := range awaited {
			delete(out, parse(e))
		}
	}
	return out
}

// promptOverdue makes each client of an overdue connection send a segment, once. Its next retransmission may be
// minutes away.
func (r *Rules) promptOverdue() {
	overdue := r.kernel.overdue()
	for c := range overdue {
		if r.prompted[c] {
			continue
		}
		if err := r.opt.Prompt(c.client, c.server); err != nil {
			r.opt.Logger.Debug("client of a stuck connection not prompted", "err", err)
		}
	}
	r.prompted = overdue
}
