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
	"sync"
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
	Starting bool // it has a health check that has not passed
	ExitCode int  // of a stopped one

	// Service is PROJECT/SERVICE of Compose. Needs has the services that it depends on; true: they must be healthy.
	Service string
	Needs   map[string]bool
	// Shares is the ID or name of the container whose network namespace it uses.
	Shares string

	Restarts   bool     // Docker's restart policy covers a restart of Docker
	Scheduled  bool     // Swarm, Nomad or a kubelet replaces it
	AutoRemove bool     // --rm
	Anonymous  []string // mount points of the volumes that --rm deletes
	Ephemeral  bool     // Docker chose a published port, and chooses again at each start

	Networks   []string     // sorted; host and none count as networks
	OwnDNS     []netip.Addr // --dns
	ResolvConf string       // path on the host
}

// inspected is what Running is derived from.
type inspected struct {
	ID, Name, ResolvConfPath string
	State                    struct {
		Pid, ExitCode int
		Paused        bool
		Health        *struct{ Status string }
	}
	Config     struct{ Labels map[string]string }
	HostConfig struct {
		AutoRemove, PublishAllPorts bool
		NetworkMode                 string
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
	generatedVolume = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[0-9a-f]{64}$`) })
)

func (c *inspected) running() Running {
	h := &c.HostConfig
	r := Running{
		ID: c.ID, Name: strings.TrimPrefix(c.Name, "/"), PID: c.State.Pid, Paused: c.State.Paused,
		Restarts:   h.RestartPolicy.Name == "always" || h.RestartPolicy.Name == "unless-stopped",
		Scheduled:  slices.ContainsFunc(schedulerLabels, func(l string) bool { return c.Config.Labels[l] != "" }),
		AutoRemove: h.AutoRemove, Ephemeral: h.PublishAllPorts,
		Networks: slices.Sorted(maps.Keys(c.NetworkSettings.Networks)), OwnDNS: parseAddrs(h.DNS),
		ResolvConf: c.ResolvConfPath,
	}
	r.ExitCode = c.State.ExitCode
	r.Starting = c.State.Health != nil && c.State.Health.Status != "healthy"
	r.Service, r.Needs = composeService(c.Config.Labels)
	if other, ok := strings.CutPrefix(h.NetworkMode, "container:"); ok {
		r.Shares = other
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
		if m.Type == "volume" && generatedVolume().MatchString(m.Name) && !named[m.Name] {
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

// composeService reads Compose's labels. That for dependencies is a list of SERVICE:CONDITION:RESTART.
func composeService(labels map[string]string) (service string, needs map[string]bool) {
	project := labels["com.docker.compose.project"]
	if project == "" {
		return "", nil
	}
	needs = map[string]bool{}
	for item := range strings.SplitSeq(labels["com.docker.compose.depends_on"], ",") {
		if name, condition, _ := strings.Cut(item, ":"); name != "" {
			needs[project+"/"+name] = strings.HasPrefix(condition, "service_healthy")
		}
	}
	return project + "/" + labels["com.docker.compose.service"], needs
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

// Start starts a container, unless it runs.
func (e *Engine) Start(ctx context.Context, id string) error {
	err := e.client.call(ctx, http.MethodPost, "/containers/"+id+"/start", nil, nil, nil)
	if statusOf(err) == http.StatusNotModified {
		return nil
	}
	return err
}

// Pause pauses a container that runs.
func (e *Engine) Pause(ctx context.Context, id string) error {
	return e.client.call(ctx, http.MethodPost, "/containers/"+id+"/pause", nil, nil, nil)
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
