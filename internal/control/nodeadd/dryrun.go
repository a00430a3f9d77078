package nodeadd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/internal/base/release"
	"nodenet/internal/control/overssh"
)

// PreviewUpgrade returns what Upgrade would do, and changes no host. It checks all hosts, so several may be Failed.
// Those that Upgrade would then not reach are Skipped.
func PreviewUpgrade(ctx context.Context, addresses []overssh.Host, o UpgradeOptions) ([]UpgradeResult, error) {
	r := &run{Options: Options{SSH: o.SSH, Progress: o.Progress, SudoPassword: o.SudoPassword}}
	defer r.logOut()
	u := &upgrade{UpgradeOptions: o}
	for _, a := range addresses {
		h, err := r.login(ctx, a, needRoot)
		t := newTarget(a, h)
		u.targets = append(u.targets, t)
		if err != nil {
			t.row.Outcome = Failed
			t.row.Error = err.Error()
			o.Progress(t.row.Host, "error: "+err.Error())
		}
	}
	for _, check := range u.checks() {
		u.previewStep(check)
	}
	stopped := slices.ContainsFunc(u.targets, (*target).hasFailed) // before the first installation
	u.previewStep(u.preview)
	if ctx.Err() != nil {
		return nil, fmt.Errorf("check the hosts: %w", ctx.Err())
	}
	for _, t := range u.targets {
		if stopped && !t.hasFailed() {
			t.row.Outcome = Skipped
		}
		stopped = stopped || t.hasFailed()
	}
	u.pointToKubernetes()
	if stopped {
		return u.rows(), nil
	}
	return append(u.rows(), u.unlisted(cmp.Or(u.targets[len(u.targets)-1].row.Offered, "unknown"))...), nil
}

func (t *target) hasFailed() bool { return t.row.Outcome == Failed }

// previewStep runs a step on the hosts that have passed the earlier ones.
func (u *upgrade) previewStep(step func(*target) error) {
	for _, t := range u.targets {
		if t.hasFailed() {
			continue
		}
		if err := step(t); err != nil {
			t.fail(err)
		}
	}
}

// runsInstalled prints whether restartIfOutdated would leave the daemon alone.
const runsInstalled = `[ /proc/$(systemctl show -p MainPID --value nodenet)/exe -ef ` + program + ` ] && echo yes || echo no`

// preview fills in the row of a host that has passed the checks.
func (u *upgrade) preview(t *target) error {
	offered, err := u.offerFor(t)
	if err != nil {
		return err
	}
	t.row.Offered = offered.version
	if offered.order == newer {
		if err := t.checkHold(); err != nil {
			return err
		}
	}
	running, err := t.run(runsInstalled)
	if err != nil {
		return err
	}
	return u.plan(t, offered, running == "yes")
}

// plan lists the steps of upgrade for a host. upToDate says that its daemon runs the installed file.
func (u *upgrade) plan(t *target, offered offer, upToDate bool) error {
	has := t.installed
	if offered.order == older {
		return fmt.Errorf("the package is older than the installed %s: %s", has.version, seeGoBack)
	}
	var steps []string
	if t.latest != nil {
		steps = append(steps, "save a snapshot")
	}
	interrupted := has.state != "installed"
	if interrupted {
		steps = append(steps, "finish the interrupted installation")
	}
	installs := offered.order == newer || has.format == "tarball" && t.resumed
	stops := t.isOutdated() && has.daemon != "0" && (installs || interrupted || !upToDate)
	if stops {
		steps = append(steps, "stop the daemon together with all others before "+release.Baseline)
	}
	if installs {
		steps = append(steps, "install")
	}
	t.row.Outcome = Planned
	switch {
	case has.daemon == "0", stops:
		steps = append(steps, "start the daemon")
	case installs || interrupted || !upToDate:
		steps = append(steps, "restart the daemon")
	case t.latest == nil:
		return fmt.Errorf("it has %s, but its daemon does not respond: see `journalctl -u nodenet`", has.version)
	case t.resumed:
		if worse := t.before.regressions(t.latest); len(worse) > 0 {
			return fmt.Errorf("an earlier run stopped here, and %w", unhealthyError(worse))
		}
		steps = append(steps, "finish the health check of an earlier run")
	default:
		t.row.Outcome = Current
	}
	t.row.Steps = steps
	return nil
}

// pointToKubernetes adds advice to the first host that gets another version, if the cluster mirrors Kubernetes.
func (u *upgrade) pointToKubernetes() {
	changes := func(t *target) bool { return t.row.Offered != "" && t.row.Offered != t.row.Before }
	i := slices.IndexFunc(u.targets, changes)
	if i >= 0 && slices.ContainsFunc(u.targets, func(t *target) bool { return mirrorsKubernetes(t.latest) }) {
		u.targets[i].row.Then = append(u.targets[i].row.Then, "the cluster mirrors Kubernetes: to see how its objects "+
			"would change, first run `nodectl kubernetes setup --dry-run` with the new program on a control-plane node")
	}
}

// mirrorsKubernetes reads the part's summary, which counts the mirrored objects. The status may be nil.
func mirrorsKubernetes(st *api.Status) bool {
	return st != nil && slices.ContainsFunc(st.Subsystems, func(s api.SubsystemStatus) bool {
		return s.Name == "kubernetes" && strings.HasPrefix(s.Detail, "services ")
	})
}
