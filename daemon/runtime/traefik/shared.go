package traefik

import (
	"cmp"
	"fmt"

	"nodenet/spec/word"
)

// Shared is the network of a container that has none of its own: the host's, or another container's.
type Shared interface {
	// Mode returns the container's network_mode, such as host or container:vpn.
	Mode() string
	// Reach returns why a service must not lead to some TCP ports there, or nil. A redirect has neither.
	Reach(service string, ports []uint16) error
}

// unreachableError says why the ingress cannot use a container now. Like one on a foreign network, it is no backend,
// and leaves its routers to its replicas.
type unreachableError struct{ error }

func (unreachableError) Is(target error) bool { return target == errUnattached }

// admitShared takes its networks from a container that shares them, unless the mapping has opted in.
func (t *translation) admitShared(c *Container) {
	if t.sharingError(c) != nil {
		c.Networks = nil
	}
}

func (t *translation) sharingError(c *Container) error {
	if c.Shared == nil {
		return nil
	}
	return t.needsLevel2("network_mode " + word.Shown(c.Shared.Mode()))
}

// reachable returns the containers that may get a router's requests, or why there are none. s is nil for a redirect.
func (t *translation) reachable(containers []*Container, s *service) (homes []*Container, _ error) {
	var reason error
	for _, c := range containers {
		if err := t.reachShared(c, s); err != nil {
			reason = cmp.Or[error](reason, unreachableError{err})
		} else if len(c.Networks) > 0 {
			homes = append(homes, c)
		}
	}
	if len(homes) == 0 {
		return nil, cmp.Or(reason, errUnattached)
	}
	return homes, nil
}

func (t *translation) reachShared(c *Container, s *service) error {
	if err := t.sharingError(c); err != nil || c.Shared == nil {
		return err
	}
	var name string
	var ports []uint16
	if s != nil {
		name = s.ownName()
		ports = s.ports()
	}
	if err := c.Shared.Reach(name, ports); err != nil {
		return err
	}
	if len(c.Networks) == 0 {
		return fmt.Errorf("its network_mode is %s, and that container is on no network of nodenet", word.Shown(c.Shared.Mode()))
	}
	return nil
}

// ports returns the ports to which a service and its health check connect.
func (s *service) ports() []uint16 {
	ports := []uint16{s.port}
	if port, err := word.Port(s.check["port"]); err == nil && s.check["path"] != "" { // validate reports a wrong one
		ports = append(ports, port)
	}
	return ports
}
