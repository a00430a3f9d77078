package publish

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"nodenet/api"
	"nodenet/daemon/controller/publish/sockets"
	"nodenet/internal/base/fdstore"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
)

// This file finds the containers and host programs that have a port now. handover.go keeps it for them.

// listTime bounds Docker's answer. At boot its socket accepts requests long before dockerd runs.
const listTime = 2 * time.Second

// holder is the process behind a socket. It is cached, because a search reads the descriptors of all processes.
type holder struct {
	since   time.Time
	own     bool
	process string // empty: not known yet
}

// ingressPorts returns the TCP ports that the ingress opens once there is a route.
func (ps *Ports) ingressPorts() []uint16 {
	in := ps.Config.Node.Ingress
	return slices.DeleteFunc([]uint16{in.HTTP, in.HTTPS}, func(port uint16) bool { return port == 0 })
}

func (ps *Ports) atIngressPort(s sockets.Socket) bool {
	return s.Proto == "tcp" && slices.Contains(ps.ingressPorts(), s.At.Port())
}

// RunOwners watches the ports of the ingress even without a route: their owner may be restarting when the first arrives.
func (ps *Ports) RunOwners(ctx context.Context) error {
	return ps.Keep(ctx, controller.Task{Name: "owners of ports", Every: reconcile.Poll,
		Only: func(r *state.Record) bool { return r.ID.Kind == state.KindPublish && r.ID.Owner == ps.Self },
		Do: func(context.Context) error {
			ps.owners.mu.Lock()
			defer ps.owners.mu.Unlock()
			if len(ps.ingressPorts()) > 0 {
				ps.remember(append(ps.workloads(), ps.programs(ps.atIngressPort)...))
			}
			return ps.owners.save()
		}})
}

// RunContainers is RunOwners for the containers on Docker's own bridges, whose sockets only name Docker.
func (ps *Ports) RunContainers(ctx context.Context) error {
	return ps.Keep(ctx, controller.Task{Name: "ports of containers", Every: reconcile.Resync, Wake: ps.started,
		Only: func(*state.Record) bool { return false },
		Do:   func(ctx context.Context) error { ps.noteContainers(ctx); return nil }})
}

// ContainerStarted wakes RunContainers. It never blocks.
func (ps *Ports) ContainerStarted() { reconcile.Wake(ps.started) }

// noteContainers remembers and returns the running containers that have a port of the ingress.
func (ps *Ports) noteContainers(ctx context.Context) (live []owner) {
	if ps.Containers == nil || len(ps.ingressPorts()) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, listTime)
	defer cancel()
	names, err := ps.Containers(ctx, ps.ingressPorts())
	if err != nil && !api.IsDown(err) {
		ps.Log.Debug("ports of Docker's containers are not known", "err", err)
	}
	for at, name := range names {
		live = append(live, owner{Protocol: "tcp", At: at, V6Only: at.Addr().Is6(), Name: "container " + name})
	}
	ps.owners.mu.Lock()
	defer ps.owners.mu.Unlock()
	ps.remember(live)
	return live
}

// workloads returns those that were attached with a port of the ingress. Ports from a command or the Nodefile
// are not among them: their removal is the operator's decision already.
func (ps *Ports) workloads() (live []owner) {
	sn := ps.Store.Snapshot()
	for _, port := range ps.ingressPorts() {
		for _, p := range state.FindOwn[spec.Publish](sn, state.PublishedAt(port, port)...) {
			e := sn.View().Workload(p.Workload)
			if e != nil && p.Source == e.Kind && p.Protocol == "tcp" && p.HostPort <= port && port <= p.LastPort() {
				at := netip.AddrPortFrom(cmp.Or(p.HostAddr, netip.IPv4Unspecified()), port)
				live = append(live, owner{Protocol: "tcp", At: at, Name: "workload " + e.Title()})
			}
		}
	}
	return live
}

// programs returns the owners of matching sockets, other than nodenet. The caller holds the mutex of owners.
func (ps *Ports) programs(match func(sockets.Socket) bool) (live []owner) {
	if ps.Sockets == nil {
		return nil
	}
	bound, err := ps.held.others(ps.Sockets)
	if err != nil {
		ps.Log.Debug("processes with the same port are not looked for", "err", err)
		return nil
	}
	var inodes []uint32
	for _, s := range bound {
		if match(s) {
			inodes = append(inodes, s.Inode)
		}
	}
	search := sync.OnceValue(func() map[uint32]string { return ps.Sockets.Owners(inodes...) })
	known := ps.owners.holders
	ps.owners.holders = map[sockets.Socket]holder{}
	for _, s := range bound {
		s.Waiting = 0
		h := known[s]
		if match(s) && !h.own && h.process == "" {
			h = ps.identify(s, cmp.Or(h.since, ps.Now()), search)
		}
		if h != (holder{}) {
			ps.owners.holders[s] = h
		}
		if match(s) && h.process != "" {
			live = append(live, ownerOf(s, h.process))
		}
	}
	return live
}

// identify finds the holder of a socket that was first seen at a time.
func (ps *Ports) identify(s sockets.Socket, since time.Time, search ownerSearch) holder {
	if ps.isOwn(s) {
		return holder{own: true}
	}
	switch process := search()[s.Inode]; {
	case ps.isOwn(s): // it was moving to another descriptor
		return holder{own: true}
	case (process == "" || strings.HasSuffix(process, " (pid 1)")) && ps.Now().Sub(since) < fdstore.Grace:
		return holder{since: since} // perhaps ours and just closed: systemd closes its copy later
	default:
		return holder{process: cmp.Or(process, "a process of this host")}
	}
}

// isOwn reports whether a socket is nodenet's. The ingress's process keeps its sockets while the daemon is stopped.
func (ps *Ports) isOwn(s sockets.Socket) bool {
	return ps.Sockets.Own()[s.Inode] || ps.IngressHas != nil && ps.IngressHas(s.Inode)
}
