package blocklist

import (
	"context"
	"maps"
	"net/netip"
	"time"
)

// A group can have a client by its MAC, or by the router's name for it. A node knows neither before it has responded to
// the client, as after a failover. So the first query of such a stranger waits until the node has looked both up.

const (
	// identifyWait bounds the delay of that query.
	identifyWait = 500 * time.Millisecond
	// metTime is how long a client without a neighbour entry is not looked up again.
	metTime = time.Minute
	// maxMet bounds the work that forged addresses can cause. Further clients join their groups at the next poll.
	maxMet = 1024
)

// met has when each client was looked up. It is immutable; nil: no group needs that.
type met map[netip.Addr]time.Time

func (l *Lists) isStranger(client netip.Addr) bool {
	m := *l.met.Load()
	if m == nil || len(m) >= maxMet {
		return false
	}
	_, known := m[plain(client)]
	return !known
}

func plain(a netip.Addr) netip.Addr { return a.Unmap().WithZone("") }

// identify returns when the policy has the groups of a stranger, or after identifyWait.
func (l *Lists) identify(client netip.Addr) {
	_, _, _ = l.identifying.Do(client.String(), func() (any, error) { // no results
		ctx, cancel := context.WithTimeout(context.Background(), identifyWait)
		defer cancel()
		onLink := l.opt.Discover(ctx, client)
		l.deriving.Lock()
		defer l.deriving.Unlock()
		if onLink && l.used && l.updateMembers(l.view) {
			l.policy.Store(newPolicy(l.inputs, *l.members.Load()))
		}
		if m := maps.Clone(*l.met.Load()); m != nil {
			m[plain(client)] = time.Now()
			l.met.Store(&m)
		}
		return nil, nil
	})
}

// forgetAbsent makes strangers of the clients whose neighbour entries have gone, since they leave their groups with
// those. Callers hold deriving.
func (l *Lists) forgetAbsent(former, now map[string][]netip.Addr) {
	present := map[netip.Addr]bool{}
	for _, addrs := range former {
		for _, a := range addrs {
			present[a] = false
		}
	}
	for _, addrs := range now {
		for _, a := range addrs {
			present[a] = true
		}
	}
	kept := met{}
	for client, at := range *l.met.Load() {
		if is, was := present[client]; is || !was && time.Since(at) < metTime {
			kept[client] = at
		}
	}
	l.met.Store(&kept)
}
