package docker

import (
	"context"
	"path/filepath"
	"slices"
	"testing"
)

// fakeUnits is a systemd with one unit.
type fakeUnits struct {
	masked, enabled bool
	verbs           []string
}

func (u *fakeUnits) Loaded(context.Context, string) bool  { return !u.masked }
func (u *fakeUnits) Enabled(context.Context, string) bool { return u.enabled }
func (u *fakeUnits) Do(_ context.Context, verb, _ string) error {
	u.verbs = append(u.verbs, verb)
	return nil
}

// Cleanup stops Podman's socket only if it is nodenet's doing that it runs.
func TestSocketOfPodman(t *testing.T) {
	for name, tt := range map[string]struct {
		host   fakeUnits
		unused bool
		want   []string
	}{
		"disabled":     {want: []string{"start", "stop"}},
		"enabled":      {host: fakeUnits{enabled: true}, want: []string{"start"}},
		"masked":       {host: fakeUnits{masked: true}},
		"never needed": {unused: true},
	} {
		t.Run(name, func(t *testing.T) {
			u := newSocketUnit(filepath.Join(t.TempDir(), "nodectl.sock"))
			if u.units != nil {
				t.Fatal("a daemon with its own control socket would change the host")
			}
			u.units = &tt.host
			if !tt.unused {
				if _, err := u.start(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			for range 2 {
				if _, err := u.undo(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			if !slices.Equal(tt.host.verbs, tt.want) {
				t.Errorf("%v, want %v", tt.host.verbs, tt.want)
			}
		})
	}
}
