package nodeadd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"nodenet/api"
	"nodenet/internal/base/backoff"
	"nodenet/internal/control/overssh"
	"nodenet/internal/health"
	"nodenet/spec"
	"nodenet/spec/word"
)

const (
	// steadyTime is how long an upgraded node must stay healthy. A daemon that crashes is back within a second, and the
	// checks of the host run every five.
	steadyTime = 6 * time.Second
	healthPoll = 500 * time.Millisecond
	// convergeTime is how long a cluster may take to converge before the upgrade, for that to be required afterwards.
	convergeTime = 10 * time.Second
)

// baseline is the health of a node before the upgrade. Afterwards it must not be worse. Later releases read its JSON.
type baseline struct {
	Synced    bool      `json:"synced"`
	Converged bool      `json:"converged"`
	Reached   []string  `json:"reached,omitempty"` // peers that responded to its probes
	Failures  []failure `json:"failures,omitempty"`
}

// failure identifies a problem across versions, whose texts differ.
type failure struct {
	Part    string `json:"part"`
	Code    string `json:"code,omitempty"`
	Subject string `json:"subject,omitempty"`
}

func baselineOf(st *api.Status) baseline {
	b := baseline{Synced: st.Synced}
	for _, p := range peers(st) {
		if p.Path != nil && p.Path.Reached {
			b.Reached = append(b.Reached, p.Name)
		}
	}
	for _, p := range st.Problems {
		if p.Failed() && p.Code != health.Starting.Name {
			b.Failures = append(b.Failures, failure{Part: p.Part, Code: p.Code, Subject: p.Subject})
		}
	}
	return b
}

// observe takes the baseline of a host. All are taken before the first installation, so none includes its effects.
func (u *upgrade) observe(t *target) error {
	if err := t.loadBaseline(); err != nil || t.resumed {
		return err
	}
	if t.latest == nil { // it will see the same dead peers and services as the others
		t.before.Synced = true
		if other := u.firstRunning(); other != nil {
			t.before.Failures = baselineOf(other.latest).Failures
		}
		return nil
	}
	t.before = baselineOf(t.latest)
	t.before.Converged = t.converge(convergeTime) == nil
	for _, p := range health.Roots(t.latest.Problems) {
		if p.Failed() {
			t.report("warning: it fails before the upgrade: " + p.Text)
		}
	}
	return nil
}

// converge waits until all live nodes have the host's records.
func (h *host) converge(timeout time.Duration) error {
	_, err := h.run(word.ShellLine("nodectl", "--socket", h.socket(), "wait", "--converged", "--timeout", timeout.String()))
	return nodectlError(err)
}

// regressions describes what is worse than in the baseline.
func (b baseline) regressions(st *api.Status) (lines []string) {
	for _, p := range st.Problems {
		known := slices.Contains(b.Failures, failure{Part: p.Part, Code: p.Code, Subject: p.Subject})
		if p.Failed() && !known {
			lines = append(lines, strings.TrimSuffix(p.Text+": "+p.Fix, ": "))
		}
	}
	if b.Synced && !st.Synced {
		lines = append(lines, "it has not synced with a peer")
	}
	probed := false // a large cluster probes only a sample
	for _, p := range peers(st) {
		probed = probed || p.Path != nil
		if p.Path != nil && !p.Path.Reached && slices.Contains(b.Reached, p.Name) {
			lines = append(lines, "its probes no longer reach "+p.Name)
		}
	}
	if !probed && len(b.Reached) > 0 && len(peers(st)) > 0 {
		lines = append(lines, "it has not probed a peer yet")
	}
	return slices.Compact(lines)
}

// watch waits for one node.
type watch struct {
	status  func() (api.Status, error)
	before  baseline
	timeout time.Duration // until it is healthy
	steady  time.Duration // for which it then stays so
}

// unhealthyError lists the regressions of a node.
type unhealthyError []string

func (e unhealthyError) Error() string { return "the node is not healthy:\n" + strings.Join(e, "\n") }

// untilHealthy returns the status of a node that has had no regression for the steady time. Until the timeout, it also
// waits for the previous ingress process to finish its requests.
func (w watch) untilHealthy(ctx context.Context) (api.Status, error) {
	var healthySince time.Time
	var started spec.Time
	for deadline := time.Now().Add(w.timeout); ; {
		st, err := w.status()
		_, ran := errors.AsType[overssh.ScriptError](err)
		var worse []string
		switch {
		case err != nil && !ran:
			return st, err
		case err != nil:
			worse = []string{err.Error()}
		case started != 0 && st.Started != started:
			worse = []string{"its daemon has restarted: see `journalctl -u nodenet`"}
		default:
			worse = w.before.regressions(&st)
		}
		if err == nil {
			started = st.Started
		}
		late := time.Now().After(deadline)
		switch {
		case len(worse) > 0 && late:
			return st, unhealthyError(worse)
		case len(worse) > 0, !late && w.steady > 0 && ingressDrains(&st):
			healthySince = time.Time{}
		case healthySince.IsZero():
			healthySince = time.Now()
		}
		if !healthySince.IsZero() && time.Since(healthySince) >= w.steady {
			return st, nil
		}
		if !backoff.Sleep(ctx, healthPoll) {
			return st, fmt.Errorf("wait for the node: %w", ctx.Err())
		}
	}
}

func ingressDrains(st *api.Status) bool {
	return slices.ContainsFunc(st.Problems, func(p api.Problem) bool {
		return p.Code == outdatedProcess && p.Subject == "web-entry"
	})
}

// outdatedProcess is the code of a problem that package versions reports.
const outdatedProcess = "process-outdated"
