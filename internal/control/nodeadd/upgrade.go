package nodeadd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"nodenet/api"
	"nodenet/internal/base/release"
	"nodenet/internal/control/overssh"
)

// UpgradeOptions are the options of Upgrade. All functions must be set; their first argument names a host.
type UpgradeOptions struct {
	Source Source
	SSH    overssh.Options
	// Timeout is how long a node may take to become healthy.
	Timeout time.Duration

	Progress     func(host, text string)
	SudoPassword func(host string) (string, error)
	// MayStop asks whether the daemons of some hosts may be stopped together.
	MayStop func(hosts []string) bool
	// MayRefuse asks whether the clients that were reported may lose access.
	MayRefuse func() bool
}

// The outcomes of an upgrade, besides Failed and Planned.
const (
	Upgraded Outcome = "upgraded"
	Current  Outcome = "current"  // it ran the source's version already
	Skipped  Outcome = "skipped"  // an earlier host failed
	Unlisted Outcome = "unlisted" // a node with another version, which the command did not name
)

// UpgradeResult is the state in which Upgrade left a node.
type UpgradeResult struct {
	Host     string   `json:"host,omitempty"` // empty: Unlisted
	Node     string   `json:"node,omitempty"`
	Outcome  Outcome  `json:"result"`
	Before   string   `json:"versionBefore,omitempty"`
	Version  string   `json:"version,omitempty"`  // that is installed
	Snapshot string   `json:"snapshot,omitempty"` // a file on the host
	Then     []string `json:"then,omitempty"`     // what the operator has to do there
	Error    string   `json:"error,omitempty"`

	LostClients []release.LostClient `json:"lostClients,omitempty"`
	// ClientsUnknown says why LostClients could not be listed.
	ClientsUnknown string `json:"clientsUnknown,omitempty"`

	// Only PreviewUpgrade sets these.
	Offered string   `json:"versionOffered,omitempty"` // by the source
	Source  string   `json:"source,omitempty"`         // a file, a URL, or "repository"
	Method  string   `json:"method,omitempty"`         // apt, dnf, rpm or tarball
	Steps   []string `json:"steps,omitempty"`
}

// target is a host to upgrade.
type target struct {
	*host
	installed installation
	latest    *api.Status // nil: the daemon has not responded
	before    baseline
	resumed   bool // an earlier run began to upgrade it, and did not see it healthy
	restarted bool // by this run
	row       UpgradeResult
}

func newTarget(a overssh.Host, h *host) *target {
	t := &target{host: h, row: UpgradeResult{Host: a.String(), Outcome: Skipped}}
	if a.Name == "" {
		t.row.Host = "local"
	}
	return t
}

func (t *target) fail(err error) {
	t.row.Outcome = Failed
	t.row.Error = err.Error()
	t.report("error: " + err.Error())
}

// upgrade is one call of Upgrade or PreviewUpgrade.
type upgrade struct {
	UpgradeOptions
	targets []*target
}

// Upgrade upgrades nodes in the given order:
//
//	all hosts:  log in, inspect ──► snapshot
//	each host:                          └──► install ──► restart ──► wait until healthy
//
// It has installed nothing if it returns an error. After that, it stops at the first host that fails. A Host without a
// name is this machine. Hosts before release.Baseline come first: see upgradeTogether.
func Upgrade(ctx context.Context, addresses []overssh.Host, o UpgradeOptions) ([]UpgradeResult, error) {
	r := &run{Options: Options{SSH: o.SSH, Progress: o.Progress, SudoPassword: o.SudoPassword}}
	defer r.logOut()
	u := &upgrade{UpgradeOptions: o}
	for _, a := range addresses {
		h, err := r.login(ctx, a, needRoot)
		if err != nil {
			return nil, err
		}
		u.targets = append(u.targets, newTarget(a, h))
	}
	outdated, err := u.prepare()
	if err != nil {
		return nil, fmt.Errorf("%w\nno host was upgraded", err)
	}
	if !u.upgradeTogether(ctx, outdated) {
		return u.rows(), nil
	}
	for _, t := range u.targets {
		if !slices.Contains(outdated, t) && !t.attempt(ctx, func(t *target) error { return u.upgrade(ctx, t) }) {
			return u.rows(), nil
		}
	}
	return append(u.rows(), u.unlisted(u.targets[len(u.targets)-1].latest.Version)...), nil
}

// attempt runs a step, and reports whether it has succeeded.
func (t *target) attempt(ctx context.Context, step func(*target) error) bool {
	err := step(t)
	if err == nil {
		return true
	}
	if ctx.Err() != nil {
		err = errors.New("interrupted")
	}
	t.fail(err)
	return false
}

// prepare checks all hosts and saves their snapshots. It returns those that must be upgraded together.
func (u *upgrade) prepare() ([]*target, error) {
	for _, check := range u.checks() {
		if err := eachInTurn(u.targets, check); err != nil {
			return nil, err
		}
	}
	if err := u.confirmLostClients(); err != nil {
		return nil, err
	}
	outdated, err := u.confirmOutdated()
	if err != nil {
		return nil, err
	}
	return outdated, eachInTurn(u.targets, (*target).saveSnapshot)
}

func eachInTurn(targets []*target, step func(*target) error) error {
	for _, t := range targets {
		if err := step(t); err != nil {
			return fmt.Errorf("%s: %w", t.name, err)
		}
	}
	return nil
}

// checks are the steps that change nothing. All hosts must pass them before the first is upgraded.
func (u *upgrade) checks() []func(*target) error {
	return []func(*target) error{u.inspect, u.checkCluster, u.checkOutdatedPeers, u.checkSource, u.observe,
		u.announceEncryption, u.listLostClients}
}

// checkCluster refuses nodes of several clusters: one would not show what an upgrade does to the other.
func (u *upgrade) checkCluster(t *target) error {
	if first := u.firstRunning(); t.latest != nil && t.latest.ClusterID != first.latest.ClusterID {
		return fmt.Errorf("it is not in the cluster of %s: upgrade each cluster with a command of its own", first.name)
	}
	return nil
}

// firstRunning returns nil if no daemon responds.
func (u *upgrade) firstRunning() *target {
	for _, t := range u.targets {
		if t.latest != nil {
			return t
		}
	}
	return nil
}

// restartIfOutdated starts the daemon unless it runs the installed file, and prints its PID. Packages leave the restart
// out if policy-rc.d forbids it, or if the unit is stopped.
const restartIfOutdated = `pid() { systemctl show -p MainPID --value nodenet; }
if [ ! /proc/$(pid)/exe -ef ` + program + ` ]; then
	systemctl daemon-reload
	systemctl restart nodenet || { journalctl -q --no-pager -o cat -n 8 -u nodenet >&2; exit 1; }
fi
pid`

// upgrade takes a host through all steps.
func (u *upgrade) upgrade(ctx context.Context, t *target) error {
	if err := t.saveBaseline(); err != nil {
		return err
	}
	if err := u.install(t); err != nil {
		return err
	}
	return u.awaitHealthy(ctx, t)
}

// install leaves the host's daemon running the source's version.
func (u *upgrade) install(t *target) error {
	if err := u.replace(t); err != nil {
		return fmt.Errorf("install nodenet: %w", err)
	}
	daemon, err := t.run(restartIfOutdated)
	if err != nil {
		return fmt.Errorf("start the daemon: %w", err)
	}
	t.restarted = daemon != t.installed.daemon
	return nil
}

func (u *upgrade) awaitHealthy(ctx context.Context, t *target) error {
	t.row.Outcome = Current
	w := watch{status: t.status, before: t.before, timeout: u.Timeout}
	if t.resumed || t.restarted {
		t.row.Outcome = Upgraded
		w.steady = steadyTime
		t.report("waiting for " + t.row.Version + " to be healthy")
	}
	st, err := w.untilHealthy(ctx)
	if _, unhealthy := errors.AsType[unhealthyError](err); unhealthy {
		return fmt.Errorf("%w\nto upgrade the other nodes regardless, leave this one out, or delete %s there", err, baselineFile)
	} else if err != nil {
		return err
	}
	if t.before.Converged {
		if err := t.converge(u.Timeout); err != nil {
			return fmt.Errorf("wait for the other nodes to get its records: %w", err)
		}
	}
	t.latest = &st
	t.row.Node = st.Node
	for _, p := range st.Problems {
		if p.Code == outdatedProcess {
			t.report("warning: " + p.Text)
			t.row.Then = append(t.row.Then, p.Fix)
		}
	}
	t.report("runs " + st.Version)
	return t.removeBaseline()
}

func (u *upgrade) rows() (rows []UpgradeResult) {
	for _, t := range u.targets {
		rows = append(rows, t.row)
	}
	return rows
}

// unlisted returns the other nodes of the cluster that do not run a version, as far as the last running host knows.
func (u *upgrade) unlisted(version string) (rows []UpgradeResult) {
	var last *api.Status
	for _, t := range u.targets {
		last = cmp.Or(t.latest, last)
	}
	if last == nil {
		return nil
	}
	for _, p := range peers(last) {
		listed := slices.ContainsFunc(u.targets, func(t *target) bool {
			if t.latest == nil { // in a preview, a stopped daemon cannot say which peer it is
				return p.State != "alive"
			}
			return t.latest.NodeID == p.ID
		})
		if !listed && p.Version != version {
			has := cmp.Or(p.Version, "unknown")
			rows = append(rows, UpgradeResult{Node: p.Name, Outcome: Unlisted, Before: has, Version: has})
		}
	}
	slices.SortFunc(rows, func(a, b UpgradeResult) int { return strings.Compare(a.Node, b.Node) })
	return rows
}
