package node

import (
	"context"
	"errors"
	"fmt"

	"nodenet/daemon/statedir"
	"nodenet/gossip"
	"nodenet/gossip/identity"
	"nodenet/gossip/jointoken"
	"nodenet/internal/base/systemd"
)

const unit = "nodenet.service"

// Join redeems a token at a member of the cluster and saves the answer, which the daemon reads when it
// starts. If systemd runs the daemon of this state directory, Join stops it, and starts it again even if the
// token is refused.
func Join(ctx context.Context, o Options, token string) (*Membership, error) {
	t, err := jointoken.Parse(token)
	if err != nil {
		return nil, err
	}
	cfg, err := loadConfig(o)
	if err != nil {
		return nil, err
	}
	dir := cfg.Node.StateDir
	runs := statedir.InUse(dir)
	if !runs || !statedir.UsedBy(dir, systemd.MainPID(ctx, unit)) {
		m, err := redeem(ctx, o, t.ClusterID, token)
		if err != nil {
			return nil, err
		}
		next := "start the daemon now: systemctl enable --now nodenet"
		if runs {
			next = "restart the daemon now: it still has the old secret"
		}
		m.Notices = append(m.Notices, next)
		return m, nil
	}
	var m *Membership
	if err = systemd.Do(ctx, "stop", unit); err == nil {
		m, err = redeem(ctx, o, t.ClusterID, token)
	}
	startErr := systemd.Do(context.WithoutCancel(ctx), "start", unit) // also after Ctrl-C
	if err == nil && startErr != nil {
		return nil, fmt.Errorf("the node has joined cluster %s, but its daemon is not ready: %w", m.Cluster, startErr)
	}
	return m, errors.Join(err, startErr)
}

func redeem(ctx context.Context, o Options, clusterID, token string) (*Membership, error) {
	cfg, err := prepare(o)
	if err != nil {
		return nil, err
	}
	dir := cfg.Node.StateDir
	// A token of the same cluster brings back a node that missed a rotation.
	if c, err := identity.LoadCluster(dir); err == nil && c.ID != clusterID {
		if err := giveWay(dir, c, o.log()); err != nil {
			return nil, err
		}
	}
	c, err := gossip.Join(ctx, token, dir, cfg.Cluster.Secret, o.log())
	if err != nil {
		return nil, err
	}
	return membership(cfg, c), statedir.ForgetLeaving(dir)
}
