package publish

import (
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"nodenet/api"
	"nodenet/daemon/controller/publish/sockets"
	"nodenet/internal/controller"
)

// The daemon cannot run without its ports for the other nodes. If it only tried again, it would get such a port whenever
// its owner restarts, or at the next boot. So these have owners too, and can be handed over while the daemon is stopped.

// CheckPeerPorts returns an error if another program has, or had, the port for membership or for the cluster state.
// The daemon binds them at an address; invalid: at all.
func (ps *Ports) CheckPeerPorts(bind netip.Addr) error {
	ps.owners.mu.Lock()
	defer ps.owners.mu.Unlock()
	c := &ps.Config.Cluster
	for _, p := range []struct {
		port      uint16
		protocols []string
		directive string
	}{{c.GossipPort, []string{"tcp", "udp"}, "gossip_port"}, {c.SyncPort, []string{"tcp"}, "sync_port"}} {
		collides := func(s sockets.Socket) bool {
			return slices.Contains(p.protocols, s.Proto) && s.Collides(netip.AddrPortFrom(bind, p.port))
		}
		ps.remember(ps.otherPrograms(collides))
		if o, ok := ps.ownerAt(collides); ok {
			return fmt.Errorf("port %d belongs to %s: write another `%s` into the cluster block of the Nodefile, or if that "+
				"program is gone for good, run `nodectl handover %[1]d`", p.port, o.Name, p.directive)
		}
	}
	return nil
}

// otherPrograms is programs without another daemon of nodenet, which is a mistake and no owner.
func (ps *Ports) otherPrograms(match func(sockets.Socket) bool) []owner {
	return slices.DeleteFunc(ps.programs(match), func(o owner) bool { return o.Name == "nodectl" })
}

// HandoverStopped is Handover for a daemon that does not run. file is its Options.OwnersFile.
func HandoverStopped(file string, q api.Handover) ([]api.PortOwner, error) {
	env := controller.Env{Log: slog.New(slog.DiscardHandler), Now: time.Now}
	ps := New(Options{Env: env, Sockets: sockets.Kernel{}, OwnersFile: file})
	ps.owners.mu.Lock()
	defer ps.owners.mu.Unlock()
	return ps.release(q.Ports, ps.otherPrograms(func(s sockets.Socket) bool {
		return slices.ContainsFunc(ps.owners.list, ownerOf(s, "").samePlace)
	}))
}
