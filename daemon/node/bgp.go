package node

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"reflect"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/base/systemd"
	"nodenet/internal/controller"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/lb/bgp"
	"nodenet/lb/bgp/table"
)

// speaker is the node's BGP speaker. Without a bgp block it is the zero value, for which its own methods do nothing.
type speaker struct {
	*bgp.Speaker
	id      netip.Addr
	changed chan struct{} // its record may have
}

func (s speaker) record() *state.Speaker {
	if s.Speaker == nil {
		return nil
	}
	return s.Record()
}

func (s speaker) sessions() []api.BGPSession {
	if s.Speaker == nil {
		return nil
	}
	return s.Sessions()
}

func (s speaker) withdrawAtEnd() {
	if s.Speaker != nil {
		s.WithdrawAtEnd()
	}
}

// speakerFile has the boot in which a speaker last ran, and its router ID. Cleanup removes it with the data path.
func speakerFile(socket string) string { return strings.TrimSuffix(socket, ".sock") + ".bgp" }

// lastSpeaker returns zero values if there was none.
func lastSpeaker(socket string) (boot string, id netip.Addr) {
	text, _ := os.ReadFile(speakerFile(socket))
	boot, rest, _ := strings.Cut(string(text), " ")
	id, _ = netip.ParseAddr(rest)
	return boot, id
}

// openSpeaker takes the Ready of announce.Options.
func (n *Node) openSpeaker(reg *prometheus.Registry, ready func(rev uint64, role state.Role) bool) {
	if n.Config.BGP == nil {
		return
	}
	n.bgp = speaker{id: n.routerID(), changed: make(chan struct{}, 1)}
	o := bgp.Options{Config: n.Config.BGP, RouterID: n.bgp.id, Guard: tableGuard(n.Config.Node.Socket),
		Logger: n.Log.With("part", "bgp"), Part: n.parts.of("bgp"),
		Ready: ready, Changed: func() { reconcile.Wake(n.bgp.changed) },
		Declared: func(v *state.View) bool {
			self := v.NodeByID(n.Self)
			return self != nil && self.BootID == n.bootID
		}}
	boot, _ := lastSpeaker(n.Config.Node.Socket)
	if self, ok := state.Lookup[state.Node](n.Store.Snapshot(), state.SelfID(n.Self)); ok && boot == n.boot {
		o.Restarted = self.Speaker
	}
	n.bgp.Speaker = bgp.New(o)
	reg.MustRegister(n.bgp.Speaker)
}

func (n *Node) routerID() netip.Addr {
	for _, a := range []netip.Addr{n.Config.BGP.RouterID, n.host.now().Advertise} {
		if a.Is4() {
			return a
		}
	}
	sum := sha256.Sum256([]byte(n.Self))
	return netip.AddrFrom4([4]byte{10, sum[0], sum[1], sum[2]}) // some routers insist on a unicast address
}

func (n *Node) speakerPart() part {
	s := n.bgp.Speaker
	if s == nil {
		return part{name: "bgp"}
	}
	return part{name: "bgp", run: s.Run, once: true, wait: s.Wait, applied: s.Applied,
		set:    func(in *input) { s.Set(in.view) },
		status: func(v *state.View) (health.Report, bool) { return s.Status(v), true }}
}

// keepSpeaker keeps the state of the sessions in the node's record.
func (n *Node) keepSpeaker(ctx context.Context) error {
	if n.bgp.Speaker == nil || !n.Begin(ctx) {
		return nil
	}
	if boot, id := lastSpeaker(n.Config.Node.Socket); boot != n.boot || id != n.bgp.id {
		if err := os.WriteFile(speakerFile(n.Config.Node.Socket), []byte(n.boot+" "+n.bgp.id.String()), 0o600); err != nil {
			n.Log.Warn("bgp: the next restart will not be graceful", "err", err)
		}
	}
	update := func(sn *state.Snapshot) []state.Op {
		self, ok := state.Lookup[state.Node](sn, state.SelfID(n.Self))
		want := n.bgp.Record()
		if !ok || self.Left || reflect.DeepEqual(self.Speaker, want) {
			return nil
		}
		now := *self
		now.Speaker = want
		return []state.Op{state.Put(state.Owner, state.KindNode, "self", now)}
	}
	return n.Keep(ctx, controller.Task{Name: "BGP sessions in the node's record", Wake: n.bgp.changed,
		Only: func(r *state.Record) bool { return r.ID == state.SelfID(n.Self) },
		Do:   func(ctx context.Context) error { return n.Ensure(ctx, update) }})
}

// tableGuard gets a unit of its own under systemd, because the daemon's unit ends all its processes.
func tableGuard(socket string) table.Guard {
	pipe := strings.TrimSuffix(socket, ".sock") + ".table"
	return table.Guard{Pipe: pipe, Start: func(ctx context.Context) error {
		if systemd.MainPID(ctx, unit) != os.Getpid() {
			return startDetached("table-guard", pipe)
		}
		exe, err := os.Executable()
		if err != nil {
			return fmt.Errorf("find this program's file: %w", err)
		}
		return systemd.Transient(ctx, "nodenet-table-guard", []string{"Restart=on-abnormal", "OOMScoreAdjust=-500",
			"CapabilityBoundingSet=CAP_NET_ADMIN", "NoNewPrivileges=yes", "RestrictAddressFamilies=AF_NETLINK",
			"SystemCallFilter=@system-service", "ProtectSystem=strict"}, exe, "table-guard", pipe)
	}}
}

// GuardTable is what that process does.
func GuardTable(ctx context.Context, pipe string) error { return table.Guard{Pipe: pipe}.Run(ctx) }

// cleanupSpeaker withdraws the routes of a stopped daemon. cfg is nil if the Nodefile is invalid.
func cleanupSpeaker(ctx context.Context, cfg *config.Config, socket string) ([]string, error) {
	done, err := tableGuard(socket).Cleanup()
	if _, id := lastSpeaker(socket); id.IsValid() && cfg != nil && cfg.BGP != nil {
		for _, peer := range bgp.Withdraw(ctx, *cfg.BGP, id) {
			done = append(done, "withdraw all routes from BGP peer "+peer.String())
		}
	}
	if errFile := os.Remove(speakerFile(socket)); !errors.Is(errFile, fs.ErrNotExist) {
		err = errors.Join(err, errFile)
	}
	return done, err
}
