package nodeadd

import (
	"strings"
	"testing"

	"nodenet/api"
)

func TestUpgradeAnnouncesEncryption(t *testing.T) {
	publicPeer := api.Problem{Code: "unencrypted", Fix: "run `nodectl encryption on`"}
	publicRemote := api.Problem{Code: "unencrypted"}
	for _, tt := range []struct {
		name, other string
		problem     api.Problem
		announced   bool
	}{
		{name: "public path", other: "0.4.0", problem: publicPeer, announced: true},
		{name: "only a segment's remote is public", other: "0.4.0", problem: publicRemote},
		{name: "all are upgraded", other: "0.5.0", problem: publicPeer},
	} {
		var printed string
		upgraded := &target{host: &host{report: func(text string) { printed += text }},
			row: UpgradeResult{Before: "0.5.0"}, latest: &api.Status{Problems: []api.Problem{tt.problem}}}
		u := upgrade{targets: []*target{upgraded, {row: UpgradeResult{Before: tt.other}}}}
		if err := u.announceEncryption(upgraded); err != nil {
			t.Fatal(err)
		}
		if strings.Contains(printed, "7947") != tt.announced {
			t.Errorf("%s: printed %q", tt.name, printed)
		}
	}
}
