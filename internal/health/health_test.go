package health

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"nodenet/api"
	"nodenet/spec"
)

var (
	cause  = Failure("cause")
	effect = Failure("effect", "cause")
	remark = Warning("remark")
)

func TestLine(t *testing.T) {
	r := Report{Summary: "2 peers"}
	check := func(want api.SubsystemStatus) {
		t.Helper()
		if diff := cmp.Diff(want, r.Line()); diff != "" {
			t.Error(diff)
		}
	}
	check(api.SubsystemStatus{OK: true, Detail: "2 peers"})
	r.Add(remark, "", "slow", "wait")
	check(api.SubsystemStatus{OK: true, Severity: "warn", Detail: "2 peers; WARNING: slow", Fix: "wait"})
	r.AddEach(cause, []string{"a", "a", "b", "c", "d", "e"}, "mend")
	check(api.SubsystemStatus{Severity: "fail", Detail: "2 peers; WARNING: slow", Error: "a; b; c (and 2 more)", Fix: "mend"})
}

func TestRegistry(t *testing.T) {
	var g Registry
	at := func(second int64) spec.Time { return spec.TimeOf(time.Unix(second, 0)) }
	collect := func(second int64, codes []*Code, want ...api.Problem) {
		t.Helper()
		var r Report
		for _, c := range codes {
			r.Add(c, "", "", "")
		}
		if diff := cmp.Diff(append([]api.Problem{}, want...), g.Collect([]Report{r}, time.Unix(second, 0))); diff != "" {
			t.Errorf("second %d: %s", second, diff)
		}
	}
	collect(1, []*Code{effect, effect}, api.Problem{Code: "effect", Severity: "fail", Since: at(1)})
	collect(2, []*Code{remark, effect, cause},
		api.Problem{Code: "cause", Severity: "fail", Since: at(2)},
		api.Problem{Code: "effect", Severity: "fail", Since: at(1), DependsOn: "cause"},
		api.Problem{Code: "remark", Severity: "warn", Since: at(2)})
	collect(3, nil)
	collect(4, []*Code{effect}, api.Problem{Code: "effect", Severity: "fail", Since: at(4)})
	if got := g.Collect([]Report{{Name: "lb", Starting: true}}, time.Now()); len(got) != 1 || got[0].Code != "starting" {
		t.Errorf("a part that has applied nothing: %+v", got)
	}
}
