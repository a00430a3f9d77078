package docker

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"nodenet/internal/state"
	"nodenet/spec/word"
)

// A container that starts again should have its address again: programs such as nginx resolve a name
// once. Docker 29 says which container asks. Earlier versions do not. If only one container of the network is not
// running, it is that one. Otherwise the driver guesses:
//
//   - The container that asks is among those that stopped last. Like Docker's bridge, it takes the
//     lowest of their addresses.
//   - If a container was made a moment ago, it is that one. It gets the address of a removed container,
//     which it probably replaces, and leaves stopped containers theirs.
//
// A guess is never an address that was asked for with --ip, nor one that leads to a service (state.Shadow): after a
// wrong guess, the clients of that service would reach another program.
//
// What happened before this process started comes from records: state.Released and state.FixedAddr.

const (
	stopTogether = 15 * time.Second // containers of one command end within it: Docker waits 10 s for each
	startsAfter  = 3 * time.Second  // a new container asks for its address within it
)

// addresses remembers whose the addresses of this node's containers are. The zero value is ready, and
// safe for concurrent use.
type addresses struct {
	mu    sync.Mutex
	known map[netip.Addr]holder
	fresh map[string]time.Time // containers that were made and not started, by ID
}

// holder is the container that has or had an address.
type holder struct {
	network string
	name    string    // as a DNS label; empty: it was removed, or is not known
	fixed   bool      // it asked for this address
	left    time.Time // when Docker gave the address back; zero: it has not
}

func (as *addresses) change(a netip.Addr, f func(*holder)) {
	as.mu.Lock()
	defer as.mu.Unlock()
	if as.known == nil {
		as.known = map[netip.Addr]holder{}
	}
	h := as.known[a]
	f(&h)
	as.known[a] = h
}

// given notes that a container has an address now. name is empty before Docker 29.
func (as *addresses) given(a netip.Addr, name string, fixed bool) {
	as.change(a, func(h *holder) { h.name, h.fixed, h.left = cmp.Or(word.AsLabel(name), h.name), fixed, time.Time{} })
}

// recall adds the fixed addresses, and the containers whose end this process has not seen.
func (as *addresses) recall(sn *state.Snapshot, now time.Time) {
	for f := range state.Of[state.FixedAddr](sn, sn.Self()) {
		as.change(f.Addr, func(h *holder) { h.fixed = true })
	}
	for r := range state.Of[state.Released](sn, sn.Self()) {
		if r.Kind != state.EndpointDocker || as.hasEnded(r.Addr) ||
			len(state.FindOwn[state.Endpoint](sn, state.ByAddr(r.Addr))) > 0 {
			continue
		}
		as.change(r.Addr, func(h *holder) {
			h.network = r.Network
			h.name = cmp.Or(h.name, word.AsLabel(r.Name))
			if h.left.IsZero() {
				h.left = r.Time(now)
			}
		})
	}
}

// hasEnded reports whether the end of a container with an address is known.
func (as *addresses) hasEnded(a netip.Addr) bool {
	as.mu.Lock()
	defer as.mu.Unlock()
	return as.known[a].network != ""
}

// fixedOps returns the ops that make the records of fixed addresses equal to a set.
func fixedOps(sn *state.Snapshot, fixed map[netip.Addr]bool) (ops []state.Op) {
	missing := maps.Clone(fixed)
	for f := range state.Of[state.FixedAddr](sn, sn.Self()) {
		delete(missing, f.Addr)
		if !fixed[f.Addr] {
			ops = append(ops, state.Del(state.Owner, state.KindFixedAddr, f.Key()))
		}
	}
	for a := range missing {
		f := state.FixedAddr{Addr: a}
		ops = append(ops, state.Put(state.Owner, state.KindFixedAddr, f.Key(), f))
	}
	return ops
}

// released notes that Docker has given an address back.
func (as *addresses) released(a netip.Addr, now time.Time) {
	as.change(a, func(h *holder) { h.left = now })
}

// belongsTo notes the name of an endpoint that ends.
func (as *addresses) belongsTo(e *state.Endpoint) {
	name := word.AsLabel(e.Name)
	if name == "" || len(e.Addrs) == 0 {
		return
	}
	as.disown(func(h holder) bool { return h.name == name && h.network == e.Network })
	as.change(e.Addrs[0], func(h *holder) { h.network, h.name = e.Network, name })
}

func (as *addresses) disown(which func(holder) bool) {
	as.mu.Lock()
	defer as.mu.Unlock()
	for a, h := range as.known {
		if which(h) {
			h.name = ""
			as.known[a] = h
		}
	}
}

// event follows which containers are new, and which are gone.
func (as *addresses) event(e event, now time.Time) {
	if e.Type != "container" {
		return
	}
	if name := word.AsLabel(e.Actor.Attributes["name"]); e.Action == "destroy" {
		as.disown(func(h holder) bool { return h.name == name })
	}
	as.mu.Lock()
	defer as.mu.Unlock()
	switch e.Action {
	case "create", "rename": // Compose gives a new container its name when the old one is removed
		if as.fresh == nil {
			as.fresh = map[string]time.Time{}
		}
		as.fresh[e.Actor.ID] = now
	case "start", "destroy":
		delete(as.fresh, e.Actor.ID)
	}
}

// take returns the address within some blocks that a container probably had; invalid: none. It does not
// return that address again until it is released.
func (as *addresses) take(name string, blocks []netip.Prefix, shadows map[netip.Addr]bool, now time.Time) netip.Addr {
	as.mu.Lock()
	defer as.mu.Unlock()
	maps.DeleteFunc(as.fresh, func(_ string, at time.Time) bool { return now.Sub(at) > startsAfter })
	name = word.AsLabel(name)
	identified := name != "" || len(as.fresh) > 0
	var free []netip.Addr
	var last time.Time
	for a, h := range as.known {
		its := name != "" && h.name == name
		if h.fixed || h.left.IsZero() || !its && (shadows[a] || identified && h.name != "") ||
			!slices.ContainsFunc(blocks, func(b netip.Prefix) bool { return b.Contains(a) }) {
			continue
		}
		if free = append(free, a); h.left.After(last) {
			last = h.left
		}
	}
	if len(free) == 0 {
		return netip.Addr{}
	}
	rank := func(a netip.Addr) int {
		switch h := as.known[a]; {
		case name != "" && h.name == name:
			return 0
		case last.Sub(h.left) > stopTogether:
			return 3
		case h.name == "":
			return 2
		}
		return 1
	}
	best := slices.MinFunc(free, func(a, b netip.Addr) int {
		if rank(a) == 0 && rank(b) == 0 { // records also name the earlier addresses of a container
			return cmp.Or(as.known[b].left.Compare(as.known[a].left), a.Compare(b))
		}
		return cmp.Or(cmp.Compare(rank(a), rank(b)), a.Compare(b))
	})
	h := as.known[best]
	h.left = time.Time{}
	as.known[best] = h
	return best
}

// forget drops the addresses that are in none of some networks.
func (as *addresses) forget(v *state.View) {
	as.mu.Lock()
	defer as.mu.Unlock()
	maps.DeleteFunc(as.known, func(a netip.Addr, _ holder) bool {
		return !slices.ContainsFunc(v.Networks, func(nw state.NetworkView) bool { return nw.Prefix.Contains(a) })
	})
}
