package hostfw

import (
	"encoding/binary"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"nodenet/lb/nft"
)

// Probes between nodes do not show whether clients reach the daemon's own servers, DNS and the web entry. While another
// program filters the packets of this host, a table notes those of clients before and after its chains:
//
//	input, output −500 offered ─► ufw, firewalld, iptables-legacy ─► 1000 passed
//
// A way on which packets are offered and none passes is closed. The kernel removes the table with the socket.

// ArrivalsName is the name of that table.
const ArrivalsName = "nodenet-arrivals"

const (
	// ArrivalsEvery is how often Arrivals.Look should be called while Unsettled. Otherwise offeredSeconds is the limit.
	ArrivalsEvery = 2 * time.Second
	// A packet that passed is remembered for longer than its offer.
	offeredSeconds, passedSeconds = 6, 8
	listEvery                     = 4 * time.Second  // the rules of others, at most, while all packets pass
	closedFor                     = 10 * time.Minute // after the last packet
)

// Servers are those of the daemon.
type Servers struct {
	Resolvers []netip.Addr // the addresses that workloads ask, at most one of each IP version
	Web       []uint16     // the TCP ports of the web entry
}

// Closed is a way to one of the servers on which another firewall drops all packets.
type Closed struct{ Problem, Fix string }

// way is one kind of packet that is noted.
type way struct {
	answers bool // of the server, and not the packets to it
	version nft.Version
	device  string // of DNS clients; empty for the web entry, which may be closed to some devices on purpose
	port    Port
}

// Arrivals finds closed ways. It is not safe for concurrent use.
type Arrivals struct {
	k       *kernel
	rules   uint32 // the generation that chains were listed at
	listed  time.Time
	chains  []*chain
	digest  string // of chains
	legacy  bool
	servers Servers
	made    bool              // the table is there
	fresh   bool              // it was replaced at the last look
	open    map[way]bool      // of the web entry: a packet has passed under the present rules
	lost    map[way]bool      // at the last look
	closed  map[way]time.Time // lost at two looks in a row, and when last
}

// OpenArrivals opens a socket in the calling thread's network namespace.
func OpenArrivals() (*Arrivals, error) {
	k, err := openKernel()
	if err != nil {
		return nil, err
	}
	return &Arrivals{k: k, open: map[way]bool{}, closed: map[way]time.Time{}}, nil
}

// Close removes the table.
func (a *Arrivals) Close() { _ = a.k.Close() }

// Look returns the closed ways. A way stays closed until a packet passes, or the other firewall's rules change.
// generation is that of the ruleset.
func (a *Arrivals) Look(s Servers, generation uint32, now time.Time) ([]Closed, error) {
	if err := a.follow(s, generation, now); err != nil || !a.made {
		return nil, err
	}
	offered, err := a.noted("offered") // first: its packets have passed when the other sets are read
	if err != nil {
		return nil, err
	}
	passed, err := a.noted("passed")
	if err != nil {
		return nil, err
	}
	for w := range passed {
		if w.device == "" {
			a.open[w] = true
		}
	}
	maps.Copy(passed, a.open)
	for w := range offered {
		if a.lost[w] {
			a.closed[w] = now
		}
	}
	maps.DeleteFunc(offered, func(w way, _ bool) bool { return passed[w] })
	maps.DeleteFunc(a.closed, func(w way, at time.Time) bool { return passed[w] || now.Sub(at) > closedFor })
	a.lost = offered
	var out []Closed
	for w := range a.closed {
		if c, ok := a.explain(w); ok {
			out = append(out, c)
		}
	}
	slices.SortFunc(out, func(x, y Closed) int { return strings.Compare(x.Problem, y.Problem) })
	return slices.Compact(out), nil
}

// Unsettled reports whether the table is new, or a way is or may be closed.
func (a *Arrivals) Unsettled() bool { return a.made && (a.fresh || len(a.lost)+len(a.closed) > 0) }

// follow starts from scratch if the servers or the rules of other programs for this host's packets have changed.
func (a *Arrivals) follow(s Servers, generation uint32, now time.Time) error {
	chains, was, legacy := a.chains, a.digest, LegacyTables()
	if generation != a.rules && (len(a.lost)+len(a.closed) > 0 || now.Sub(a.listed) >= listEvery) {
		var err error
		if chains, err = a.k.filters(localHooks...); err != nil {
			return err
		}
		a.rules, a.listed, a.digest = generation, now, digest(chains, s)
	}
	needed := legacy || len(chains) > 0
	same := needed == a.made && legacy == a.legacy && was == a.digest &&
		slices.Equal(s.Resolvers, a.servers.Resolvers) && slices.Equal(s.Web, a.servers.Web)
	a.chains, a.legacy, a.servers, a.fresh = chains, legacy, s, !same
	if same {
		return nil
	}
	table := []nft.TableSpec{arrivalsTable(s)}
	ops := nft.Ops{Replace: table}
	if !needed {
		ops = nft.Ops{Delete: table}
	}
	clear(a.closed)
	clear(a.open)
	a.lost = nil
	if !needed && !a.made {
		return nil
	}
	err := a.k.Apply(ops)
	if a.made = needed && err == nil; err != nil { // before Linux 5.12
		return fmt.Errorf("add table %s: %w", ArrivalsName, err)
	}
	return nil
}

// noteSet is a set of the table: the device, the protocol and the server's port.
func noteSet(stage, hook string, v nft.Version) nft.Set {
	return nft.Set{Name: v.Name(stage + "_" + hook), Key: []nft.Kind{nft.KindIfname, nft.KindProto, nft.KindPort},
		Learned: 1024}
}

// multicast has no TCP. A rule that excludes it matches one IP version.
var multicast = [...]netip.Prefix{
	nft.V4: netip.MustParsePrefix("224.0.0.0/4"), nft.V6: netip.MustParsePrefix("ff00::/8"),
}

var localHooks = []string{"input", "output"}

func arrivalsTable(s Servers) nft.TableSpec {
	var sets []nft.Set
	note := func(name, hook string, priority int, seconds uint32) stage {
		at := stage{hook: hook, priority: priority}
		for _, v := range nft.Versions {
			set := noteSet(name, hook, v)
			sets = append(sets, set)
			at.rules = append(at.rules, noteRules(s, hook, v, nft.Note{Set: set.Name, Seconds: seconds})...)
		}
		return at
	}
	var stages []stage
	for _, hook := range localHooks {
		stages = append(stages, note("offered", hook, -500, offeredSeconds), note("passed", hook, 1000, passedSeconds))
	}
	return observer(ArrivalsName, stages, sets...)
}

// noteRules returns the rules for one set. The answers of the web entry need none: every firewall lets the replies of a
// tracked connection out. DNS is not tracked.
func noteRules(s Servers, hook string, v nft.Version, note nft.Note) (out []nft.Rule) {
	device, addr, port := nft.Iif, v.Daddr(), nft.Dport
	if hook == "output" {
		device, addr, port = nft.Oif, v.Saddr(), nft.Sport
	}
	note.Fields = []nft.Field{device, nft.Proto, port}
	for _, a := range s.Resolvers {
		if nft.VersionOf(a) != v {
			continue
		}
		for _, proto := range []uint8{nft.UDP, nft.TCP} {
			out = append(out, nft.Rule{nft.MatchProto{Proto: proto}, nft.MatchPort{F: port, Port: 53},
				nft.MatchAddr{F: addr, Prefix: netip.PrefixFrom(a, a.BitLen())}, note})
		}
	}
	if hook == "output" {
		return out
	}
	for _, p := range s.Web {
		out = append(out, nft.Rule{nft.MatchProto{Proto: nft.TCP}, nft.MatchPort{F: port, Port: p}, nft.MatchSyn{},
			nft.MatchDevice{F: device, Not: true, Pattern: "lo"}, nft.MatchAddr{F: addr, Not: true, Prefix: multicast[v]},
			note})
	}
	return out
}

// noted reads the sets of a stage.
func (a *Arrivals) noted(stage string) (map[way]bool, error) {
	out := map[way]bool{}
	for _, hook := range localHooks {
		for _, v := range nft.Versions {
			set := noteSet(stage, hook, v)
			elems, err := a.k.Elements("inet", ArrivalsName, &set)
			if err != nil {
				return nil, fmt.Errorf("list set %s: %w", set.Name, nft.Explain(err))
			}
			for _, e := range elems {
				device, rest := e.Key[:nft.KindIfname.Size()], []byte(e.Key[nft.KindIfname.Size():])
				w := way{answers: hook == "output", version: v,
					port: Port{nft.ProtoName(rest[0]), binary.BigEndian.Uint16(rest[nft.KindProto.Size():])}}
				if !slices.Contains(a.servers.Web, w.port.Number) {
					w.device = strings.TrimRight(device, "\x00")
				}
				out[w] = true
			}
		}
	}
	return out, nil
}
