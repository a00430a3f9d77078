package nodeadd

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/test/harness/bubble"
)

func TestPackageForAHost(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, name := range []string{"nodenet_2_amd64.deb", "nodenet_2_arm64.deb", "nodenet_1_arm64.deb", "renamed.deb",
		"nodenet-2-1.x86_64.rpm", "nodenet-2-1.aarch64.rpm", "nodenet-2-linux-amd64.tar.gz"} {
		if err := os.WriteFile(name, nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct{ path, format, arch, want string }{
		{".", "deb", "amd64", "nodenet_2_amd64.deb"},
		{".", "rpm", "aarch64", "nodenet-2-1.aarch64.rpm"},
		{".", "deb", "arm64", "several packages fit"},
		{".", "deb", "armhf", "the host needs the .deb for armhf"},
		{".", "other", "", "the host has neither apt nor rpm"},
		{"renamed.deb", "deb", "arm64", "renamed.deb"},
		{"renamed.deb", "rpm", "x86_64", "the host needs the .rpm"},
		{"nodenet_2_amd64.deb", "deb", "arm64", "the host needs the .deb for arm64"},
	} {
		s, err := Packages(c.path)
		if err != nil {
			t.Fatal(err)
		}
		file, err := s.fileFor(c.format, c.arch)
		if filepath.Base(file) != c.want && !strings.HasPrefix(fmt.Sprint(err), c.want) {
			t.Errorf("%+v: got %q, %v", c, file, err)
		}
	}
}

func TestVerify(t *testing.T) {
	with := func(state string, path *api.Path, problems ...api.Problem) api.Status {
		return api.Status{Synced: true, Peers: []api.Peer{{State: state, Path: path}, {State: "dead"}}, Problems: problems}
	}
	problem := api.Problem{Severity: api.SeverityFail, Text: "dropped", Fix: "open it"}
	lost, reached := &api.Path{}, &api.Path{Reached: true}
	for name, c := range map[string]struct {
		statuses     []api.Status // the last one stays
		err, warning string
	}{
		"slow start":    {statuses: []api.Status{{}, with("alive", lost, problem), with("alive", reached)}},
		"no probes":     {statuses: []api.Status{with("alive", nil)}},
		"other failure": {statuses: []api.Status{with("alive", reached, problem)}, warning: "warning: dropped: open it"},
		"VXLAN blocked": {statuses: []api.Status{with("alive", nil), with("alive", lost, problem)}, err: "dropped: open it"},
		"no live peer":  {statuses: []api.Status{with("unknown", nil)}, err: "7946/udp"},
		"never synced":  {statuses: []api.Status{{Encryption: "on"}}, err: "7947/udp"},
	} {
		bubble.Test(t, func(t *testing.T) {
			calls, warning := 0, ""
			err := verify(t.Context(), func() (api.Status, error) {
				calls++
				return c.statuses[min(calls, len(c.statuses))-1], nil
			}, func(text string) { warning += text })
			if (err == nil) != (c.err == "") || !strings.Contains(fmt.Sprint(err), c.err) || warning != c.warning {
				t.Errorf("%s: got %v and %q", name, err, warning)
			}
		})
	}
}
