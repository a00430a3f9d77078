package hostchange

import (
	"cmp"
	"encoding/json"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"nodenet/config/usertext"
	"nodenet/daemon/runtime/setup"
)

// dockerds lists the host's Docker daemons. One in a container or a lab is none of them.
func dockerds() (out []setup.Dockerd) {
	names, _ := filepath.Glob("/proc/[0-9]*/comm")
	for _, file := range names {
		if name, _ := os.ReadFile(file); string(name) != "dockerd\n" {
			continue
		}
		dir := filepath.Dir(file)
		line, err := os.ReadFile(dir + "/cmdline")
		var process syscall.Stat_t
		if err != nil || syscall.Stat(dir, &process) != nil {
			continue // it has ended
		}
		d := setup.Dockerd{Args: strings.Split(strings.TrimRight(string(line), "\x00"), "\x00"), Rootless: process.Uid != 0}
		d.PID, _ = strconv.Atoi(filepath.Base(dir))
		d.Program, _ = os.Readlink(dir + "/exe")
		here := sameFile(dir+"/ns/net", "/proc/thread-self/ns/net") && (d.IsSnap() || sameFile(dir+"/root", "/"))
		if here || d.Rootless && sameFile(dir+"/root", "/") {
			out = append(out, d)
		}
	}
	return out
}

func sameFile(a, b string) bool {
	x, errA := os.Stat(a)
	y, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(x, y)
}

// systemDockerd returns the Docker that runs as root; nil: none does.
func systemDockerd() *setup.Dockerd { return setup.SystemDockerd(dockerds()) }

// DockerRuns reports whether there is one.
func DockerRuns() bool { return systemDockerd() != nil }

// inSwarm reports whether the host's Docker is a member of a swarm. A lab's node shares the host's files, but not its ports.
func inSwarm() bool {
	if !sameFile("/proc/1/ns/net", "/proc/thread-self/ns/net") {
		return false
	}
	var d setup.Dockerd
	if running := systemDockerd(); running != nil {
		d = *running
	}
	var settings struct {
		DataRoot string `json:"data-root"`
	}
	if t, err := usertext.JSON.ReadFile(d.ConfigFile()); err == nil {
		_ = json.Unmarshal(t.Bytes, &settings) // dockerd does not start with a broken file
	}
	root := cmp.Or(d.Option("--data-root"), settings.DataRoot, "/var/lib/docker")
	_, err := os.Stat(filepath.Join(root, "swarm/docker-state.json"))
	return err == nil
}
