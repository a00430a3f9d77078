package docker

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/api"
	"nodenet/config/usertext"
	"nodenet/internal/state"
	"nodenet/spec/word"
)

func (c *container) name() string { return strings.TrimPrefix(c.Name, "/") }

// ownNames are those on all networks, as in Docker's resolver. Without --hostname, the host name is the short ID.
// A one-off container has the host name and the aliases of its Compose service, and must not get its traffic.
func (c *container) ownNames() []string {
	if isOneOff(c.Config.Labels) {
		return word.ContainerNames([]string{c.name(), short(c.ID)})
	}
	return word.ContainerNames([]string{c.name(), c.Config.Hostname, short(c.ID)})
}

func (c *container) aliasesOn(network string) []string {
	if isOneOff(c.Config.Labels) {
		return nil
	}
	return c.NetworkSettings.Networks[network].Aliases
}

func (c *container) namesOn(network string) []string {
	return word.ContainerNames(c.ownNames(), slices.Sorted(slices.Values(c.aliasesOn(network))))
}

// description is what the runtime's answer says of a container that runs.
func description(c *container) api.Description {
	d := api.Description{Name: word.AsLabel(c.Name), Labels: map[string]string{},
		Names: c.ownNames(), Exposes: len(c.Config.ExposedPorts) > 0,
		NetworkAliases: map[string][]string{}, Links: map[string]string{},
		Netns: fmt.Sprintf("/proc/%d/ns/net", c.State.Pid), Stopping: c.State.Status == "stopping"}
	isID := func(name string) bool { return name == short(c.ID) }
	if host := c.Config.Hostname; word.IsLabel(host) && !isID(host) && !isOneOff(c.Config.Labels) {
		d.Aliases = []string{host}
	}
	for name, n := range c.NetworkSettings.Networks {
		d.NetworkAliases[name] = slices.DeleteFunc(slices.Sorted(slices.Values(c.aliasesOn(name))), isID)
		for _, link := range n.Links { // NAME[:ALIAS]
			target, _, _ := strings.Cut(strings.ToLower(link), ":")
			alias := strings.ToLower(link[strings.IndexByte(link, ':')+1:])
			d.Links[path.Base(alias)] = path.Base(target)
		}
	}
	for k, v := range c.Config.Labels {
		if !isNoise(k) || k == state.LabelComposeOneOff && isOneOff(c.Config.Labels) {
			d.Labels[usertext.Trim(k)] = usertext.Trim(v)
		}
	}
	h := c.State.Health
	d.Checked = h != nil && h.Status != "" && h.Status != "none" // Podman has an empty one
	switch {
	case isOneOff(c.Config.Labels):
		d.Waits = "it is a one-off container" // for nodes of the last release, which would select it
	case c.State.Paused:
		d.Waits = "it is paused"
	case d.Checked && h.Status != "healthy":
		d.Waits = "its health check says " + h.Status
	}
	return d
}

// isNoise reports whether a label is about an image or a Compose file, and not about the
// workload. Every node keeps the labels of all workloads.
func isNoise(label string) bool {
	switch {
	case label == "com.docker.compose.project", label == "com.docker.compose.service":
		return false
	}
	return strings.HasPrefix(label, "com.docker.") || strings.HasPrefix(label, "org.opencontainers.") ||
		strings.HasPrefix(label, "org.label-schema.") || label == "maintainer"
}

// stopsAt reports whether a signal is meant to end the container.
func (c *container) stopsAt(signal unix.Signal) bool {
	return signal == unix.SIGKILL || signal == c.stopSignal()
}

func (c *container) stopSignal() unix.Signal { return parseSignal(cmp.Or(c.Config.StopSignal, "TERM")) }

// stopTime is how long after its stop signal a container is taken to run on. `docker stop` has killed it by then.
func (c *container) stopTime() time.Duration {
	seconds := 10
	if t := c.Config.StopTimeout; t != nil && *t >= 0 {
		seconds = *t
	}
	return time.Duration(seconds+2) * time.Second
}

// parseSignal reads the forms of STOPSIGNAL, such as 3, QUIT, SIGQUIT and SIGRTMIN+3; 0: it is none.
func parseSignal(s string) unix.Signal {
	s = strings.TrimPrefix(strings.ToUpper(s), "SIG")
	for name, base := range map[string]int{"": 0, "RTMIN": 34, "RTMAX": 64} {
		if rest, ok := strings.CutPrefix(s, name); ok {
			if n, err := strconv.Atoi(cmp.Or(rest, "0")); err == nil {
				return unix.Signal(base + n)
			}
		}
	}
	return unix.SignalNum("SIG" + s)
}
