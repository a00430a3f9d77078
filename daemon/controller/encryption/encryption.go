// Package encryption switches the encryption of a running cluster on and off, and shows its state.
//
// A command only writes what is wanted into the cluster's record. One node (placement.Chosen) then moves the
// record's phase, a step at a time, when all nodes have applied the present one. So a switch outlives its command
// and any single node. Where a path between members is public, that node asks for encryption itself.
package encryption

import (
	"cmp"
	"context"
	"net/netip"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"nodenet/api"
	"nodenet/internal/controller"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec/word"
)

// Ways are this node's encrypted ways to the others.
type Ways interface {
	// Way returns nil for a node that is no peer of the WireGuard device.
	Way(state.NodeID) *api.EncryptedWay
	// Try returns once the living peers have a way, or with those that have none when ctx ends.
	Try(ctx context.Context) (failed []state.NodeID)
}

// Options of a Switch.
type Options struct {
	controller.Env
	Ways     Ways // nil: there is nothing to try
	Registry prometheus.Registerer
	Heard    func() bool // whether a peer has sent its records since the start
	// Overlap names what has addresses of a range, such as a network; empty: nothing.
	Overlap func(*state.Snapshot, netip.Prefix) string
	// Firewall returns how another firewall of this host would drop encrypted packets, and the fix; nil or empty: none does.
	Firewall func() (problem, fix string)
}

// Switch is this node's part in switching encryption. It is safe for concurrent use.
type Switch struct {
	Options
	trials chan struct{} // a trial was asked for

	mu        sync.Mutex
	commanded bool // a command has written the record on this node, since the start
	step      step
	trial     trial
	due       due
}

// New returns a Switch.
func New(o Options) *Switch {
	s := &Switch{Options: o, trials: make(chan struct{}, 1)}
	s.register()
	return s
}

// maxNamed bounds the nodes in a message.
const maxNamed = 10

// Initial returns the record of a cluster that is encrypted from its start, unless the cluster has one.
func Initial(sn *state.Snapshot) []state.Op {
	if _, exists := sn.Get(state.EncryptionID); exists {
		return nil
	}
	return put(state.Encryption{Wanted: true, Phase: state.PhaseOn, Range: state.DefaultTunnelRange})
}

func put(e state.Encryption) []state.Op {
	return []state.Op{state.Put(state.Cluster, state.KindEncryption, e.Key(), e)}
}

// version returns that of the cluster's record.
func version(sn *state.Snapshot) state.Version {
	r, _ := sn.Get(state.EncryptionID)
	return r.Version
}

// arrived reports whether the phase is the wanted one.
func arrived(e state.Encryption) bool {
	return e.Wanted && e.Phase == state.PhaseOn || !e.Wanted && e.Phase == state.PhaseOff
}

func goal(e state.Encryption) string {
	if e.Wanted {
		return api.EncryptionOn
	}
	return api.EncryptionOff
}

func (s *Switch) way(id state.NodeID) *api.EncryptedWay {
	if s.Ways == nil {
		return nil
	}
	return s.Ways.Way(id)
}

// Show returns the state of encryption as this node sees it.
func (s *Switch) Show(ctx context.Context) (*api.Encryption, error) {
	sn := s.Store.Snapshot()
	out := s.summary(sn)
	out.Peers = s.peers(sn.View())
	if !out.Done {
		out.Waiting = s.askChosen(ctx, sn.View())
	}
	return &out, nil
}

// summary is Show without what concerns other nodes.
func (s *Switch) summary(sn *state.Snapshot) api.Encryption {
	v := sn.View()
	e := v.Encryption
	out := api.Encryption{
		Wanted: goal(e), Phase: e.Phase.String(), Range: cmp.Or(e.Range, state.DefaultTunnelRange), Port: s.port(v),
		Failure: e.Failure, Unencrypted: unencrypted(sn), Done: arrived(e), Required: v.RequiresEncryption(),
	}
	if !e.Wanted {
		for _, d := range v.Devices {
			out.CutOff = append(out.CutOff, d.Name)
		}
	}
	out.Warning, _ = exposed(v)
	return out
}

func (s *Switch) peers(v *state.View) (list []api.EncryptedPeer) {
	for i := range v.Nodes {
		if n := &v.Nodes[i]; !n.Self && v.Encryption.Phase != state.PhaseOff {
			list = append(list, api.EncryptedPeer{Name: n.Name, State: n.State.String(),
				NAT: n.WireGuard != nil && n.WireGuard.NAT, Way: s.way(n.ID)})
		}
	}
	return list
}

// port returns the number that this node needs for TCP and UDP.
func (s *Switch) port(v *state.View) uint16 {
	if self := v.NodeByID(s.Self); self != nil {
		return self.SyncAt()
	}
	return s.Config.Cluster.SyncPort
}

var switchStuck = health.Failure("encryption-stuck")

// Status returns the line of `status` while the cluster switches. It is red if a step takes too long.
func (s *Switch) Status(v *state.View) (r health.Report) {
	e := v.Encryption
	if arrived(e) {
		return r
	}
	r.Summary = "encryption is being switched " + goal(e) + ", phase " + e.Phase.String()
	if took, waiting := s.progress(version(s.Store.Snapshot())); took >= stuckAfter {
		r.Add(switchStuck, "", "stuck for "+word.Short(took.Round(time.Second))+", waiting for "+word.List(waiting, maxNamed),
			"see `nodectl status` on these nodes, or go on without them: `nodectl encryption "+goal(e)+" --force`")
	}
	return r
}
