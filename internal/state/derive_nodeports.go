package state

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"nodenet/spec"
)

// nodePort is a port of all nodes. The zero value is none.
type nodePort struct {
	port     uint16
	protocol string
}

// wantedPort is a service that wants a node port.
type wantedPort struct {
	nodePort
	namespace, name string
}

func compareWantedPorts(a, b wantedPort) int {
	return cmp.Or(cmp.Compare(a.port, b.port), strings.Compare(a.protocol, b.protocol),
		compareKeys(a.namespace, a.name, b.namespace, b.name))
}

// portClaim is a node port that a service names or was allocated.
type portClaim struct {
	nodePort
	index  int    // in Ports
	lostTo string // the full name of the service that has it instead; empty: none
}

func claimedPorts(s *spec.Service) (claims []portClaim) {
	for i, p := range s.Ports {
		if p.NodePort != 0 && !s.Headless && s.External == "" {
			claims = append(claims, portClaim{nodePort: nodePort{p.NodePort, p.Protocol}, index: i})
		}
	}
	return claims
}

// indexPorts follows the change of a service, and marks the node ports that it wants or wanted.
func (d *derivation) indexPorts(was, is *ServiceView) {
	if was != nil {
		for _, c := range was.claims {
			d.nodePorts.remove(wantedPort{c.nodePort, was.Namespace, was.Name})
			d.dirty.nodePorts[c.nodePort] = true
		}
	}
	if is != nil {
		for _, c := range is.claims {
			d.nodePorts.put(wantedPort{c.nodePort, is.Namespace, is.Name})
			d.dirty.nodePorts[c.nodePort] = true
		}
	}
}

// assignPort leaves a node port to one service for each IP version.
func (d *derivation) assignPort(p nodePort) {
	var rivals, holders []*ServiceView
	for w := range ascend(d.nodePorts, wantedPort{nodePort: p}, func(w wantedPort) bool { return w.nodePort == p }) {
		rivals = append(rivals, d.View.service(w.namespace, w.name))
	}
	for _, s := range d.ranked(rivals) {
		port, lostTo := p.port, ""
		if i := slices.IndexFunc(holders, func(h *ServiceView) bool {
			return h.Serves4() && s.Serves4() || h.Serves6() && s.Serves6()
		}); i >= 0 {
			port, lostTo = 0, holders[i].FullName()
		} else {
			holders = append(holders, s)
		}
		t := *s
		t.Ports, t.claims = slices.Clone(s.Ports), slices.Clone(s.claims)
		for i, c := range t.claims {
			if c.nodePort == p {
				t.Ports[c.index].NodePort, t.claims[i].lostTo = port, lostTo
			}
		}
		d.services.put(&t)
		d.dirty.services[s.Key()] = true
	}
}

// ranked reorders services that want the same address or port, and are sorted by key. That of the latest command
// comes first. Those of Nodefiles and labels have no HLC, and come last.
func (d *derivation) ranked(rivals []*ServiceView) []*ServiceView {
	slices.SortStableFunc(rivals, func(a, b *ServiceView) int {
		x, _ := d.declaration(a.Key())
		y, _ := d.declaration(b.Key())
		return cmp.Compare(y.Version.HLC, x.Version.HLC)
	})
	return rivals
}

// portConflicts returns the node ports that a service has lost.
func (s *ServiceView) portConflicts() (list []Conflict) {
	for _, c := range s.claims {
		if c.lostTo != "" {
			list = append(list, Conflict{What: fmt.Sprintf("node port %d/%s", c.port, c.protocol), Winner: c.lostTo,
				Loser: s.FullName(), Detail: "two services claim the port: give one of them another"})
		}
	}
	return list
}

// Declaration returns the service as it was declared, without what was allocated for it or lost to another service.
func (s *ServiceView) Declaration() spec.Service { return *cmp.Or(s.declared, &s.Service) }
