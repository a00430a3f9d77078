package lb

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/api"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/lb/nft"
)

// A backend without a check stays ready while nothing listens on its port. The chain of refusals sees the resets that
// this node's clients get, and no other packet. It notes their senders in a set, which is read only when someone asks
// for the node's health.

const (
	refusedSeconds = 30 // that the kernel remembers a sender
	mostRefused    = 1024
	// mostRefusing bounds the report.
	mostRefusing = 100
)

var backendRefuses = health.Warning("backend-refuses")

// refusedSet has the addresses and ports that have refused a translated connection.
func refusedSet(v nft.Version) nft.Set {
	return nft.Set{Name: v.Name("refused"), Key: []nft.Kind{nft.AddrKind(v), nft.KindPort}, Learned: mostRefused}
}

// noteRefusal adds the sender to refusedSet. A reply keeps the backend's address until postrouting.
func noteRefusal(v nft.Version) nft.Rule {
	return nft.Rule{nft.MatchDNAT{}, fullTCP,
		nft.Note{Fields: []nft.Field{v.Saddr(), nft.Sport}, Set: refusedSet(v).Name, Seconds: refusedSeconds}}
}

// readRefused returns the elements of both refusedSets, in the calling thread's network namespace.
func readRefused() (map[netip.AddrPort]bool, error) {
	k, err := nft.Open()
	if err != nil {
		return nil, err
	}
	defer func() { _ = k.Close() }()
	refused := map[netip.AddrPort]bool{}
	for _, v := range nft.Versions {
		set := refusedSet(v)
		elems, err := k.Elements("inet", nft.TableName, &set)
		if err != nil && !errors.Is(err, unix.ENOENT) { // it exists while a rule needs it
			return nil, fmt.Errorf("list set %s: %w", set.Name, err)
		}
		for _, e := range elems {
			refused[nft.ReadAddrPort(e.Key)] = true
		}
	}
	return refused, nil
}

// refusalReport has the problems that the last reading of the refusedSets has shown. It is safe for concurrent use.
type refusalReport struct {
	read func() (map[netip.AddrPort]bool, error) // nil: there is no kernel

	mu       sync.Mutex
	problems []api.Problem
	readAt   time.Time
}

// current returns the problems, unless the kernel may have forgotten their causes.
func (r *refusalReport) current() []api.Problem {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.readAt) > refusedSeconds*time.Second {
		return nil
	}
	return r.problems
}

// ReadRefusals asks the kernel which backends of a view refuse connections. Status then reports those without a check.
func (b *LB) ReadRefusals(v *state.View) {
	r := &b.refusals
	var problems []api.Problem
	if r.read != nil && hasUnchecked(v) {
		senders, err := r.read()
		if err != nil { // as without our table, which Status reports
			b.log.Debug("refusals of backends not read", "err", err)
			return
		}
		problems = refusalProblems(v, senders)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.problems = problems
	r.readAt = time.Now()
}

func hasUnchecked(v *state.View) bool {
	for s := range v.Services() {
		if s.Probe == nil && len(s.Backends) > 0 {
			return true
		}
	}
	return false
}

// refusalProblems returns a problem for each backend among the senders. Its subject is the service.
func refusalProblems(v *state.View, senders map[netip.AddrPort]bool) (problems []api.Problem) {
	if len(senders) == 0 {
		return nil
	}
	for s := range v.Services() {
		for _, at := range refusingBackends(s, senders) {
			name := s.FullName()
			problems = append(problems, backendRefuses.Problem(name,
				fmt.Sprintf("backend %s of %s has refused connections in the last %d seconds, and stays in use "+
					"because the service has no check", at, name, refusedSeconds),
				"start its program or correct the target port, and add a check to the service, such as `--check tcp`"))
		}
	}
	return problems[:min(len(problems), mostRefusing)]
}

// refusingBackends returns the ports of an unchecked service's ready backends that are among the senders. It skips
// port ranges, of which programs open most ports on demand.
func refusingBackends(s *state.ServiceView, senders map[netip.AddrPort]bool) (list []netip.AddrPort) {
	if s.Probe != nil {
		return nil
	}
	for n := range s.Backends {
		b := &s.Backends[n]
		addrs := b.DialAddrs()
		for _, other := range b.Others {
			addrs = append(addrs, other.Addr)
		}
		for i, port := range b.Targets {
			if p := &s.Ports[i]; !b.Ready || b.PassedOver(i) || p.Protocol != "tcp" || p.Last > p.Port {
				continue
			}
			at := netip.AddrPortFrom(b.Addr, port)
			refused := slices.ContainsFunc(addrs, func(a netip.Addr) bool { return senders[netip.AddrPortFrom(a, port)] })
			if refused && !slices.Contains(list, at) {
				list = append(list, at)
			}
		}
	}
	return list
}
