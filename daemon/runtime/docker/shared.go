package docker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/daemon/runtime/traefik"
	"nodenet/internal/state"
	"nodenet/spec"
)

// A container with network_mode host or container:NAME has no endpoint of its own for what its Traefik labels declare.
// Behind another container, such as a VPN sidecar or a pod's infra container, the labels go to that container's
// endpoint. On the host's network it gets one with an address of the node: see hostnet.go.

// sharer is such a container during one translation. It implements traefik.Shared.
type sharer struct {
	mode    string
	err     error      // why none of its routers is served
	refused bool       // Reach has returned an error
	owner   *container // whose network it uses; nil: the host's
	host    *hostClaim // nil: it is behind a container
}

// Mode implements traefik.Shared.
func (s *sharer) Mode() string { return s.mode }

// Reach implements traefik.Shared.
func (s *sharer) Reach(service string, ports []uint16) error {
	err := s.err
	if err == nil && s.host != nil {
		err = s.host.add(service, ports)
	}
	s.refused = s.refused || err != nil
	return err
}

// sharing is one search for the networks of sharers.
type sharing struct {
	*containers
	inspected map[string]*container // by ID
	all       []summary             // nil: not listed yet
	ports     *hostPorts            // nil: not read yet
}

// addShared completes the containers that use another's network. The caller holds cs.traefik.mu.
func (cs *containers) addShared(ctx context.Context, list []traefik.Container) error {
	s := &sharing{containers: cs, inspected: map[string]*container{}}
	for i := range list {
		c := cs.traefik.inspected[list[i].ID]
		if c == nil || !c.onHost() && c.networkOwner() == "" {
			continue
		}
		if err := s.share(ctx, &list[i], cmp.Or(s.inspect(ctx, c.ID), c)); err != nil {
			return err
		}
	}
	cs.hosts.inspected = s.inspected
	return ctx.Err()
}

func (c *container) onHost() bool { return c.HostConfig.NetworkMode == "host" }

// networkOwner returns the ID of the container whose network namespace it joined; empty: none.
func (c *container) networkOwner() string {
	if id, ok := strings.CutPrefix(c.HostConfig.NetworkMode, "container:"); ok {
		return id
	}
	return ""
}

// inspect returns the state of a container, or the last known one if the runtime does not respond; nil: it is gone.
func (s *sharing) inspect(ctx context.Context, id string) *container {
	if c, done := s.inspected[id]; done {
		return c
	}
	ctx, cancel := context.WithTimeout(ctx, listTime)
	defer cancel()
	c := new(container)
	if err := s.client.call(ctx, http.MethodGet, "/containers/"+id+"/json", nil, nil, c); IsGone(err) {
		c = nil
	} else if err != nil {
		c = s.hosts.inspected[id]
	}
	s.inspected[id] = c
	return c
}

// maxOwners bounds a chain of containers that each joined the next one's network.
const maxOwners = 8

func (s *sharing) share(ctx context.Context, out *traefik.Container, c *container) error {
	owner := c
	for i := 0; i < maxOwners && owner != nil && owner.networkOwner() != ""; i++ {
		owner = s.inspect(ctx, owner.networkOwner())
	}
	switch {
	case owner == nil:
		out.Shared = &sharer{mode: "container:" + short(c.networkOwner()),
			err: errors.New("the container whose network it used is removed: create it again")}
	case owner.onHost():
		if s.ports == nil {
			s.ports = s.readHostPorts()
		}
		out.Networks = []traefik.Network{{Namespace: spec.DefaultNamespace}}
		out.Shared = &sharer{mode: "host", err: unfit(c, nil), host: &hostClaim{ports: s.ports, id: c.ID}}
	case maps.Equal(traefikOnly(c.Config.Labels), traefikOnly(owner.Config.Labels)):
		// As in a pod, whose containers inherit its labels. The owner declares the same.
	default:
		return s.shareWith(ctx, out, c, owner)
	}
	return nil
}

func traefikOnly(labels map[string]string) map[string]string {
	labels = maps.Clone(labels)
	maps.DeleteFunc(labels, func(label, _ string) bool { return !strings.HasPrefix(strings.ToLower(label), "traefik.") })
	return labels
}

// shareWith gives a container the networks of the one whose namespace it joined.
func (s *sharing) shareWith(ctx context.Context, out *traefik.Container, c, owner *container) (err error) {
	if s.all == nil {
		if s.all, err = s.client.allContainers(ctx); err != nil {
			return err
		}
	}
	shared := &sharer{mode: "container:" + owner.name(), owner: owner}
	out.Shared = shared
	i := slices.IndexFunc(s.all, func(o summary) bool { return o.ID == owner.ID })
	if i < 0 || owner.State.Pid == 0 {
		shared.err = fmt.Errorf("container %s, whose network it uses, does not run: start it, and then restart %s",
			owner.name(), c.name())
		return nil
	}
	if api.NetnsID(description(c).Netns) != api.NetnsID(description(owner).Netns) {
		shared.err = fmt.Errorf("container %s has restarted, and %s is left in its old network: restart %[2]s",
			owner.name(), c.name())
		return nil
	}
	of := s.traefikContainer(&s.all[i], owner)
	out.Networks = of.Networks
	shared.err = unfit(c, owner)
	if of.Fault != nil {
		shared.err = fmt.Errorf("container %s, whose network it uses: %w", owner.name(), of.Fault)
	}
	return nil
}

// unfit returns why a sharer must get no requests, or nil. owner may be nil.
func unfit(c, owner *container) error {
	if waits := description(c).Waits; waits != "" {
		return errors.New(waits)
	}
	for _, label := range slices.Sorted(maps.Keys(c.Config.Labels)) {
		inherited := owner != nil && owner.Config.Labels[label] == c.Config.Labels[label]
		if strings.HasPrefix(label, state.LabelIngress) && !inherited { // it may be meant to restrict the route
			return fmt.Errorf("its %s labels would take precedence, but have no effect without a network of its own: "+
				"remove them", state.LabelIngress)
		}
	}
	return nil
}

// placeShared moves the translated labels of sharers to the endpoints that carry them.
func (cs *containers) placeShared(list []traefik.Container, result *traefik.Result) {
	plan := hostPlan{endpoints: map[string]hostEndpoint{}}
	for i := range list {
		c := &list[i]
		s, ok := c.Shared.(*sharer)
		if !ok {
			continue
		}
		labels := result.Labels[c.ID]
		delete(result.Labels, c.ID)
		if s.host != nil {
			plan.watch(s.host)
		}
		_, closes := labels[state.LabelIngressClosed]
		switch {
		case len(labels) == 0:
		case len(labels) == 1 && closes && s.refused: // like a stopped one, it must not close its replicas' routes
		case s.host != nil:
			plan.endpoints[c.ID] = hostEndpoint{name: c.Name, addr: s.host.address(), labels: labels}
		case s.owner != nil:
			result.Labels[s.owner.ID] = withSharer(result.Labels[s.owner.ID], s.owner, c.ID, labels)
		}
	}
	cs.hosts.set(&plan)
}

// withSharer adds the translated labels of a sharer to those of the owner of its network. Each container numbers its
// routes from 1, so they get its ID.
func withSharer(all map[string]string, owner *container, id string, labels map[string]string) map[string]string {
	if all == nil {
		all = map[string]string{}
	}
	for label, value := range labels {
		switch {
		case label == state.LabelIngressClosed:
			if before := cmp.Or(all[label], owner.Config.Labels[label]); before != "" {
				value = before + "," + value
			}
		case strings.HasPrefix(label, state.LabelIngress):
			label += "-" + short(id)
		}
		all[label] = value
	}
	return all
}
