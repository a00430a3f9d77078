package docker

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	"nodenet/api"
	"nodenet/daemon/runtime/traefik/mapgen"
	"nodenet/spec/word"
)

// proxy is a container that may run Traefik, as the runtime lists it.
type proxy struct {
	summary
	Image, Command string

	runtime *containers
	others  []map[string]string // the labels of the runtime's other running containers
}

// runsTraefik goes by the image's name or title, or by the program. A list has no name for an image that was replaced.
func (p *proxy) runsTraefik() bool {
	image, _, _ := strings.Cut(p.Image, "@")
	image, _, _ = strings.Cut(path.Base(image), ":")
	program, _, _ := strings.Cut(strings.TrimPrefix(p.Command, "/entrypoint.sh "), " ")
	return p.State == "running" &&
		(image == "traefik" || p.Labels["org.opencontainers.image.title"] == "Traefik" || path.Base(program) == "traefik")
}

// findTraefik returns the container with a name, or else the only one that runs Traefik; nil: none does.
func (d *Docker) findTraefik(ctx context.Context, name string) (*proxy, error) {
	var found []*proxy
	var names []string
	for _, cs := range []*containers{d.containers, d.Podman.containers} {
		var list []*proxy
		err := cs.client.call(ctx, http.MethodGet, "/containers/json", url.Values{"all": {"1"}}, nil, &list)
		if err != nil && !api.IsDown(err) {
			return nil, err
		}
		for _, p := range list {
			if p.name() != name && (name != "" || !p.runsTraefik()) {
				continue
			}
			p.runtime = cs
			for _, other := range list {
				if other != p && !other.isStopped() {
					p.others = append(p.others, other.Labels)
				}
			}
			found = append(found, p)
			names = append(names, p.name())
		}
	}
	switch {
	case len(found) > 1:
		slices.Sort(names)
		return nil, api.Invalid("containers %s run Traefik: pick one with --container", word.List(names, 5))
	case len(found) == 1:
		return found[0], nil
	case name != "":
		return nil, api.Errorf(api.CodeNotFound, "no container %s: `docker ps -a` lists them", word.Shown(name))
	}
	return nil, nil
}

type portBindings map[string][]struct{ HostIP, HostPort string }

// proxyDetails is what the runtime has on the process and the ports of a container. Its environment has secrets.
type proxyDetails struct {
	Path   string
	Args   []string
	State  struct{ Pid int }
	Mounts []struct{ Type, Destination string }
	Config struct {
		Env        []string
		WorkingDir string
	}
	HostConfig struct {
		NetworkMode  string
		PortBindings portBindings
		Tmpfs        map[string]string
	}
	NetworkSettings struct{ Ports portBindings }
}

// generate reads the configuration of the Traefik in a container.
func (p *proxy) generate(ctx context.Context) (mapgen.Result, error) {
	var c proxyDetails
	inspect := func() error {
		return p.runtime.client.call(ctx, http.MethodGet, "/containers/"+p.ID+"/json", nil, nil, &c)
	}
	if err := inspect(); err != nil {
		return mapgen.Result{}, fmt.Errorf("inspect container %s: %w", p.name(), err)
	}
	files := &archive{ctx: ctx, client: p.runtime.client, container: p.ID, tmpfs: slices.Collect(maps.Keys(c.HostConfig.Tmpfs))}
	for _, m := range c.Mounts {
		if m.Type == "tmpfs" {
			files.tmpfs = append(files.tmpfs, m.Destination)
		}
	}
	in := mapgen.Input{Command: append([]string{c.Path}, c.Args...), Env: c.Config.Env, WorkDir: c.Config.WorkingDir,
		Files: files, HostNetwork: c.HostConfig.NetworkMode == "host", Published: c.published(), Labels: p.Labels,
		Others: p.others}
	// A script that has replaced itself with Traefik may have added arguments and variables.
	command := processWords(c.State.Pid, "cmdline")
	if env := processWords(c.State.Pid, "environ"); env != nil && command != nil && path.Base(command[0]) == "traefik" {
		in.Command = command
		in.Env = env
	}
	result := mapgen.Generate(in)
	// The runtime has the same status for a missing file and for a container that has just been removed.
	if err := inspect(); err != nil {
		return mapgen.Result{}, fmt.Errorf("inspect container %s: %w", p.name(), err)
	}
	return result, nil
}

// processWords returns the arguments or the environment of a process; nil: it has ended, or they cannot be read.
func processWords(pid int, file string) []string {
	data, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file))
	if err != nil || len(data) == 0 {
		return nil
	}
	return strings.Split(strings.TrimSuffix(string(data), "\x00"), "\x00")
}

// published prefers the bindings in effect, which have the runtime's default address, to those that were asked for.
func (c *proxyDetails) published() map[uint16][]mapgen.Binding {
	all := portBindings{}
	maps.Copy(all, c.HostConfig.PortBindings)
	for port, bindings := range c.NetworkSettings.Ports {
		if len(bindings) > 0 {
			all[port] = bindings
		}
	}
	out := map[uint16][]mapgen.Binding{}
	for text, bindings := range all {
		port, err := word.Port(strings.TrimSuffix(text, "/tcp"))
		if err != nil { // UDP
			continue
		}
		for _, b := range bindings {
			onHost, _ := strconv.ParseUint(b.HostPort, 10, 16) // 0 if the runtime picks one
			out[port] = append(out[port], mapgen.Binding{Addr: b.HostIP, Port: uint16(onHost)})
		}
	}
	return out
}

// traefikConfig returns the element of a dry run that is about Traefik's own container, or nil. It has a mapping unless
// the dry run has one to compare with. That dry run works without Traefik, so then an error is only a warning.
func (d *Docker) traefikConfig(ctx context.Context, q api.TraefikRequest) (*api.TraefikRouter, error) {
	own := cmp.Or(q.Mapping, d.containers.traefik.mapping.Load())
	p, err := d.findTraefik(ctx, q.Container)
	var result mapgen.Result
	if p != nil {
		result, err = p.generate(ctx)
	}
	switch {
	case err != nil && (q.Generate || q.Container != ""):
		return nil, err
	case err != nil:
		warning := fmt.Sprintf("Traefik's own configuration was not read: %v", err)
		return &api.TraefikRouter{Containers: []string{}, Config: &api.TraefikConfig{Warnings: []string{warning}}}, nil
	case p == nil && q.Generate:
		return nil, api.Errorf(api.CodeNotFound, "no running container has Traefik's image: name yours with --container")
	case p == nil:
		return nil, nil
	}
	config := &api.TraefikConfig{Sources: result.Sources}
	if own == nil || q.Generate {
		config.Mapping = result.Mapping
		config.Notes = result.Notes
	} else {
		config.Warnings = mapgen.Lacks(own, result.Mapping)
	}
	return &api.TraefikRouter{Containers: []string{p.name()}, Config: config}, nil
}
