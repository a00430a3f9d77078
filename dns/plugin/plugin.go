// Package plugin has everything that a directive needs to take part in answering: the
// question on its way through a chain, the chain itself, the surroundings, and
// the reading of a directive's arguments.
//
//	Nodefile ──► Setup ──► Plugin ──► Attach(Env) ──► Serve(ctx, Query, next)
//	              errors      │                           │
//	              notices     └ Run(ctx), Holds(name)     └ Trace, extended errors
//
// Each directive lives in a directory of its own below dns and imports this
// package, never package dns, which puts them together.
package plugin

import (
	"context"
	"errors"
	"iter"
	"net/netip"
	"slices"
	"time"

	wire "github.com/miekg/dns"
)

// Query is one question on its way through a chain. It belongs to one
// goroutine; the message in it is never changed. A plugin that changes the
// question passes on a copy (With) and takes over what came back (Merge).
type Query struct {
	Msg    *wire.Msg
	Name   string // lower-case, fully qualified
	Type   uint16
	Class  uint16
	Client netip.AddrPort
	Local  netip.AddrPort // the socket that was asked; zero: none
	Proto  string         // udp, tcp, tls or https
	TCP    bool           // the answer has no size limit
	DO     bool           // the client sets DNSSEC OK
	Depth  int            // of questions asked on behalf of another one
	Block  string         // the server block, as its first key is written

	// Ask answers a question on behalf of this one, through the blocks of the
	// same socket. Nil: no other question can be asked. See Lookup.
	Ask func(ctx context.Context, q *Query, name string, qtype uint16) (*wire.Msg, error)
	// Trace records the way of the question. Nil: it is not recorded.
	Trace *Trace

	// Confined is set for a client on an internal network, and reports whether its queries must stay in the cluster.
	// It may block. Such a client neither reads nor fills a cache, whose refreshes go upstream.
	Confined func(context.Context) bool
	// Guest is the network of a client on a guest LAN.
	Guest string
	// NoCluster is set for a client that gets all names except those of the cluster's zone.
	NoCluster bool
	// Route selects the client's upstreams.
	Route Route
	// OnSite is set for a name that only upstreams in the operator's own network may see.
	OnSite bool
	// Resolver is the upstream of RouteClient; nil: the client has none.
	Resolver *ClientResolver

	// Options are EDNS options for upstreams, beside those that forward sends by
	// itself. Answers to questions with such options are not cached.
	Options []wire.EDNS0

	// Set on the way back.
	Own    bool   // answered from own data: not worth caching
	Source string // directive that answered, for logs and metrics
	EDE    []*wire.EDNS0_EDE
	// Sent is called with the packed reply when nothing had to be left out of
	// it. Nil: it is not needed.
	Sent func(msg []byte)
	// Overrides of the header flags that the server sets; nil: none.
	RecursionAvailable, RecursionDesired *bool
}

// MaxDepth bounds questions asked on behalf of others and CNAME chains.
const MaxDepth = 10

// ErrDrop is what a plugin returns when a question must get no answer at all.
var ErrDrop = errors.New("the query is dropped")

// Explain adds an extended error (RFC 8914) to the answer.
func (q *Query) Explain(code uint16, text string) {
	q.EDE = append(q.EDE, &wire.EDNS0_EDE{InfoCode: code, ExtraText: text})
}

// Blocked reports whether the query, or one on its behalf, was blocked.
func (q *Query) Blocked() bool {
	return slices.ContainsFunc(q.EDE, func(e *wire.EDNS0_EDE) bool { return e.InfoCode == wire.ExtendedErrorCodeBlocked })
}

// Lookup asks another name on behalf of q. The result may be nil: no block
// serves that name. It fails when questions lead to questions without end.
func (q *Query) Lookup(ctx context.Context, name string, qtype uint16) (*wire.Msg, error) {
	if q.Ask == nil {
		return nil, nil
	}
	if q.Depth >= MaxDepth {
		return nil, errors.New("look up " + name + ": too many nested queries")
	}
	return q.Ask(ctx, q, name, qtype)
}

// Follow completes an answer whose alias leads to a name elsewhere: stub resolvers do
// not follow it by themselves. A name that no block serves changes nothing.
func (q *Query) Follow(ctx context.Context, m *wire.Msg, target string) error {
	r, err := q.Lookup(ctx, target, q.Type)
	if err != nil || r == nil || r.Rcode == wire.RcodeRefused {
		return err
	}
	m.Rcode, m.Ns = r.Rcode, r.Ns // of the last name in the chain, RFC 6604
	m.Answer = Join(m.Answer, r.Answer)
	return nil
}

// With returns a copy that asks for another name, type or class. The client's
// message is copied, not changed.
func (q *Query) With(name string, qtype, class uint16) *Query {
	c := *q
	c.Name, c.Type, c.Class = Canonical(name), qtype, class
	m := *q.Msg
	m.Question = []wire.Question{{Name: name, Qtype: qtype, Qclass: class}}
	c.Msg = &m
	c.EDE = nil
	return &c
}

// Merge takes over the results of a copy.
func (q *Query) Merge(c *Query) {
	q.Own, q.Source = c.Own, c.Source
	q.EDE = append(q.EDE, c.EDE...)
	q.RecursionAvailable, q.RecursionDesired = c.RecursionAvailable, c.RecursionDesired
}

// Bufsize is how long an answer over UDP the client takes, as it says.
func (q *Query) Bufsize() int {
	if o := q.OPT(); o != nil {
		return int(o.UDPSize())
	}
	return wire.MinMsgSize
}

// Bracketed writes an address as CoreDNS does: IPv6 in brackets.
func Bracketed(a netip.Addr) string {
	if !a.IsValid() {
		return ""
	}
	if a = a.Unmap(); a.Is6() {
		return "[" + a.String() + "]"
	}
	return a.String()
}

// OPT returns the client's EDNS record, or nil.
func (q *Query) OPT() *wire.OPT { return q.Msg.IsEdns0() }

// Handler answers a query. A nil message means that there is no answer. The
// message belongs to the caller; its records are shared and must be copied
// before they are changed.
type Handler func(ctx context.Context, q *Query) (*wire.Msg, error)

// Plugin is a directive that takes part in answering. It is safe for
// concurrent use.
type Plugin interface {
	Serve(ctx context.Context, q *Query, next Handler) (*wire.Msg, error)
}

// Attacher is a plugin that needs its surroundings. Attach is called once,
// before the first query, by the control loop: see File for reading files.
type Attacher interface{ Attach(Env) }

// Checker is a plugin that reads files. Check takes the place of Attach for `nodectl check`: it reads each file once,
// as the server does, and has passed all faults to Env.Note when it returns. It opens no socket.
type Checker interface{ Check(Env) }

// Runner is a plugin with work in the background, until ctx ends.
type Runner interface{ Run(ctx context.Context) }

// Holder is a plugin that answers some names from own data. The cache leaves
// these names alone, so that a change is seen at once.
type Holder interface{ Holds(name string) bool }

// Bystander is a plugin that can decide from the question alone that it takes no
// part: Serve would call the next handler with the same query and hand back
// what it gets, unchanged. Questions of class IN that all plugins skip up to
// the one with the answer are answered in the receive loop, without a
// chain; a plugin that is no bystander ends that path. The name is lower-case,
// fully qualified, free of escapes, and must not be kept.
type Bystander interface {
	Skips(name string, qtype uint16) bool
}

// Searcher is a plugin that has the search path of a client, for autopath.
// The zones are fully qualified; none: the client is unknown.
type Searcher interface {
	Search(client netip.Addr) []string
}

// Transferer is a plugin whose zones may be copied by other servers.
type Transferer interface {
	// Transfer returns the records of a zone, the SOA first and not again at
	// the end. The caller must not change them or the slice. False: the plugin does not serve that zone.
	Transfer(zone string) ([]wire.RR, bool)
}

// Named is a plugin with the name of its directive.
type Named struct {
	Name string
	Plugin
}

// Select yields those plugins that are a T, in their order.
func Select[T any](plugins []Named) iter.Seq[T] {
	return func(yield func(T) bool) {
		for _, p := range plugins {
			if t, ok := p.Plugin.(T); ok && !yield(t) {
				return
			}
		}
	}
}

// Chain makes one handler of plugins in their order.
func Chain(plugins []Named) Handler {
	return ChainTo(plugins, func(context.Context, *Query) (*wire.Msg, error) { return nil, nil })
}

// ChainTo is Chain with a handler for the queries that all plugins pass on.
func ChainTo(plugins []Named, h Handler) Handler {
	for _, p := range slices.Backward(plugins) {
		next := h
		h = func(ctx context.Context, q *Query) (*wire.Msg, error) {
			if q.Trace != nil {
				return traced(ctx, p, q, next)
			}
			return p.Serve(ctx, q, next)
		}
	}
	return h
}

// traced serves and records a step.
func traced(ctx context.Context, p Named, q *Query, next Handler) (*wire.Msg, error) {
	start := time.Now()
	i := q.Trace.open(Step{Block: q.Block, Plugin: p.Name, Depth: q.Depth, Name: q.Name, Type: q.Type})
	passed := false
	m, err := p.Serve(ctx, q, func(ctx context.Context, q *Query) (*wire.Msg, error) {
		passed = true
		return next(ctx, q)
	})
	q.Trace.shut(i, passed, m, err, time.Since(start))
	return m, err
}
