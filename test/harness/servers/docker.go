package servers

import (
	"cmp"
	"os"
	"testing"

	"nodenet/test/harness/needs"
)

// Docker is the version of Docker that a server gets. Tests share their servers between the two, so that one run
// covers both. The variable NODENET_DOCKER gives one of them to all servers.
type Docker string

const (
	OldDocker Docker = "old" // 26, of the Debian itself
	NewDocker Docker = "new" // 28 or newer, of `.ci/docker`
)

// DockerOfAll returns the version that NODENET_DOCKER gives to all servers, or "".
func DockerOfAll(t *testing.T) Docker {
	t.Helper()
	all := Docker(os.Getenv("NODENET_DOCKER"))
	if all != "" && all != OldDocker && all != NewDocker {
		t.Fatalf("NODENET_DOCKER=%s: write %s or %s", all, OldDocker, NewDocker)
	}
	return all
}

// Layers returns the directories that go above the Debian.
func (d Docker) Layers(t *testing.T) []string {
	t.Helper()
	if cmp.Or(DockerOfAll(t), d) != NewDocker {
		return nil
	}
	return []string{NewDockerLayer(t)}
}

// NewDockerLayer returns the directory of NewDocker, for tests that need it whatever NODENET_DOCKER says.
func NewDockerLayer(t *testing.T) string {
	t.Helper()
	const dir = "/var/cache/nodenet-test/docker-1"
	needs.System(t, dir)
	return dir
}
