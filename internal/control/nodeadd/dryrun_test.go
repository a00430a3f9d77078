package nodeadd

import (
	"fmt"
	"strings"
	"testing"

	"nodenet/api"
)

func TestPlan(t *testing.T) {
	failure := api.Problem{Part: "routes", Code: "route-no-backend", Severity: api.SeverityFail, Text: "no backend"}
	const snapshot = "[save a snapshot"
	for name, c := range map[string]struct {
		order    order
		outdated bool
		change   func(*target)
		want     string
	}{
		"a newer package":      {order: newer, want: "planned " + snapshot + " install restart the daemon]"},
		"the same":             {order: same, want: "current " + snapshot + "]"},
		"an older one":         {order: older, want: "the package is older than the installed 0.3.0"},
		"installed by another": {order: same, outdated: true, want: "planned " + snapshot + " restart the daemon]"},
		"a stopped daemon": {order: newer, outdated: true, want: "planned [install start the daemon]", change: func(t *target) {
			t.latest = nil
			t.installed.daemon = "0"
		}},
		"a daemon that hangs": {order: same, change: func(t *target) { t.latest = nil }, want: "its daemon does not respond"},
		"dpkg was interrupted": {order: same, change: func(t *target) { t.installed.state = "unpacked" },
			want: "planned " + snapshot + " finish the interrupted installation restart the daemon]"},
		"an earlier run stopped": {order: same, change: func(t *target) { t.resumed = true },
			want: "planned " + snapshot + " finish the health check of an earlier run]"},
		"and its failure lasts": {order: same, want: "the node is not healthy:\nno backend", change: func(t *target) {
			t.resumed = true
			t.latest.Problems = []api.Problem{failure}
		}},
	} {
		var u upgrade
		host := &target{latest: new(api.Status),
			installed: installation{version: "0.3.0", format: "deb", state: "installed", daemon: "7"}}
		if c.change != nil {
			c.change(host)
		}
		err := u.plan(host, offer{"0.4.0", c.order}, !c.outdated)
		got := fmt.Sprint(host.row.Outcome, " ", host.row.Steps)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestParseOffer(t *testing.T) {
	got, err := parseOffer("0.4.0~dev+202701050811.50a91611 newer\n")
	if want := (offer{"0.4.0-dev+50a91611", newer}); got != want || err != nil {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}
	if _, err := parseOffer(" same"); err == nil {
		t.Error("an offer without a version is accepted")
	}
}

func TestPointToKubernetes(t *testing.T) {
	for _, c := range []struct {
		detail, offered string
		advice          int
	}{
		{"services 3, routes 1, policies 0; mirrored by a", "0.4.0", 1},
		{"services 3, routes 1, policies 0; mirrored by a", "0.3.0", 0},
		{"WARNING: both sides allocate the same node ports", "0.4.0", 0},
	} {
		st := &api.Status{Subsystems: []api.SubsystemStatus{{Name: "kubernetes", Detail: c.detail}}}
		u := upgrade{targets: []*target{{latest: st, row: UpgradeResult{Before: "0.3.0", Offered: c.offered}}}}
		u.pointToKubernetes()
		if got := u.targets[0].row.Then; len(got) != c.advice {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
