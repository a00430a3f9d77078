package tunnel

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"nodenet/internal/controller"
	"nodenet/internal/paths"
	"nodenet/internal/paths/synprobe"
	"nodenet/internal/state"
)

const (
	answerTime = time.Second     // that a volley waits for answers
	askTime    = 3 * time.Second // for a question over the sync stream
	ladder     = 32              // sizes that one volley of a search tries
)

const fixLoss = "look for interface errors (`ip -s link`), overload and bad cables between the nodes"

// wire carries probes. Sizes are those of whole IP packets between the nodes, in bytes.
type wire interface {
	// open makes it ready until close is called.
	open(ctx context.Context) (close func(), err error)
	set(ways map[key]Way)
	// volley sends a probe of each size, the least possible for 0, that no router may
	// fragment. It waits until all are answered, but not longer than answerTime.
	volley(ctx context.Context, w *Way, sizes ...int) answers
	// discover sends a packet that no router may fragment to a WireGuard endpoint, and calls wait. It returns the
	// path MTU if the kernel then knows of one below size, and else 0.
	discover(to netip.AddrPort, size int, wait func()) (mtu int)
	// knock sends a few small probes that need no answer.
	knock(w *Way)
	// received counts the probes that came from a node.
	received(node state.NodeID) uint32
	// counts returns the totals of small probes to a node.
	counts(node state.NodeID) counts
	// burst sends probes that counts leaves out. An error is one of this host, and says nothing about the way.
	burst(ctx context.Context, w *Way, b burst) (sample, error)
	// responds returns the best response of some TCP ports within answerTime, as soon as one is good enough.
	responds(ctx context.Context, enough synprobe.Result, targets []synprobe.Target) synprobe.Result
	// forwarded counts the packets that this host has forwarded.
	forwarded() uint64
}

// answers are what came back of a volley.
type answers struct {
	any     bool
	small   int // probes of the least size that were answered
	largest int // size of the largest probe that was answered
	rtt     time.Duration
}

// try sends probes by a way and returns what they found, after the earlier finding.
// stream is the error of the last connection for replication; empty: there is one.
func (p *Prober) try(ctx context.Context, w *Way, old *finding, full int, stream string) *finding {
	f := &finding{}
	if old != nil {
		*f = *old
	}
	if p.recoveredSince(w.key(), f.tried) { // the losses of the last minutes are history
		f.loss = nil
	}
	f.tried, f.why = time.Now(), Problem{}
	if old == nil || f.endpoint != w.endpoint {
		f.endpoint, f.disturbed, f.sized = w.endpoint, f.tried, time.Time{}
	}
	if stream != "" {
		f.why = p.checkStream(ctx, w, stream)
	}
	if w.probed() {
		f.why = join(f.why, p.measure(ctx, w, f, full))
	}
	if f.why.What == "" {
		f.strikes = 0
	} else {
		f.strikes++
	}
	return f
}

// measure fills in round trip, loss and MTU, or returns why packets do not arrive.
func (p *Prober) measure(ctx context.Context, w *Way, f *finding, full int) Problem {
	withLarge := !w.idle || f.suspect() || time.Since(f.sized) >= idleLarge
	if !withLarge && f.settled() {
		if a := p.wire.volley(ctx, w, 0); a.any {
			f.rtt = a.rtt
			return Problem{}
		}
	}
	if withLarge && !f.suspect() {
		f.limit = p.unfragmentedSize(ctx, w, full)
	}
	full = cmp.Or(f.limit, full)
	const small = 3
	sizes, want := make([]int, small), 0
	if withLarge {
		want = min(cmp.Or(f.mtu, full), full)
		sizes = append(sizes, slices.Compact([]int{want, full})...)
	}
	// A firewall may drop all echoes on a plain route that works.
	expected := w.Port != 0 || f.rtt > 0 || f.suspect()
	var a answers
	for range 2 {
		a = p.wire.volley(ctx, w, sizes...)
		if a.small < small && expected {
			p.alert(w.key())
		}
		if a.any && a.largest >= want || ctx.Err() != nil {
			break
		}
	}
	f.rtt = a.rtt
	if !a.any {
		f.loss, f.disturbed = nil, time.Now()
		if ctx.Err() != nil {
			return Problem{}
		}
		return p.explain(ctx, w)
	}
	if withLarge {
		p.resize(ctx, w, f, a.largest, want, full)
	}
	if w.Port == 0 {
		return Problem{}
	}
	f.loss = f.loss.add(p.wire.counts(w.Node))
	if f.loss.lostIn(len(f.loss) - 1) {
		f.disturbed = time.Now()
	}
	to, from := f.loss.shares()
	switch {
	case !f.loss.lasting():
	case 100*to >= paths.LossyPercent:
		return Problem{fmt.Sprintf("%.0f %% of the packets to it are lost", 100*to), fixLoss}
	case 100*from >= paths.LossyPercent:
		return Problem{fmt.Sprintf("%.0f %% of the packets from it are lost", 100*from), fixLoss}
	}
	return Problem{}
}

// resize finds the MTU of a way, after probes of the sizes want and full of which the largest answered one is given.
func (p *Prober) resize(ctx context.Context, w *Way, f *finding, largest, want, full int) {
	f.sized = time.Now()
	switch {
	case largest >= full:
		f.mtu = full
	case largest < want: // nothing that large arrives any more
		f.mtu, f.searched = cmp.Or(p.lower(ctx, w, largest, want), f.mtu), time.Now()
	case time.Since(f.searched) >= search:
		f.searched = time.Now()
		if p.wire.volley(ctx, w, want+1).any { // a search sends 32 probes or more
			f.mtu = cmp.Or(p.search(ctx, w, want+1, full), want+1)
		}
	}
}

// lower is search for a way that has lost large probes. A full queue drops the end of a volley, which looks like a
// limit, and workloads remember a smaller MTU for ten minutes. So the result counts only if a packet of that size
// arrives right behind larger ones that do not. There are so many of those that random loss does not take them all.
func (p *Prober) lower(ctx context.Context, w *Way, good, bad int) int {
	found := p.search(ctx, w, good, bad)
	if found == 0 {
		return 0
	}
	// WireGuard in user space sends large packets and the next smaller one as a unit (UDP GSO), which a virtual router
	// drops as a whole. A filler takes that place.
	const filler = 1
	if a := p.wire.volley(ctx, w, slices.Repeat([]int{bad, bad, filler, found}, ladder/2)...); a.largest >= found {
		return a.largest
	}
	return 0
}

// search finds the largest packet that arrives, from a size that does and one that does
// not; 0: nothing in between arrived. Errors of routers (RFC 1191) are not relied on:
// many networks drop them.
func (p *Prober) search(ctx context.Context, w *Way, good, bad int) (found int) {
	for bad-good > 1 {
		step := (bad - good + ladder) / (ladder + 1)
		var sizes []int
		for s := good + step; s < bad; s += step {
			sizes = append(sizes, s)
		}
		a := p.wire.volley(ctx, w, sizes...)
		if a.any {
			good, found = a.largest, a.largest
		} else if found == 0 {
			return 0 // there is less than a step to gain, or the network is down
		}
		bad = min(bad, good+step)
	}
	return found
}

// checkStream tries to connect: a large cluster has no streams between most nodes.
func (p *Prober) checkStream(ctx context.Context, w *Way, last string) Problem {
	_, err := p.ask(ctx, w)
	if err == nil || p.o.Refused(err) || ctx.Err() != nil {
		return Problem{}
	}
	if i := strings.LastIndex(last, ": "); i >= 0 {
		last = last[i+2:]
	}
	port := fmt.Sprintf("%d/tcp", p.o.SyncPort)
	fix := open(port, w)
	if w.Encrypted { // the way has tunnel addresses, which no firewall in between sees
		fix = fmt.Sprintf("open port %d for TCP and UDP on %s or on this node", p.o.SyncPort, w.Name)
	}
	return Problem{fmt.Sprintf("no connection to its port %s (%s): the cluster state of the two nodes "+
		"may differ", port, last), fix}
}

// open is the advice where it is not known who drops packets.
func open(port string, w *Way) string {
	return fmt.Sprintf("open %s between %s and %s, in the firewalls of both nodes and in between", port, w.Local,
		w.Remote)
}

// openEncrypted is that advice for packets inside WireGuard, whose ports no firewall in between sees.
const openEncrypted = "see `nodectl encryption status`, and let all packets in that come by " + paths.WireGuardDevice

// openTunnel is open for the port of a way's tunnel.
func openTunnel(port string, w *Way) string {
	if w.Encrypted {
		return openEncrypted
	}
	return open(port, w)
}

// The method by which a node asks another one what it received of it.
const methodKnock = "paths.knock"

type knock struct {
	Port uint16 `cbor:"1,keyasint"` // of the tunnel
}

type knocked struct {
	Heard uint32     `cbor:"1,keyasint,omitempty"` // probes of the node that asks
	Cause string     `cbor:"2,keyasint,omitempty"` // why others are dropped there
	Fix   string     `cbor:"3,keyasint,omitempty"`
	Seen  netip.Addr `cbor:"4,keyasint,omitzero"`  // see Options.Odd
	Lossy bool       `cbor:"5,keyasint,omitempty"` // most of its paths to other nodes lose probes
}

func (p *Prober) ask(ctx context.Context, w *Way) (knocked, error) {
	return controller.Ask[knocked](ctx, p.o.Peers, w.Node, methodKnock, askTime, knock{w.Port})
}

// Handlers answer other nodes.
func (p *Prober) Handlers() map[string]controller.Handler {
	return map[string]controller.Handler{methodKnock: controller.Handle(p.answer)}
}

// answer tells a node what arrived here, and sends it probes to count for itself. A node asks because it has lost
// probes, so this one checks its end too.
func (p *Prober) answer(_ context.Context, from state.NodeID, q knock) (a knocked, err error) {
	a.Heard, a.Seen = p.wire.received(from), p.o.Odd(from)
	p.mu.Lock()
	w, ok := p.ways[key{from, q.Port}]
	a.Lossy = p.mostLoseProbes(1, from)
	p.mu.Unlock()
	p.alert(key{from, q.Port})
	if ok && q.Port != 0 {
		p.wire.knock(&w)
		a.Cause, a.Fix = p.o.Cause(q.Port, w.Remote)
	}
	return a, nil
}

// explain finds out in which direction packets are lost, and why.
func (p *Prober) explain(ctx context.Context, w *Way) Problem {
	if w.Port == 0 {
		return p.explainRoute(ctx, w)
	}
	port, here := fmt.Sprintf("%d/udp", w.Port), p.wire.received(w.Node)
	before, err := p.ask(ctx, w)
	if err != nil {
		if p.o.Refused(err) {
			return Problem{} // its prober has not started
		}
		return Problem{"no response from its port " + port, openTunnel(port, w)}
	}
	if p.wire.volley(ctx, w, 0, 0, 0).any {
		return Problem{}
	}
	after, err := p.ask(ctx, w)
	if err != nil {
		return Problem{}
	}
	arrives, returns := after.Heard != before.Heard, p.wire.received(w.Node) != here
	// An `advertise` line is no remedy: it takes only addresses that the host has.
	const behindNAT = "run `nodectl encryption on`, with which nodes may be behind NAT; or stop the translation of " +
		"addresses between the nodes"
	if after.Seen.IsValid() && !returns && !w.Encrypted {
		return Problem{fmt.Sprintf("this node advertises %s as its address, but its connections come from %s there", w.Local,
			after.Seen), behindNAT}
	}
	if odd := p.o.Odd(w.Node); odd.IsValid() && !arrives && !w.Encrypted {
		return Problem{fmt.Sprintf("it advertises %s as its address, but its connections come from %s", w.Remote, odd),
			behindNAT}
	}
	cause, fix := p.o.Cause(w.Port, w.Remote)
	switch {
	case cause != "":
		cause = ": " + cause
	case w.Encrypted:
		fix = openEncrypted
	default:
		fix = fmt.Sprintf("let %s from %s in on this node, and in firewalls in between", port, w.Remote)
	}
	in := Problem{"its packets to port " + port + " do not arrive here" + cause, fix}
	switch {
	case after.Cause != "":
		after.Cause = ": " + after.Cause
	case w.Encrypted:
		after.Fix = openEncrypted
	default:
		after.Fix = fmt.Sprintf("let %s from %s in, and in firewalls in between", port, w.Local)
	}
	out := Problem{"packets to its port " + port + " do not arrive there" + after.Cause,
		"on " + w.Name + ": " + after.Fix}
	switch {
	case arrives && returns:
		return Problem{} // it works again, or loses most packets: the next try will tell
	case arrives:
		return in
	case returns:
		return out
	}
	in.Fix = "on this node: " + in.Fix // or it would read as a part of the other node's
	return join(out, in)
}

// explainRoute looks whether only packets with addresses of workloads are lost. Where
// the nodes' own echoes get no answer either, a firewall may drop echoes alone.
func (p *Prober) explainRoute(ctx context.Context, w *Way) Problem {
	if !p.hostEchoes(ctx, w) {
		return Problem{}
	}
	return Problem{fmt.Sprintf("%s does not answer %s, though %s answers: the network between drops packets with "+
		"addresses of workloads", w.To, w.From, w.Remote),
		"switch off the source check of the cloud, hypervisor or switch, or set `overlay vxlan` for the network on " +
			"all nodes"}
}

// hostEchoes reports whether the node of a plain route answers echoes between the hosts' own addresses.
func (p *Prober) hostEchoes(ctx context.Context, w *Way) bool {
	own := *w
	own.From = w.Local
	own.To = w.Remote
	return p.wire.volley(ctx, &own, 0, 0, 0).any
}

// join makes one problem of two.
func join(a, b Problem) Problem {
	switch {
	case a.What == "":
		return b
	case b.What == "":
		return a
	}
	return Problem{a.What + "; " + b.What, a.Fix + "; " + b.Fix}
}
