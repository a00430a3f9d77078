package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"nodenet/config"
	"nodenet/daemon/statedir"
	"nodenet/gossip"
	"nodenet/gossip/identity"
	"nodenet/gossip/jointoken"
	"nodenet/internal/base/systemd"
	"nodenet/internal/state"
)

const unit = "nodenet.service"

// Join redeems a token at a member of the cluster and saves the answer, which the daemon reads when it
// starts. If systemd runs the daemon of this state directory, Join stops it, and starts it again even if the
// token is refused. It refuses a cluster whose ports or ranges would break the host, and verifies that restart.
func Join(ctx context.Context, o Options, token string) (*Membership, error) {
	t, err := jointoken.Parse(token)
	if err != nil {
		return nil, err
	}
	cfg, err := loadConfig(o)
	if err != nil {
		return nil, err
	}
	// A token of the same cluster brings back a node that missed a rotation.
	old, err := identity.LoadCluster(cfg.Node.StateDir)
	isNew := err != nil || old.ID != t.ClusterID
	var notices []string
	if isNew {
		t.Ranges = cfg.Cluster.AutoRanges.Of(t.Ranges)
		token = t.String()
		o.choices = &config.Choices{Ports: t.Ports, Ranges: t.Ranges}
		if cfg, notices, err = CheckHost(ctx, o, o.choices); err != nil {
			return nil, fmt.Errorf("this host cannot join, and was not changed:\n%w", err)
		}
	}
	if o.DryRun {
		return &Membership{ClusterID: t.ClusterID, SecretFile: cfg.Cluster.Secret, Notices: notices, DryRun: true}, nil
	}
	var key *identity.Identity
	if o.KeyFile != "" {
		if key, err = identity.Read(o.KeyFile); err != nil {
			return nil, err
		}
	}
	dir := cfg.Node.StateDir
	runs := statedir.InUse(dir)
	if !runs || !statedir.UsedBy(dir, systemd.MainPID(ctx, unit)) {
		m, err := redeem(ctx, o, key, t.ClusterID, token)
		if err != nil {
			return nil, err
		}
		next := "start the daemon now: systemctl enable --now nodenet"
		if runs {
			next = "restart the daemon now: it still has the old secret"
		}
		if m.publicPath {
			notices = append(notices, fmt.Sprintf("the path to the cluster is public, so encryption is turned on unless "+
				"`nodectl encryption off` was run: it needs port %d/udp and %[1]d/tcp", cfg.Cluster.SyncPort))
		}
		m.Notices = slices.Concat(m.Notices, notices, []string{next})
		return m, nil
	}
	start := func(ctx context.Context) error { return systemd.Do(ctx, "start", unit) }
	guarded := start
	if isNew {
		guarded = guardedStart(ctx, o, cfg, start)
	}
	var m *Membership
	if err = systemd.Do(ctx, "stop", unit); err == nil {
		m, err = redeem(ctx, o, key, t.ClusterID, token)
	}
	ctx = context.WithoutCancel(ctx) // the daemon starts after Ctrl-C too
	if err != nil {
		return nil, errors.Join(err, start(ctx))
	}
	if err := guarded(ctx); err != nil {
		return nil, fmt.Errorf("the node has joined cluster %s, but its daemon is not ready: %w", m.Cluster, err)
	}
	m.Notices = append(m.Notices, notices...)
	m.Running = true
	return m, nil
}

func redeem(ctx context.Context, o Options, key *identity.Identity, clusterID, token string) (*Membership, error) {
	cfg, err := prepare(o)
	if err != nil {
		return nil, err
	}
	dir := cfg.Node.StateDir
	if c, err := identity.LoadCluster(dir); err == nil && c.ID != clusterID {
		if err := giveWay(dir, c, o.log()); err != nil {
			return nil, err
		}
	}
	if key != nil {
		if err := installKey(dir, key); err != nil {
			return nil, err
		}
	}
	if o.Joining != nil {
		o.Joining()
	}
	listen := netip.AddrPortFrom(cfg.Node.Advertise, cfg.Cluster.SyncPort)
	c, err := gossip.Join(ctx, token, dir, cfg.Cluster.Secret, listen, o.log())
	if err != nil {
		return nil, err
	}
	m := membership(cfg, c)
	m.publicPath = joinedInPublic(c)
	if key != nil {
		m.NodeID = string(key.ID)
	}
	if len(cfg.Node.Endpoints)+len(cfg.Node.EndpointNames) == 0 {
		m.Endpoint = c.Endpoint
	}
	return m, errors.Join(statedir.ForgetLeaving(dir), statedir.Release(dir))
}

// joinedInPublic reports whether this host or the token's issuer, the first seed, has a public address.
func joinedInPublic(c *identity.Cluster) bool {
	var issuer netip.AddrPort
	if len(c.Seeds) > 0 {
		issuer, _ = netip.ParseAddrPort(c.Seeds[0]) // it may be a name
	}
	return state.IsPublic(c.Addr) || state.IsPublic(issuer.Addr())
}

// installKey gives a host the identity of a lost node. A member keeps its own: its records would lose their owner.
func installKey(dir string, key *identity.Identity) error {
	if c, err := identity.LoadCluster(dir); err == nil {
		if own, err := identity.Load(dir); err != nil || own.ID != key.ID {
			return cmp.Or(err, fmt.Errorf("this host is already another node of cluster %s: to give it the saved key, run "+
				"`nodectl leave --yes` first", c.Name))
		}
	}
	return key.Install(dir)
}
