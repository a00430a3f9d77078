package precedence

import (
	"maps"
	"net/netip"
	"sync"
	"time"
)

// Failures keeps a resolver from finding another machine under a search domain. Whatever the response for a stopped db
// is, libc goes on to db.corp.example. That name fails too, once for each failure of db, and only right after it.
// The zero value is ready, and safe for concurrent use.
type Failures struct {
	mu       sync.Mutex
	expected map[Query]expectation
}

// Query identifies one of a client.
type Query struct {
	From netip.Addr
	Name string
	Type uint16
	// Completed is set if the server has made the name, and no search list of the client.
	Completed bool
	// Traced is set for `dns trace`, which asks for a client on any node.
	Traced bool
	// Project is that of the workload for which another node's standby asks.
	Project string
}

type expectation struct {
	count int
	until time.Time
}

const (
	// searchTime is how long a resolver takes from one name of its search list to the next, at most.
	searchTime  = time.Second
	maxExpected = 4096
)

// Apply returns the decision about a query, given that about its name.
func (f *Failures) Apply(c *Client, q Query, d Decision, now time.Time) Decision {
	switch {
	case !d.AppliesTo(q.Name, q.Type):
		return Decision{}
	case len(c.Search) == 0:
	case d.Fails():
		if c.Kind == Podman && d.Row != Cluster && d.Name != "" {
			q.Name = d.Name // without the first suffix of its path
		}
		f.Note(c, q, now)
	case d.Row == World && f.follows(q, now):
		return Decision{Row: Host, EndsSearch: true, Exact: true}
	}
	return d
}

// Note says that a query has failed although its name has an owner.
func (f *Failures) Note(c *Client, q Query, now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.expected) >= maxExpected {
		maps.DeleteFunc(f.expected, func(_ Query, e expectation) bool { return now.After(e.until) })
	}
	if f.expected == nil || len(f.expected) >= maxExpected {
		f.expected = map[Query]expectation{}
	}
	for _, domain := range c.Search {
		next := Query{From: q.From, Name: q.Name + "." + domain, Type: q.Type, Traced: q.Traced}
		e := f.expected[next]
		if now.After(e.until) {
			e.count = 0
		}
		f.expected[next] = expectation{count: e.count + 1, until: now.Add(searchTime)}
	}
}

// follows reports whether a query continues a search that has failed, and counts it.
func (f *Failures) follows(q Query, now time.Time) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	e, found := f.expected[q]
	if e.count > 1 {
		f.expected[q] = expectation{count: e.count - 1, until: e.until}
	} else {
		delete(f.expected, q)
	}
	return found && !now.After(e.until)
}
