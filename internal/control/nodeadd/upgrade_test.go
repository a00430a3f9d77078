package nodeadd

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/internal/control/overssh"
	"nodenet/spec"
	"nodenet/test/harness/bubble"
)

func TestVersionOfAPackage(t *testing.T) {
	if got := withoutBuildTime("0.3.0-dev+202701011200.abc.dirty"); got != "0.3.0-dev+abc-dirty" {
		t.Errorf("the version of a package's nodectl is %s", got)
	}
}

func TestUntilHealthy(t *testing.T) {
	with := func(path *api.Path, problems ...api.Problem) api.Status {
		return api.Status{Started: 1, Synced: true, Peers: []api.Peer{{Name: "b", State: "alive", Path: path}}, Problems: problems}
	}
	failure := func(part, code, subject string) api.Problem {
		return api.Problem{Severity: api.SeverityFail, Part: part, Code: code, Subject: subject, Text: code + " " + subject}
	}
	reached := &api.Path{Reached: true}
	good, starting := with(reached), with(reached, failure("dns", "starting", ""))
	webDown := with(reached, failure("services", "service-down", "web"))
	dbDown := with(reached, failure("services", "service-down", "db"))
	draining := with(reached, api.Problem{Severity: api.SeverityWarn, Code: outdatedProcess, Subject: "web-entry"})
	always := func(st api.Status) func(time.Duration) (api.Status, error) {
		return func(time.Duration) (api.Status, error) { return st, nil }
	}
	between := func(from, to time.Duration, st api.Status, err error) func(time.Duration) (api.Status, error) {
		return func(at time.Duration) (api.Status, error) {
			if at >= from && at < to {
				return st, err
			}
			return good, nil
		}
	}
	const timeout, s = time.Minute, time.Second
	for name, c := range map[string]struct {
		before api.Status
		after  func(time.Duration) (api.Status, error)
		takes  time.Duration // if it succeeds
		err    string
	}{
		"healthy":        {before: good, after: always(good), takes: steadyTime},
		"slow start":     {before: good, after: between(0, 9*s, api.Status{}, overssh.ScriptError("down")), takes: 9*s + steadyTime},
		"known failure":  {before: webDown, after: always(webDown), takes: steadyTime},
		"ingress drains": {before: good, after: between(0, 10*s, draining, nil), takes: 10*s + steadyTime},
		"long drain":     {before: good, after: always(draining), takes: timeout + healthPoll + steadyTime},
		"never reached":  {before: with(&api.Path{}), after: always(with(&api.Path{})), takes: steadyTime},

		"another service": {before: webDown, after: always(dbDown), err: "service-down db"},
		"starting twice":  {before: starting, after: always(starting), err: "starting"},
		"not synced":      {before: good, after: always(api.Status{}), err: "has not synced"},
		"probes lost":     {before: good, after: always(with(&api.Path{})), err: "no longer reach b"},
		"no probes":       {before: good, after: always(with(nil)), err: "has not probed"},
		"connection lost": {before: good, after: between(s, 2*s, good, errors.New("lost")), err: "lost"},
		// lablabs/ansible-role-rke2#65
		"healthy at first": {before: good, after: between(3*s, time.Hour, webDown, nil), err: "service-down web"},
		"crash loop": {before: good, err: "has restarted", after: func(at time.Duration) (api.Status, error) {
			st := good
			st.Started += spec.Time(at / (4 * s))
			return st, nil
		}},
	} {
		bubble.Test(t, func(t *testing.T) {
			start := time.Now()
			_, err := watch{
				status: func() (api.Status, error) { return c.after(time.Since(start)) },
				before: baselineOf(&c.before), timeout: timeout, steady: steadyTime,
			}.untilHealthy(t.Context())
			if (err == nil) != (c.err == "") || !strings.Contains(fmt.Sprint(err), c.err) {
				t.Errorf("%s: got %v, want %q", name, err, c.err)
			}
			if took := time.Since(start); err == nil && took != c.takes {
				t.Errorf("%s: healthy after %s of the fake clock, want %s", name, took, c.takes)
			}
		})
	}
}
