// Package runtimes has the end-to-end tests with real container runtimes: Docker,
// Podman and containerd of a Debian that .ci/rootfs unpacks. Each lab node gets a
// machine, which is that Debian in the node's network namespace.
package runtimes

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

func TestMain(m *testing.M) { scenario.Main(m) }

// rootFS is what `.ci/rootfs runtimes` unpacks. Nothing may write to it.
const rootFS = "/var/cache/nodenet-test/runtimes-2"

const soon = 60 * time.Second

// machine is the Debian of a lab node. Its files are in memory and end with it.
type machine struct {
	s    *scenario.Scenario
	node string
	pid  string // of the process that holds its mounts
}

// onNode starts the machine of a lab node. Its files are those of the Debian below the
// given directories.
func onNode(s *scenario.Scenario, i int, above ...string) *machine {
	s.T().Helper()
	return &machine{s: s, node: s.Lab.Node(i).Name, pid: servers.OnNode(s, i, above...)}
}

// try runs a script on the machine, with sh -e, and returns what it writes.
func (m *machine) try(script string) (string, error) {
	return m.s.Exec(m.node, m.inside(script))
}

// run is try for scripts that must succeed.
func (m *machine) run(script string) string {
	m.s.T().Helper()
	return m.s.Run(m.node, m.inside(script))
}

// sees repeats a script until it succeeds and its output has a text.
func (m *machine) sees(script, want string) {
	m.s.T().Helper()
	m.s.Until(m.node, m.inside(script), regexp.QuoteMeta(want))
}

// gone repeats a script until its output has none of the texts.
func (m *machine) gone(script string, texts ...string) {
	m.s.T().Helper()
	for _, text := range texts {
		m.s.Gone(m.node, m.inside(script), regexp.QuoteMeta(text))
	}
}

// start runs a program, without a shell, beside the others until the scenario ends.
func (m *machine) start(cmdline string) *scenario.Process {
	m.s.T().Helper()
	return m.s.Background(m.node, "nsenter -t "+m.pid+" -m -r -w -- "+cmdline)
}

func (m *machine) inside(script string) string {
	return fmt.Sprintf("nsenter -t %s -m -r -w -- env -u NODENET_SOCKET /bin/sh -ec '%s'", m.pid, strings.ReplaceAll(script, "'", `'\''`))
}

// running ends the test when a process has ended.
func running(t *testing.T, p *scenario.Process) {
	t.Helper()
	select {
	case <-p.Done():
		t.Fatalf("%s has ended:\n%s", p.Cmdline, p.Output())
	default:
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// startDocker starts Docker, and makes the image bb, which is busybox.
func (m *machine) startDocker() *scenario.Process {
	m.s.T().Helper()
	p := m.start("dockerd --log-level warn --storage-driver vfs --exec-opt native.cgroupdriver=cgroupfs")
	m.s.Eventually("Docker answers", soon, func() error {
		running(m.s.T(), p)
		out, err := m.try("docker version 2>&1")
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	m.run("tar -C /bb -c . | docker import -c 'ENV PATH=/bin' - bb")
	return p
}

// TestSystemRuntimes: without nodenet's help both run containers here.
func TestSystemRuntimes(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1})
	m := onNode(s, 1)
	s.Want(m.run("nodectl --socket /node/nodectl.sock status"), "node1")
	m.startDocker()
	s.Want(m.run("docker run --rm bb echo hello"), "hello")
	s.Want(m.run("podman run --rm --network none --rootfs /bb echo hello"), "hello")
}

// TestSystemScriptsStopAtFailures: a failed step would otherwise leave a test without the condition that it is about.
func TestSystemScriptsStopAtFailures(t *testing.T) {
	m := onNode(scenario.Up(t, lab.Options{Nodes: 1}), 1)
	if out, err := m.try("false; echo continued"); err == nil {
		t.Errorf("the script succeeded: %s", out)
	}
}
