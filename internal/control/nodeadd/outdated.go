package nodeadd

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"nodenet/internal/base/release"
	"nodenet/spec/word"
)

// A release before release.Baseline cannot be in a cluster with this version. So all its daemons stop before the first
// new one starts. Their kernels keep forwarding meanwhile.

func (t *target) isOutdated() bool { return release.IsOutdated(t.row.Before) }

// checkOutdatedPeers refuses a host with a live outdated peer that the command would not stop.
func (u *upgrade) checkOutdatedPeers(t *target) error {
	if t.installed.daemon == "0" { // the package asks the peers itself
		return nil
	}
	peers, _ := nodectl[[]release.Peer](t.host, "peers") // likewise
	outdated, _ := release.LiveOutdated(peers)
	var unlisted []string
	for _, p := range outdated {
		// A host without a status may be any of them.
		mayBe := func(o *target) bool {
			return o.latest != nil && o.latest.NodeID == p.ID || o.latest == nil && o.isOutdated() && o.installed.daemon != "0"
		}
		if !slices.ContainsFunc(u.targets, mayBe) {
			unlisted = append(unlisted, p.Name)
		}
	}
	if len(unlisted) == 0 {
		return nil
	}
	return fmt.Errorf("the upgrade would split the cluster, because a release before %s runs on %s: name all such nodes "+
		"in the command, or run `systemctl stop nodenet` there", release.Baseline, word.List(unlisted, 10))
}

// confirmOutdated returns the outdated hosts, once their packages are known to install and the user has agreed.
func (u *upgrade) confirmOutdated() (outdated []*target, _ error) {
	var names []string
	for _, t := range u.targets {
		if !t.isOutdated() {
			continue
		}
		trial := *t
		if err := u.preview(&trial); err != nil {
			return nil, fmt.Errorf("%s: %w", t.name, err)
		}
		if trial.row.Outcome != Current {
			outdated = append(outdated, t)
			names = append(names, t.name)
		}
	}
	if len(outdated) > 0 && !u.MayStop(names) {
		return nil, fmt.Errorf("a release before %s must stop for the upgrade, and that was not confirmed: "+
			"add --yes to stop the daemons of %s", release.Baseline, word.List(names, 10))
	}
	return outdated, nil
}

// upgradeTogether stops the hosts' daemons, and installs on all at once, to keep the pause short. It reports whether all
// are healthy afterwards.
func (u *upgrade) upgradeTogether(ctx context.Context, targets []*target) bool {
	if !eachAtOnce(ctx, targets, (*target).saveBaseline) {
		return false
	}
	if !eachAtOnce(ctx, targets, (*target).stopDaemon) || !eachAtOnce(ctx, targets, u.install) {
		u.afterFailure(ctx, targets)
		return false
	}
	return eachAtOnce(ctx, targets, func(t *target) error { return u.awaitHealthy(ctx, t) })
}

func eachAtOnce(ctx context.Context, targets []*target, step func(*target) error) bool {
	var wg sync.WaitGroup
	for _, t := range targets {
		wg.Go(func() { t.attempt(ctx, step) })
	}
	wg.Wait()
	return !slices.ContainsFunc(targets, (*target).hasFailed)
}

func (t *target) stopDaemon() error {
	t.report("stopping the daemon")
	if _, err := t.run("systemctl stop nodenet"); err != nil {
		return fmt.Errorf("stop the daemon: %w", err)
	}
	return nil
}

// afterFailure starts the old daemons again, unless a node may have the new version: they would then form a second cluster.
func (u *upgrade) afterFailure(ctx context.Context, targets []*target) {
	mayBeNew := func(t *target) bool { return t.row.Version == "" || release.IsAfterBaseline(t.row.Version) }
	resumes := !slices.ContainsFunc(u.targets, mayBeNew)
	for _, t := range targets {
		switch {
		case t.restarted:
			t.row.Outcome = Upgraded
		case t.installed.daemon == "0":
		case resumes:
			t.attempt(ctx, (*target).startOldDaemon)
		case !mayBeNew(t):
			t.row.Then = append(t.row.Then, "its daemon stays stopped until it is upgraded")
		}
	}
}

func (t *target) startOldDaemon() error {
	t.report("starting the old daemon again")
	if _, err := t.run("systemctl start nodenet"); err != nil {
		return fmt.Errorf("start the old daemon: %w", err)
	}
	return nil
}
