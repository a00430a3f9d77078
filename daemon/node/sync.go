package node

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"nodenet/api"
	"nodenet/daemon/controller/leases"
	"nodenet/daemon/controller/rules"
	"nodenet/internal/access"
	"nodenet/internal/base/hostaddr"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/overlay"
	"nodenet/overlay/link"
	"nodenet/spec"
)

const (
	// localTick is how often the host's own addresses are looked at again.
	localTick = 10 * time.Second
	// checkTick is how often the view that is kept up to date is compared with
	// one derived from scratch.
	checkTick = 10 * time.Minute
)

// syncer hands each new snapshot to the components. It never waits for them:
// each applies the newest state that it was given.
type syncer struct {
	*Node
	hostAddrs []netip.Addr      // of all interfaces, every localTick
	advertise netip.Addr        // as in the node's record
	public    []netip.Addr      // likewise
	overlaps  []overlay.Overlap // of the host's routes with our ranges
	plan      overlay.Plan      // the newest
	named     []string          // see lookAtNamedLinks
	planner   overlay.Planner
	trusted   *access.Tracker
	router    [len(nft.Versions)]overlay.Router
	// behind is closed by the first sync with a peer, and nil once the components have that state.
	behind  <-chan struct{}
	joining bool // the node had no state at its start
}

func (s *syncer) run(ctx context.Context) error {
	feed := s.Store.Subscribe()
	defer feed.Close()
	tick, check := reconcile.Beat(localTick), reconcile.Beat(checkTick)
	// Without an own record, this is a first start or the state was lost. The kernel may
	// still have links of workloads whose records only the peers have, so it is not changed
	// before the first sync.
	s.joining = !s.saved()
	if s.joining && !s.Begin(ctx) {
		return nil
	}
	s.hostAddrs = hostaddr.IPs()
	s.overlaps = firstOverlaps(s.Config, s.Log)
	select {
	case <-s.gossip.Current():
	default:
		s.behind = s.gossip.Current()
	}
	s.observeClients()
	s.apply(s.Store.Snapshot())
	for {
		select {
		case <-s.behind:
			s.behind = nil
			s.apply(s.Store.Snapshot())
		case <-feed.C():
			_, _, sn := feed.Take()
			s.apply(sn)
		case <-tick:
			tick = reconcile.Check(localTick)
			s.applyLocal()
		case <-s.taken:
			s.overlaps = s.overlay.Overlaps()
			s.applyLocal()
			s.dhcp.Relinked()
		case <-s.narrowed:
			s.apply(s.Store.Snapshot())
		case <-check:
			check = reconcile.Beat(checkTick)
			_ = s.checkView() // it is logged
		case <-ctx.Done():
			return nil
		}
	}
}

// checkView compares the view with a full rebuild.
func (n *Node) checkView() error {
	err := n.Store.CheckView()
	if err != nil {
		n.Log.Error("derived state was wrong and is derived again", "err", err)
	}
	return err
}

// selfCheck runs the comparisons that otherwise wait for checkTick.
func (n *Node) selfCheck(ctx context.Context, _ api.Empty) error {
	return errors.Join(n.checkView(), n.lb.SelfCheck(ctx))
}

// applyLocal looks at the host again and applies what follows from it.
func (s *syncer) applyLocal() {
	before := s.host.status().Line()
	_ = s.host.look()
	if now := s.host.status().Line(); !now.OK && now != before {
		s.Log.Warn(now.Error, "fix", now.Fix)
	}
	s.observeClients()
	s.kubernetes.LookForKubelet()
	at := s.host.now().Advertise
	s.gossip.Move(at)
	public := s.host.public.addrs()
	if now := hostaddr.IPs(); !slices.Equal(now, s.hostAddrs) || at != s.advertise || !slices.Equal(public, s.public) ||
		s.lans.RouterChanged() || s.lans.RecordsOtherThan(now) {
		s.hostAddrs, s.advertise, s.public = now, at, public
		s.lans.Wake()
	}
	s.apply(s.Store.Snapshot())
}

// kernelHasWireGuard is asked only with encryption, because the question loads the module.
var kernelHasWireGuard = sync.OnceValue(link.KernelHasWireGuard)

// input is what components derive their desired state from.
type input struct {
	snapshot *state.Snapshot
	view     *state.View
	host     overlay.Local
	plan     overlay.Plan
}

// lookAtNamedLinks observes the host again when the networks name other links of it. An operator may have created such
// a link, or added it to Open vSwitch, since the last localTick.
func (s *syncer) lookAtNamedLinks(v *state.View) {
	var named []string
	for i := range v.Networks {
		n := &v.Networks[i]
		named = append(named, n.Uplinks...)
		if n.Bridge != "" && !strings.HasPrefix(n.Bridge, spec.BridgePrefix) {
			named = append(named, n.Bridge)
		}
	}
	if slices.Equal(named, s.named) {
		return
	}
	s.named = named
	_ = s.host.look()       // the status shows an error
	reconcile.Wake(s.taken) // the node's address may have changed too
}

func (s *syncer) apply(sn *state.Snapshot) {
	s.lookAtNamedLinks(sn.View())
	v, l := sn.View(), s.host.now()
	if s.behind != nil && s.joining && !v.Trust.Chosen { // routes may arrive before the cluster's mode
		v = new(*v)
		v.Trust.Mixed = false
		v.Trust.Closed = true
	}
	l.PathMTU, l.Guests = s.paths.MTUs(), s.overlay.Guests()
	s.parts.of("ranges").Do(func() { l.VIPBlocks = s.ranges.VIPBlocks(sn.View()) })
	l.DirectReplies = rules.DirectReplies(sn, v, l.OnLink, s.hostAddrs)
	l.KernelWireGuard = v.Encryption.Phase != state.PhaseOff && !s.Config.Node.UserspaceWireGuard && kernelHasWireGuard()
	// The overlay comes first, because the others need its plan. Its encrypted tunnels wait for the balancer's gate.
	s.parts.of("overlay").Do(func() { s.plan = s.planner.Plan(v, l); s.overlay.Set(s.plan) })
	s.parts.set(&input{snapshot: sn, view: v, host: l, plan: s.plan})
}

// setLB gives the balancer the view and the facts of this host.
func (n *Node) setLB(in *input) {
	n.lb.Set(in.view, n.rules.Local(in.view, rules.Host{
		Local: in.host, Plan: &in.plan, Addrs: n.sync.hostAddrs, Overlaps: n.sync.overlaps,
		Guests: n.overlay.Guests(), Reserved: leases.Reserved(in.snapshot), Way: n.mesh.Way,
		Clients: n.sync.trusted.For(in.view), Router: n.sync.router, Stale: n.sync.behind != nil,
		Unrecorded: n.attachments.MayLackRecords(), BesideKubernetes: in.snapshot.BesideKubernetes(),
		KeptPorts:      n.ports.KeptFromKubernetes(in.snapshot),
		SharedResolver: n.kubernetes.SharesResolver(in.snapshot), DNSStandby: n.dnsStandby.Covers(),
	}))
}

// setDHCP6 gives the DHCPv6 server its machines.
func (n *Node) setDHCP6(in *input) {
	var resolver netip.Addr
	if in.plan.Serves6(in.host.Resolver6) {
		resolver = in.host.Resolver6
	}
	n.dhcp6.Set(in.view.Rev, leases.Scopes6(in.view, n.clusterZone, resolver, n.overlay.MTU))
}

// ready reports whether the node serves: its own records are written and the
// kernel holds what they ask for.
func (n *Node) ready() bool {
	return n.IsDeclared() && n.overlay.Status().Line().OK && n.lb.Status().Line().OK
}
