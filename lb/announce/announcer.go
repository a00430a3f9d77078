package announce

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"nodenet/internal/paths/neighbor"
	"nodenet/internal/placement"
	"nodenet/internal/state"
)

// phase is what this node does about one address.
type phase uint8

const (
	idle      phase = iota // not chosen
	waiting                // chosen, but the node does not serve yet or has no link to the LAN
	probing                // chosen, and asks whether another host has the address
	announced              // this node answers for the address
	yielded                // chosen, but another host has the address
)

const (
	probeEvery   = 100 * time.Millisecond // before the address is taken
	probeTime    = 3 * probeEvery         // without an answer for this long, the address is free
	probeUnknown = 3 * time.Second        // the same while the state of a preferred node is unknown
	watchEvery   = time.Second            // probes while another node has the address
	watchReturn  = 300 * time.Millisecond // the same while this node is returning
	returnTime   = 20 * time.Second       // after its link or its peers came back, for which a node distrusts its view
	watchHost    = 10 * time.Second       // the same while a host outside the cluster has it
	checkEvery   = 5 * time.Second        // probes while a preferred node is dead: the LAN may heal before gossip
	checkGap     = time.Second            // between those probes for different addresses
	undisputed   = 5 * time.Second        // after a takeover, in which the former owner may still respond
	repeatEvery  = time.Minute            // announcements after the first ones
	defendEvery  = time.Second            // announcements against another host's, at most
	defendSlow   = 10 * time.Second       // the same after defendTimes (RFC 5227 §2.4)
	defendTimes  = 3                      // times to defend against a host outside the cluster before defendSlow
	defendForget = 15 * time.Second       // without a conflict
	conflictShow = 2 * time.Minute        // for how long a conflict with a host outside the cluster is shown
)

// silence is how long the other host must not answer probes until it has
// given the address up.
func silence(every time.Duration) time.Duration { return every * 5 / 2 }

// minAnnouncements are sent of a burst that the budget delays.
const minAnnouncements = 3

// burst is when announcements are sent after an address was taken, or after
// something that may have given neighbours another MAC for it.
var burst = []time.Duration{0, 100 * time.Millisecond, 500 * time.Millisecond, time.Second,
	2 * time.Second, 5 * time.Second}

// announcer answers for one address on behalf of this node, with the address
// conflict detection of RFC 5227. The Speaker's mutex guards it.
//
//	idle ──chosen──► waiting ──ready, link──► probing ──silence──► announced
//	                                             │                   │ ▲
//	                                             └──answer─► yielded ◄┘ silence
//
// A node that is not chosen any more goes to idle from everywhere, at once and
// silently: the new owner announces itself.
type announcer struct {
	s      *Speaker
	addr   netip.Addr
	plan   *placement.FloatingIP // nil: not announced any more
	port   *port                 // nil: there is none, see why
	why    string
	chosen uint64       // revision of the view that chose this node
	former state.NodeID // from which a drain moves the address; empty: none

	phase   phase
	since   time.Time
	first   time.Time // announcement of the burst
	sent    int       // announcements since then
	next    time.Time // announcement
	purpose purpose   // of that announcement
	newMAC  bool      // it changes the entries of neighbours
	taken   time.Time // zero: the address was inherited
	rejoin  time.Time // when less preferred nodes last came back
	clear   clearance // see verify.go
	probeAt time.Time
	freeAt  time.Time // when the address is free unless a host answers before

	// These decide when the address is free, see vacancy.go.
	from       state.NodeID // that had it before this node; empty: none is known
	heard      state.NodeID // that announced it last
	heardAt    time.Time
	vouched    bool // from was heard
	released   bool // from is known not to have it any more
	unanswered int  // probes

	advertised time.Time // the last router advertisement, see rdnss.go; zero: none is in force
	solicited  bool      // since then

	denied   neighbor.MAC // of a host that wanted the address for itself, see denied.go
	deniedAt time.Time

	rival      neighbor.MAC // the other host that has the address or wants it
	node       state.NodeID // of rival; empty: it is outside the cluster
	conflictAt time.Time    // the last conflict with a host outside the cluster
	defended   int          // times in a row
	defendedAt time.Time
}

func (p phase) String() string {
	return [...]string{"idle", "waiting", "probing", "announced", "yielded"}[p]
}

func (a *announcer) String() string {
	if a.phase == yielded && a.node == "" {
		return "in use by another host"
	}
	return a.phase.String()
}

// enter changes the phase and logs it.
func (a *announcer) enter(p phase, now time.Time, why string) {
	if a.phase != p {
		a.phase, a.since = p, now
		a.log(why)
	}
}

func (a *announcer) log(why string) {
	level := slog.LevelInfo
	switch {
	case a.node == "" && a.phase >= announced && !a.conflictAt.IsZero():
		level = slog.LevelWarn
		a.s.m.conflicts.Inc()
	case a.phase == announced:
		a.s.m.takeovers.Inc()
	case a.phase == waiting, a.phase == probing, a.plan == nil:
		level = slog.LevelDebug
	}
	args := []any{"addr", a.addr, "state", a.String(), "why", why}
	if a.phase == yielded {
		args = append(args, "mac", a.rival, "node", a.node.Short())
	}
	if a.port != nil {
		args = append(args, "link", a.port.link.Name)
	}
	a.s.log.Log(context.Background(), level, "external address", args...)
}

// update takes over the newest plan; nil: the address is not announced any
// more. able: the node can answer, since it serves and its link is up.
// inherited: the kernel went on answering while no daemon ran, so the address is
// taken without a probe.
func (a *announcer) update(plan *placement.FloatingIP, able, inherited bool, now time.Time) {
	was := a.plan
	a.plan = plan
	a.noteFormer(was)
	if was != nil && was.Owner != a.s.plan.Self {
		a.from = was.Owner
	}
	switch {
	case plan == nil || plan.Owner != a.s.plan.Self:
		a.enter(idle, now, "another node is chosen")
		a.defended = 0
	case !able:
		a.enter(waiting, now, "not ready, or no link to its LAN")
	case a.phase <= waiting && inherited:
		a.take(now, "it was answered for during a restart")
		a.newMAC = false
		a.taken = time.Time{}
		a.clear = clearance{} // the link may have been cut too
	case a.phase <= waiting:
		a.beginProbing(now)
		a.enter(probing, now, "this node is chosen")
	case a.phase == announced && was != nil:
		a.noteReturns(was, now)
		if slices.ContainsFunc(plan.Order, func(c placement.Candidate) bool { return was.Rank(c.Node) < 0 }) {
			a.repeat(now, reannounce) // the new candidate can take it over faster once it has heard that
		}
	}
}

// take answers for the address from now on.
func (a *announcer) take(now time.Time, why string) {
	a.conflictAt = time.Time{}
	a.enter(announced, now, why)
	a.probeAt = now.Add(checkEvery)
	a.newMAC = true
	a.next = now
	a.purpose = introduce
	if a.from != "" {
		a.purpose = redirect
	}
	a.from = ""
	a.taken = now
	a.clear = clearance{until: now.Add(clearFor), next: true}
	a.repeat(now, a.purpose)
	if a.plan.Role == state.RoleIngress && a.s.opt.TookIngress != nil {
		a.s.opt.TookIngress()
	}
}

// yield leaves the address to the rival until it is silent.
func (a *announcer) yield(now time.Time, why string) {
	a.defended = 0
	a.from = a.node
	a.vouched = a.node != ""
	a.unanswered = 0
	a.probeAt = now.Add(a.watch(now))
	a.freeAt = now.Add(silence(a.watch(now)))
	a.enter(yielded, now, why)
}

// watch is how often the rival is asked whether it still has the address.
func (a *announcer) watch(now time.Time) time.Duration {
	if a.node == "" {
		return watchHost
	}
	return a.watchNode(now)
}

func (a *announcer) watchNode(now time.Time) time.Duration {
	if a.returning(now) {
		return watchReturn
	}
	return watchEvery
}

// returning reports whether this node was off the LAN, or cut off from its peers, until lately. Its view may be stale,
// and the others may know that its link flaps, so it leaves the address to its holder until that one releases it.
func (a *announcer) returning(now time.Time) bool {
	return a.port != nil && now.Sub(later(a.s.upAt[a.port.link.Index], a.rejoin)) < returnTime
}

// repeat begins the burst of announcements again.
func (a *announcer) repeat(now time.Time, p purpose) {
	a.first = now
	a.sent = 0
	a.hurry(now, p)
}

// hurry makes the next announcement due by some time.
func (a *announcer) hurry(due time.Time, p purpose) {
	a.next = earlier(a.next, due)
	a.purpose = min(a.purpose, p)
}

// mayBePartitioned reports whether a preferred node is dead. The LAN may heal before gossip does.
func (a *announcer) mayBePartitioned() bool {
	return slices.ContainsFunc(a.plan.Before(a.s.plan.Self), func(c placement.Candidate) bool { return !c.State.Living() })
}

// awaitsPreferred reports whether the state of a preferred node is unknown.
func (a *announcer) awaitsPreferred() bool {
	return slices.ContainsFunc(a.plan.Before(a.s.plan.Self), func(c placement.Candidate) bool { return c.State == state.Unknown })
}

// question asks whether another host has the address. That of the web entry must stay with a node that restarts.
func (a *announcer) question() neighbor.Frame {
	l := &a.port.link
	if a.plan.Role == state.RoleIngress && a.addr.Is6() && l.Local.IsValid() {
		return neighbor.Solicitation(a.addr, l.MAC, l.Local)
	}
	return neighbor.ConflictProbe(a.addr, l.MAC)
}

// conflict handles a packet by which another host has the address. node is
// empty for a host outside the cluster.
func (a *announcer) conflict(mac neighbor.MAC, node state.NodeID, now time.Time) {
	switch {
	case a.phase <= waiting:
	case node == "":
		a.conflictWithHost(mac, now)
	default:
		a.conflictWithNode(mac, node, now)
	}
}

// conflictWithNode never defends the address, because two nodes that do so pull its clients back and forth.
func (a *announcer) conflictWithNode(mac neighbor.MAC, node state.NodeID, now time.Time) {
	a.s.absences[node] = absence{answered: now}
	a.port.probes.answered = now
	yield := func(why string) {
		a.rival = mac
		a.node = node
		a.yield(now, why)
	}
	rank := a.plan.Rank(node)
	preferred := rank >= 0 && rank < a.plan.Rank(a.s.plan.Self)
	switch {
	case a.phase == yielded && node == a.node:
		a.unanswered = 0
		a.freeAt = now.Add(silence(a.watch(now)))
	case a.phase == yielded:
		yield("another node has it")
	case (a.plan.Role == state.RoleIngress || a.returning(now)) && a.phase == probing && node != a.former:
		// Taking it would cut that node's connections, and this node may have started with old tables.
		yield("another node still has it")
	case preferred && !a.plan.Living(node):
		// Gossip does not reach it, but for all others it is the owner. It may
		// not receive our announcements either.
		yield("a preferred node has it, which gossip does not reach")
	case a.phase != announced:
	case now.Sub(a.taken) >= undisputed && !preferred && a.plan.Living(node):
		// That node has a reason which this one cannot see, such as a pause of its VM, or its flapping.
		yield("a live node has taken it over")
		a.s.doubtAll(a.port, now)
	default:
		a.contest(now)
	}
}

// conflictWithHost defends an address that this node had first.
func (a *announcer) conflictWithHost(mac neighbor.MAC, now time.Time) {
	known := a.rival == mac && now.Sub(a.conflictAt) <= conflictShow
	a.rival, a.node, a.conflictAt = mac, "", now
	if a.phase != announced {
		a.yield(now, "a host outside the cluster has it")
		return
	}
	if !known {
		a.log(fmt.Sprintf("%s, a host outside the cluster, announces it too", mac))
	}
	pause := defendEvery
	if a.defended > defendTimes {
		pause = defendSlow
	}
	if now.Sub(a.defendedAt) < pause {
		return
	}
	if now.Sub(a.defendedAt) > defendForget {
		a.defended = 0
	}
	a.defended++
	a.defendedAt = now
	a.clear.next = true
	a.hurry(now, redirect)
}

// send reports whether a frame was sent.
func (a *announcer) send(what string, f neighbor.Frame) bool {
	err := a.port.conn.Send(f)
	if err != nil {
		a.s.log.Debug("frame not sent", "what", what, "addr", a.addr, "link", a.port.link.Name, "err", err)
	}
	return err == nil
}
