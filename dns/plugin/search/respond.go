package search

import (
	"slices"
	"time"
	"unsafe"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/packed"
)

// The first question of a path names a namespace, so the answer to it can be
// given again in the receive loop, to clients of that namespace alone: for some
// seconds, and only until anything in the cluster changes.

// longest is for how long an answer is given again at most.
const longest = 5 * time.Second

// keep remembers the reply that a walk has led to; found is nil when it found
// nothing. clients are those of before the walk: the zones have changed with
// them or are newer.
func (p *Search) keep(q *plugin.Query, m, found *wire.Msg, clients packed.Clients, asked time.Time) {
	// Names from elsewhere, such as a hosts file, may change at any time.
	if len(q.EDE) > 0 || q.Confined != nil || q.Route != plugin.RouteDefault || !packed.IsPlain(q.Name) ||
		found != nil && found.Authoritative && !p.inCluster(m.Answer[0].(*wire.CNAME).Target) {
		return
	}
	key := packed.Key(q.Name, q.Type, q.Class, q.DO, q.Msg.CheckingDisabled)
	q.Sent = func(msg []byte) {
		if a := packed.Reply(msg, q.OPT() != nil); a != nil && q.Source == "search" { // else another one changed it
			ttl, _ := a.TTL()
			now := time.Now()
			end := now.Add(min(longest, time.Duration(ttl)*time.Second))
			p.answers.Put(key, &packed.Entry{Answer: a, Stored: now, Expires: end, For: clients}, asked)
		}
	}
}

// FlushName implements plugin.Flusher. A reply depends on each name of its path, so all are dropped. They are not
// counted, since the cache has their parts.
func (p *Search) FlushName(string) int {
	p.answers.Flush(time.Now(), func(*packed.Entry) bool { return true })
	return 0
}

// inCluster reports whether the cluster has a name.
func (p *Search) inCluster(name string) bool {
	return slices.ContainsFunc(p.env.Plugins, func(n plugin.Named) bool {
		r, ok := n.Plugin.(plugin.Expecter)
		return ok && r.Expect(name) == plugin.Answered
	})
}

// Claims implements plugin.Completer.
func (p *Search) Claims(w *packed.Writer) bool {
	if w.Clients == nil {
		return false
	}
	return w.Clients.Overrides(w.Client, w.Name) || isAddressType(w.Type) && w.Clients.Multihomed(w.Name)
}

// Complete writes the answer that Serve has found for the same question before. With 0
// it reports whether Serve may find one. It is false for most questions of a resolver
// that walks its path by itself: names below other suffixes, and unknown names.
func (p *Search) Complete(w *packed.Writer, expect plugin.Expecter) (n int, further bool) {
	if w.Type != wire.TypeA && w.Type != wire.TypeAAAA || w.Clients == nil {
		return 0, false
	}
	ns, search := w.Clients.Namespace(w.Client)
	if !search {
		return 0, false
	}
	kind, base := p.kind(w.Name, ns)
	switch kind {
	case askedFirst:
		if e := p.answers.Get(w.Key()); e != nil && e.For == w.Clients && w.Now.Before(e.Expires) {
			return w.Answer(e.Answer, e.Age(w.Now), true), true
		}
		// The last of its path is the name itself, which may exist anywhere.
		return 0, expect.Expect(above(w.Name, base)) != plugin.Answered
	case askedBare, askedWhole:
		if kind == askedBare {
			if onLAN := w.Clients.Domain(w.Client) != ""; onLAN || ns == "" {
				return 0, onLAN
			}
		}
		for i, suffix := range [...][3]string{{ns, ".svc.", p.Zone}, {"svc", ".", p.Zone}, {p.Zone}} {
			if i == 0 && ns == "" {
				continue
			}
			name := append(w.Scratch[:0], base...)
			for _, part := range suffix {
				name = append(name, part...)
			}
			if len(name) <= packed.MaxName && expect.Expect(unsafe.String(&name[0], len(name))) != plugin.Denied {
				return 0, true
			}
		}
	}
	return 0, false
}
