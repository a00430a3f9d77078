package publish

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"syscall"

	"nodenet/api"
	"nodenet/daemon/controller/publish/sockets"
	"nodenet/internal/base/reconcile"
)

// A port that is free may belong to a program that is restarting, or that starts later in the boot. So the ingress,
// the DNS server and the Nodefile's published ports leave it alone until the operator hands it over.

// ownerAt returns the last known owner of a matching socket. The caller holds the mutex of owners.
func (ps *Ports) ownerAt(match func(sockets.Socket) bool) (owner, bool) {
	for _, o := range slices.Backward(ps.owners.list) {
		if match(o.socket()) {
			return o, true
		}
	}
	return owner{}, false
}

// refusal is ownerAt as an error.
func (ps *Ports) refusal(match func(sockets.Socket) bool) error {
	if o, ok := ps.ownerAt(match); ok {
		return fmt.Errorf("kept for %s until `nodectl handover %d`", o.Name, o.At.Port())
	}
	return nil
}

// CheckIngress returns an error if the ingress must not open one of some ports.
func (ps *Ports) CheckIngress(ports ...uint16) error {
	ps.owners.mu.Lock()
	defer ps.owners.mu.Unlock()
	match := func(s sockets.Socket) bool { return s.Proto == "tcp" && slices.Contains(ports, s.At.Port()) }
	if _, ok := ps.ownerAt(match); !ok {
		ps.remember(append(ps.workloads(), ps.programs(match)...))
	}
	return ps.refusal(match)
}

// Claim calls open, which binds an address, unless that is kept for another program. If the address is in use, it is
// kept for that program from now on.
func (ps *Ports) Claim(at netip.AddrPort, open func() error) error {
	ps.owners.mu.Lock()
	defer ps.owners.mu.Unlock()
	ps.owners.want(at)
	collides := func(s sockets.Socket) bool { return s.Proto != "sctp" && s.Collides(at) }
	if _, ok := ps.ownerAt(collides); ok {
		live := ps.programs(func(s sockets.Socket) bool { return s.At.Port() == at.Port() })
		ps.forgetMoved(live)
		ps.remember(slices.DeleteFunc(live, func(o owner) bool { return !collides(o.socket()) }))
	}
	if err := ps.refusal(collides); err != nil {
		return err
	}
	err := open()
	if errors.Is(err, syscall.EADDRINUSE) {
		ps.remember(ps.programs(collides))
		return cmp.Or(ps.refusal(collides), err)
	}
	return err
}

// withFormer remembers the processes of conflicts, and adds the ports whose owner does not run now.
func (ps *Ports) withFormer(found []Conflict, ports []hostPort) []Conflict {
	ps.owners.mu.Lock()
	defer ps.owners.mu.Unlock()
	if len(found) > 0 {
		ps.remember(ps.programs(func(s sockets.Socket) bool {
			return slices.ContainsFunc(found, func(c Conflict) bool { return c.socket.Inode == s.Inode })
		}))
	}
	for _, p := range ports {
		o, ok := ps.ownerAt(p.takes)
		if !ok {
			continue
		}
		ps.owners.want(netip.AddrPortFrom(p.HostAddr, o.At.Port()))
		if !slices.ContainsFunc(found, func(c Conflict) bool { return c.port == p }) {
			found = append(found, Conflict{port: p, socket: o.socket(), other: "it is kept for " + o.Name})
		}
	}
	return found
}

// Handover lets nodenet use ports, and returns who had them. It changes nothing if one has a blocker.
func (ps *Ports) Handover(ctx context.Context, q api.Handover) ([]api.PortOwner, error) {
	if len(q.Ports) == 0 || slices.Contains(q.Ports, 0) {
		return nil, api.Invalid("handover: name one or more ports from 1 to 65535")
	}
	live := ps.noteContainers(ctx)
	ps.owners.mu.Lock()
	defer ps.owners.mu.Unlock()
	live = slices.Concat(live, ps.workloads(), ps.programs(func(s sockets.Socket) bool {
		return ps.atIngressPort(s) || slices.ContainsFunc(ps.owners.list, ownerOf(s, "").samePlace)
	}))
	return ps.release(q.Ports, live)
}

// blocker returns the live owner that keeps nodenet from a port. There is none if an address that nodenet wants is
// only kept for owners that are gone. The caller holds the mutex of owners.
func (ps *Ports) blocker(port uint16, live []owner) (owner, bool) {
	i := slices.IndexFunc(live, func(o owner) bool { return o.At.Port() == port })
	if i < 0 {
		return owner{}, false
	}
	for _, at := range ps.owners.wanted {
		collides := func(o owner) bool { return o.socket().Collides(at) }
		if at.Port() != port || !slices.ContainsFunc(ps.owners.list, collides) {
			continue
		}
		if i = slices.IndexFunc(live, collides); i < 0 {
			return owner{}, false
		}
	}
	return live[i], true
}

// release forgets the owners of ports that are gone, unless a port has a blocker. The caller holds the mutex of owners.
func (ps *Ports) release(ports []uint16, live []owner) ([]api.PortOwner, error) {
	for _, port := range ports {
		if o, ok := ps.blocker(port, live); ok {
			return nil, api.Errorf(api.CodeExists, "%s still has %s/%s: stop it or move it to another port, then try again",
				o.Name, o.At, o.Protocol)
		}
	}
	gone := func(o owner) bool {
		return slices.Contains(ports, o.At.Port()) && !slices.ContainsFunc(live, o.samePlace)
	}
	was, out := ps.owners.list, []api.PortOwner{}
	for _, o := range was {
		if p := (api.PortOwner{Port: o.At.Port(), Protocol: o.Protocol, Owner: o.Name}); gone(o) && !slices.Contains(out, p) {
			out = append(out, p)
		}
	}
	ps.owners.list = slices.DeleteFunc(slices.Clone(was), gone)
	if err := ps.owners.save(); err != nil {
		ps.owners.list = was
		return nil, err
	}
	reconcile.Wake(ps.again)
	return out, nil
}
