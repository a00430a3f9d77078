package main

import (
	"strings"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/daemon/diag/findings"
	"nodenet/internal/health"
)

func TestStatusOfServiceBehindCut(t *testing.T) {
	web := api.Service{Ready: 1, Total: 1}
	web.Name = "web"
	web.Namespace = "apps"
	web.Backends = []api.ServiceBackend{{Name: "web2", Ready: true, PathFault: "the path to node2 is broken"}}
	st := api.Status{Services: []api.Service{web}, Subsystems: []api.SubsystemStatus{{Name: "lb", OK: true}}}
	report := health.Report{Name: findings.PartServices}
	findings.AddPathFaults(&report, st.Services, true)
	st.Problems = new(health.Registry).Collect([]health.Report{report}, time.Now())

	var out strings.Builder
	statusText(&out, st, time.Now())
	for _, want := range []string{"last resort: web2 (the path to node2 is broken)", "relay around a cut"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("no %q in:\n%s", want, &out)
		}
	}
}
