package explain

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"

	"nodenet/api"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/lb/hostfw"
	"nodenet/lb/nft"
	"nodenet/overlay"
	"nodenet/spec/word"
)

// A connection that fails for no reason in the records is tried once more, while each place on its way counts its
// packets (hostfw.Follow). They are known by the client's port.

const (
	methodFollow = "explain.follow" // starts to count
	methodSeen   = "explain.seen"   // ends it, and returns a sighting

	maxFollowers = 32
	followLimit  = time.Minute // a follower ends then, if nobody has asked for its result
	// firstPort is above the ports that Linux gives to clients, so other connections hardly count.
	firstPort = 61000
)

// stop is a place on the way of a connection: a node, or a workload on it.
type stop struct {
	node     state.NodeID
	workload netip.Addr     // invalid: the node itself
	to       netip.AddrPort // the destination after translation; invalid: that of the client
	blind    bool           // it could not count, or did not tell in time
}

// watch names a connection at one place of a node.
type watch struct {
	Workload netip.Addr     `cbor:"1,keyasint"`
	From     netip.AddrPort `cbor:"2,keyasint"`
	To       netip.AddrPort `cbor:"3,keyasint"`
	Protocol string         `cbor:"4,keyasint"`
	Front    netip.AddrPort `cbor:"5,keyasint"` // what the client connects to, before translation
}

// following is the count at one place.
type following struct {
	*hostfw.Follower
	earlier map[netip.AddrPort]netip.AddrPort // the translations at its start
}

// followers are those that count on this node. The zero value is ready, and safe for concurrent use.
type followers struct {
	mu   sync.Mutex
	open map[watch]*following
}

func (f *followers) take(w watch) *following {
	f.mu.Lock()
	defer f.mu.Unlock()
	defer delete(f.open, w)
	return f.open[w]
}

// placeAt returns a workload of this node, or the node for an invalid address.
func (x *Explainer) placeAt(a netip.Addr) (_ place, name string) {
	v := x.Store.Snapshot().View()
	if !a.IsValid() {
		return place{}, v.NodeName(x.Self)
	}
	if e := v.WorkloadAt(a); e != nil && e.Owner == x.Self {
		return placeOf(e), nameOf(e)
	}
	return place{closed: "this node has no workload " + a.String()}, a.String()
}

func (x *Explainer) startFollower(_ context.Context, w watch) (none api.Empty, _ error) {
	f := &x.followers
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case !w.From.IsValid() || !w.To.IsValid() || word.ProtocolNumber(w.Protocol) == 0:
		return none, api.Invalid("%s to %s/%s is no connection", w.From, w.To, w.Protocol)
	case len(f.open) >= maxFollowers || f.open[w] != nil:
		return none, errors.New("too many connections are followed at once")
	case f.open == nil:
		f.open = map[watch]*following{}
	}
	at, _ := x.placeAt(w.Workload)
	return none, at.do(func() error {
		follower, err := hostfw.Follow(nft.VersionOf(w.To.Addr()), word.ProtocolNumber(w.Protocol), w.From.Port())
		if err != nil {
			return err
		}
		f.open[w] = &following{follower, w.translations()}
		time.AfterFunc(followLimit, func() {
			if left := f.take(w); left != nil {
				left.Close()
			}
		})
		return nil
	})
}

// endFollower returns the sightings of the client's packets and of the replies.
func (x *Explainer) endFollower(_ context.Context, w watch) (out [2]sighting, _ error) {
	follower := x.followers.take(w)
	if follower == nil {
		return out, errors.New("the connection is not followed any more")
	}
	defer follower.Close()
	request, reply, err := follower.Passages()
	at, name := x.placeAt(w.Workload)
	out = [2]sighting{w.sighting(at, name, request, requests), w.sighting(at, name, reply, replies)}
	out[0].Fault = cmp.Or(w.foreignNAT(name, follower.earlier), out[0].Fault)
	return out, err
}

// traced is the outcome of an attempt whose packets were counted.
type traced struct {
	result    error      // of the attempt
	fault     *api.Check // nil: none was found
	dropped   bool       // a place saw them end; any other fault is concluded from silence
	delivered bool       // the packets got to the target's kernel
	end       stop       // where they were delivered
	unseen    error      // why a place could not count; nil: all did

	deliveredTo netip.AddrPort // their destination at end; invalid: not known
	leftNode    bool           // the client's node saw them, and did not keep them
	routed      []stop         // the nodes that routed them, each with their destination after its NAT
	newPort     bool           // see sighting
}

// on calls a method on this node or another.
func on[A any](ctx context.Context, x *Explainer, node state.NodeID, method string,
	here func(context.Context, watch) (A, error), w watch) (A, error) {
	if node == x.Self {
		return here(ctx, w)
	}
	return controller.Ask[A](ctx, x.Peers, node, method, askLimit, w)
}

// trace connects to an address, and follows the packets through the client, this node and the stops behind it.
func (in *inquiry) trace(ctx context.Context, protocol string, to netip.AddrPort, behind []stop,
	limit time.Duration) (t traced) {
	stops := []stop{{node: in.Self}}
	if e := in.client.endpoint; e != nil {
		stops = slices.Insert(stops, 0, stop{node: in.Self, workload: e.Addrs[0]})
	}
	for _, s := range behind {
		if i := slices.IndexFunc(stops, func(o stop) bool { return o.node == s.node && o.workload == s.workload }); i < 0 {
			stops = append(stops, s)
		} else if !s.workload.IsValid() {
			stops[i] = s
		}
	}
	from := netip.AddrPortFrom(in.source(to.Addr()), uint16(firstPort+rand.IntN(1<<16-firstPort)))
	watchAt := func(s stop) watch {
		return watch{Workload: s.workload, From: from, To: cmp.Or(s.to, to), Protocol: protocol, Front: to}
	}
	errs, seen := make([]error, len(stops)), make([][2]sighting, len(stops))
	for i, s := range stops {
		_, errs[i] = on(ctx, in.Explainer, s.node, methodFollow, in.startFollower, watchAt(s))
	}
	t.result = in.place.connect(ctx, protocol, from.Port(), to, limit)
	var forth, back []sighting
	for i, s := range stops {
		if errs[i] == nil {
			seen[i], errs[i] = on(ctx, in.Explainer, s.node, methodSeen, in.endFollower, watchAt(s))
		}
		if errs[i] != nil {
			t.unseen, stops[i].blind, seen[i] = errs[i], true, [2]sighting{}
		}
		if s.node == in.translator.node && !s.workload.IsValid() && to == in.translator.to && t.result != nil {
			seen[i] = untranslated(in.v.NodeName(s.node), to, seen[i])
		}
		forth = append(forth, seen[i][0])
		back = append(back, seen[i][1])
		t.dropped = t.dropped || seen[i][0].Fault != nil || seen[i][1].Fault != nil
		t.newPort = t.newPort || seen[i][0].NewPort
		if to := seen[i][0].RoutedTo; to.IsValid() && !s.workload.IsValid() {
			t.routed = append(t.routed, stop{node: s.node, to: to})
		}
		if seen[i][0].Delivered {
			t.delivered = true
			t.end = s
			t.deliveredTo = seen[i][0].DeliveredTo
		} else if s.node == in.Self && !s.workload.IsValid() {
			t.leftNode = seen[i][0].Seen
		}
	}
	t.fault = in.loss(stops, forth, t.result, requests)
	if t.fault == nil && isSilence(t.result) {
		slices.Reverse(stops)
		slices.Reverse(back)
		t.fault = in.loss(stops, back, t.result, replies)
	}
	return t
}

// loss finds where the packets of one direction end; nil: at no place that can be named.
func (in *inquiry) loss(way []stop, seen []sighting, result error, packets string) *api.Check {
	last := -1 // a node that only bridges sees nothing, so a gap is no loss
	for i, s := range seen {
		if s.Fault != nil {
			if way[i].node != in.Self {
				s.Fault.Node = in.v.NodeName(way[i].node)
			}
			return s.Fault
		}
		if s.Seen {
			last = i
		}
	}
	var c api.Check
	switch {
	case packets == requests && last >= 0 && last+1 < len(way) && in.strays(way[last], seen[last], way[last+1].to):
		return in.misdirected(way[last].node, seen[last].RoutedTo, way[last+1].to)
	case last+1 < len(way) && way[last+1].blind, last >= 0 && seen[last].NewPort:
		return nil // they may have ended there
	case last < 0 && packets != replies && len(way) > 0 && way[0].node == in.Self && !isSilence(result) && result != nil:
		c = fail("routing", "see `ip route` and `ip rule` in the client", "no packet leaves the client: %s", reason(result))
	case last < 0 || last == len(way)-1 || seen[last].Delivered:
		return nil
	case way[last].node != way[last+1].node && !way[last].workload.IsValid():
		c = fail("way", "", "%s leave %s and do not arrive at %s", packets,
			in.v.NodeName(way[last].node), in.v.NodeName(way[last+1].node))
		c.Guess = guessBetween(seen[last].SentBy)
		if dev := seen[last].SentBy; dev != "" {
			c.Detail += "; they are sent by " + word.Shown(dev)
		}
		for _, s := range way[last : last+2] {
			if p := in.peerOf(in.v, s.node).Path; p != nil && p.Fix != "" {
				c.Detail += ": " + p.Problem
				c.Fix = p.Fix
				c.Guess = ""
			}
		}
	default:
		c = fail("link", "", "%s leave %s and do not arrive at %s", packets, in.stopName(way[last]),
			in.stopName(way[last+1]))
		c.Guess = "a wrong neighbour entry, a tc filter or qdisc, or a netdev rule there: use `nodectl capture`"
	}
	return &c
}

// guessBetween returns what may lose the packets between two nodes, given the interface that sends them.
func guessBetween(dev string) string {
	const advice = ": run `nodectl doctor` on both"
	if overlay.IsTunnel(dev) {
		return "a firewall drops the tunnel's port, or a link between the nodes loses packets" + advice
	}
	return "a routing rule diverts them, or a firewall or a link between the nodes drops them" + advice
}

func (in *inquiry) stopName(s stop) string {
	if e := in.v.WorkloadAt(s.workload); e != nil {
		return nameOf(e)
	}
	return in.v.NodeName(s.node)
}
