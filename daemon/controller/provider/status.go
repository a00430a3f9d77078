package provider

import (
	"errors"
	"fmt"
	"strings"

	"nodenet/internal/health"
	"nodenet/internal/placement"
	"nodenet/internal/state"
)

var (
	notRouted     = health.Failure("provider-not-routed")
	requestFailed = health.Warning("provider-request-failed")
	takeWaits     = health.Warning("provider-waiting", health.Partition.Name)
)

// Status reports the provider's last responses. It sends no request.
func (f *Failover) Status(v *state.View) (report health.Report) {
	var places []string
	for _, r := range placement.ProviderRoutes(v) {
		p := f.progressOf(&r)
		places = append(places, r.Claim.Target()+" "+place(v, &r, &p))
		f.addProblems(&report, v, &r, &p)
	}
	report.Summary = strings.Join(places, ", ")
	if f.Config.Provider == nil {
		return report
	}
	for _, name := range f.Config.Provider.Networks {
		if !v.Network(name).Routable() {
			report.Add(notRouted, name, "network "+name+" does not exist, or has `internal`, `overlay none` or `overlay lan`",
				"create it, or remove it from `networks` in `cloud_provider`")
		}
	}
	return report
}

func place(v *state.View, r *placement.ProviderRoute, p *progress) string {
	switch {
	case r.Owner == "":
		return "without an owner"
	case r.Owner == v.Self && p.holder != "" && p.holder != holderSelf:
		return fmt.Sprintf("waiting for %s (holder: %s)", r.Name, p.holder)
	case r.Owner != r.Holder:
		return "waiting for " + r.Name
	case r.Owner == v.Self && p.take.contrary != "":
		return fmt.Sprintf("at %s (unconfirmed: the provider still reports %s)", r.Name, p.take.contrary)
	}
	return "at " + r.Name
}

func (f *Failover) addProblems(report *health.Report, v *state.View, r *placement.ProviderRoute, p *progress) {
	target := r.Claim.Target()
	add := func(code *health.Code, text, fix string) { report.Add(code, target, target+": "+text, fix) }
	mine := r.Owner == f.Self
	switch {
	case r.Owner == "":
		add(notRouted, r.Why, "see docs/guides/cloud.md")
	case !mine && v.NodeByID(r.Owner).Claim(r.Claim.Prefix).Failed:
		add(notRouted, "the provider program fails on "+r.Name, "run `nodectl status` there")
	case mine && p.waiting != "":
		add(takeWaits, "not taken: "+p.waiting, "see `nodectl peers`, and the line `lb`")
	}
	if p.err == nil {
		return
	}
	code, fix := requestFailed, "check the program's settings; its standard error is in "+f.logFile()
	if mine && !p.holds(r, f.Self) {
		code = notRouted
	}
	if errors.Is(p.err, errRateLimit) {
		fix = "reduce the requests of other tools that share the limit"
	}
	add(code, p.err.Error(), fix)
}
