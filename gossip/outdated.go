package gossip

import (
	"context"
	"crypto/tls"
	"errors"
	"io/fs"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"nodenet/gossip/identity"
	"nodenet/gossip/internal/wire"
	"nodenet/internal/state"
)

// A member from before release.Baseline is refused (see tooOld), so an upgrade beside one would split the cluster.

// refusedAsOutdated returns the nodes that were lately refused for their release.
func (g *Gossip) refusedAsOutdated() map[state.NodeID]bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	nodes := map[state.NodeID]bool{}
	for _, r := range g.refusals {
		if r.Code == codeOutdated && g.now().Sub(r.When) < showRefusal {
			nodes[r.Node] = true
		}
	}
	return nodes
}

const (
	outdatedProbeTime = 5 * time.Second
	outdatedProbes    = 64 // at a time
)

// FindOutdated connects to the saved peers of a state directory, and returns the names of those that run a release
// before the baseline. It needs no daemon, and writes nothing.
func FindOutdated(ctx context.Context, dir, secretFile string) ([]string, error) {
	cluster, err := identity.LoadCluster(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	addrs := slices.Concat(cluster.Peers, cluster.Seeds)
	if len(addrs) == 0 {
		return nil, nil
	}
	id, err := identity.ReadFrom(dir)
	if err != nil {
		return nil, err
	}
	secret, err := identity.ReadSecret(secretFile)
	if err != nil {
		return nil, err
	}
	secrets, err := identity.NewSecrets(identity.Keyring{Primary: secret}, id)
	if err != nil {
		return nil, err
	}
	mine := &hello{Proto: protoVersion, ClusterID: cluster.ID, RingID: cluster.RingID, Node: id.ID, Probe: true,
		Format: state.Format, Features: state.Features()}
	names := make([]string, len(addrs))
	var probes errgroup.Group
	probes.SetLimit(outdatedProbes)
	for i, addr := range addrs {
		probes.Go(func() error {
			if h := askHello(ctx, hostPort(addr, DefaultSyncPort), secrets, mine); h != nil && state.BeforeBaseline(h.Features) {
				names[i] = wire.Printable(h.Name)
			}
			return nil
		})
	}
	_ = probes.Wait() // none fails
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return name == "" }), ctx.Err()
}

// askHello returns the hello of another member at an address, or nil if none responds.
func askHello(ctx context.Context, addr string, secrets *identity.Secrets, mine *hello) *hello {
	ctx, cancel := context.WithTimeout(ctx, outdatedProbeTime)
	defer cancel()
	dialer := tls.Dialer{Config: tlsConfig(secrets.Cert, alpnSync)}
	dialer.Config.ServerName = secrets.Greeting(mine.Node)
	conn, err := dialer.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil
	}
	context.AfterFunc(ctx, func() { conn.Close() })
	peer, err := secrets.Verify(conn.(*tls.Conn).ConnectionState())
	if err != nil || peer == mine.Node || writeFrame(conn, mine) != nil {
		return nil
	}
	f, _, _ := readFrame(conn, maxEarly)
	h, _ := f.(*hello)
	return h
}
