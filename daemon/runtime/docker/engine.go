package docker

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"regexp"
	"slices"
	"strings"
)

// Engine is Docker's API, for commands that restart Docker.
type Engine struct{ client *client }

// NewEngine returns the Docker that the daemon with a control socket follows.
func NewEngine(control string) *Engine { return &Engine{newClient(apiSocket(control))} }

// Socket returns the path of the API.
func (e *Engine) Socket() string { return e.client.socket }

// Running is a container that runs or is paused.
type Running struct {
	ID, Name string
	PID      int
	Paused   bool

	Restarts   bool     // Docker's restart policy covers a restart of Docker
	Scheduled  bool     // Swarm, Nomad or a kubelet replaces it
	AutoRemove bool     // --rm
	Anonymous  []string // mount points of the volumes that --rm deletes
	Ephemeral  bool     // Docker chose a published port, and chooses again at each start

	Networks   []string // sorted; host and none count as networks
	OwnDNS     bool     // --dns
	ResolvConf string   // path on the host
}

// inspected is what Running is derived from.
type inspected struct {
	ID, Name, ResolvConfPath string
	State                    struct {
		Pid    int
		Paused bool
	}
	Config     struct{ Labels map[string]string }
	HostConfig struct {
		AutoRemove, PublishAllPorts bool
		DNS, Binds                  []string
		Mounts                      []struct{ Source string }
		PortBindings                map[string][]struct{ HostPort string }
		RestartPolicy               struct{ Name string }
	}
	Mounts          []struct{ Type, Name, Destination string }
	NetworkSettings struct{ Networks map[string]struct{} }
}

var (
	schedulerLabels = []string{"com.docker.swarm.task.id", "com.hashicorp.nomad.alloc_id", "io.kubernetes.pod.uid"}
	generatedVolume = regexp.MustCompile(`^[0-9a-f]{64}$`)
)

func (c *inspected) running() Running {
	h := &c.HostConfig
	r := Running{
		ID: c.ID, Name: strings.TrimPrefix(c.Name, "/"), PID: c.State.Pid, Paused: c.State.Paused,
		Restarts:   h.RestartPolicy.Name == "always" || h.RestartPolicy.Name == "unless-stopped",
		Scheduled:  slices.ContainsFunc(schedulerLabels, func(l string) bool { return c.Config.Labels[l] != "" }),
		AutoRemove: h.AutoRemove, Ephemeral: h.PublishAllPorts,
		Networks: slices.Sorted(maps.Keys(c.NetworkSettings.Networks)), OwnDNS: len(h.DNS) > 0, ResolvConf: c.ResolvConfPath,
	}
	named := map[string]bool{}
	for _, bind := range h.Binds {
		source, _, _ := strings.Cut(bind, ":")
		named[source] = true
	}
	for _, m := range h.Mounts {
		named[m.Source] = true
	}
	for _, m := range c.Mounts {
		if m.Type == "volume" && generatedVolume.MatchString(m.Name) && !named[m.Name] {
			r.Anonymous = append(r.Anonymous, m.Destination)
		}
	}
	for _, bindings := range h.PortBindings {
		for _, b := range bindings {
			r.Ephemeral = r.Ephemeral || b.HostPort == "" || b.HostPort == "0"
		}
	}
	return r
}

// Inspect returns a container, with the PID 0 if it is stopped.
func (e *Engine) Inspect(ctx context.Context, id string) (Running, error) {
	var c inspected
	err := e.client.call(ctx, http.MethodGet, "/containers/"+id+"/json", nil, nil, &c)
	return c.running(), err
}

// Running lists the containers that run or are paused, the oldest first.
func (e *Engine) Running(ctx context.Context) (out []Running, _ error) {
	list, err := e.client.allContainers(ctx)
	if err != nil {
		return nil, err
	}
	for _, c := range slices.Backward(list) {
		if c.State != "running" && c.State != "paused" {
			continue
		}
		r, err := e.Inspect(ctx, c.ID)
		if err != nil && !IsGone(err) {
			return nil, fmt.Errorf("container %s: %w", c.name(), err)
		}
		if r.PID != 0 {
			out = append(out, r)
		}
	}
	return out, nil
}

// IsGone reports whether a call failed because its container has been removed.
func IsGone(err error) bool { return statusOf(err) == http.StatusNotFound }

// Resume brings a container back to the state that c describes. It reports whether it had to start it.
func (e *Engine) Resume(ctx context.Context, c Running) (started bool, _ error) {
	now, err := e.Inspect(ctx, c.ID)
	if err == nil && now.PID == 0 {
		err = e.client.call(ctx, http.MethodPost, "/containers/"+c.ID+"/start", nil, nil, nil)
		started = err == nil
		if statusOf(err) == http.StatusNotModified {
			err = nil
		}
	}
	if err == nil && c.Paused && !now.Paused {
		err = e.client.call(ctx, http.MethodPost, "/containers/"+c.ID+"/pause", nil, nil, nil)
	}
	return started, err
}

// LiveRestore reports whether containers outlast a restart of Docker.
func (e *Engine) LiveRestore(ctx context.Context) (bool, error) {
	var info struct{ LiveRestoreEnabled bool }
	err := e.client.call(ctx, http.MethodGet, "/info", nil, nil, &info)
	return info.LiveRestoreEnabled, err
}

// Subnets returns the names of the networks of other drivers, by their subnets. Those of Swarm and macvlan have no
// route on the host.
func (e *Engine) Subnets(ctx context.Context) (map[netip.Prefix]string, error) {
	var list []dockerNetwork
	if err := e.client.call(ctx, http.MethodGet, "/networks", nil, nil, &list); err != nil {
		return nil, err
	}
	out := map[netip.Prefix]string{}
	for _, n := range list {
		if n.Driver == Driver || n.IPAM.Driver == Driver || n.ConfigOnly {
			continue
		}
		for _, pool := range n.IPAM.Config {
			if p, err := netip.ParsePrefix(pool.Subnet); err == nil {
				out[p] = n.Name
			}
		}
	}
	return out, nil
}
