package dnsstandby

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"

	"nodenet/internal/state"
	"nodenet/spec"
)

// container is one of the model, which knows nothing of holders, claims and indexes.
type container struct {
	id            int // also its age: the lowest is the oldest
	node, runtime string
	name, alias   string
	project       string
	bridge        string // of its runtime; may be empty
	namespace     string // of its network of the cluster; may be empty
	state         string
}

const (
	running   = "running"
	unhealthy = "unhealthy"
	stopped   = "stopped"

	ofWorld = "192.0.2.1"
	fails   = "NXDOMAIN"
)

var (
	shortNames = []string{"db", "app", "cache"}
	namespaces = []string{"shop", "default", "com"}
)

func (c container) addr() netip.Addr { return netip.AddrFrom4([4]byte{10, 244, 0, byte(c.id + 2)}) }
func (c container) bridgeAddr() netip.Addr {
	return netip.AddrFrom4([4]byte{172, 18, 0, byte(c.id + 2)})
}
func (c container) has(name string) bool { return c.name == name || c.alias == name }

type model []container

func pick(r *rand.Rand, from ...string) string { return from[r.IntN(len(from))] }

// change adds, removes, stops or starts a container.
func (m model) change(r *rand.Rand, id int) model {
	m = slices.Clone(m)
	switch at := r.IntN(len(m) + 1); {
	case at < len(m) && r.IntN(6) == 0:
		return slices.Delete(m, at, at+1)
	case at < len(m) && r.IntN(2) == 0:
		m[at].state = pick(r, running, unhealthy, stopped)
		return m
	}
	c := container{id: id, node: pick(r, "n1", "n2"), runtime: pick(r, "docker", "docker", "podman"), state: running,
		name: pick(r, shortNames...), alias: pick(r, shortNames...), project: pick(r, "", "blog", "wiki"),
		bridge: pick(r, "", "", "front", "back"), namespace: pick(r, namespaces...)}
	if c.bridge != "" && r.IntN(2) == 0 {
		c.namespace = ""
	}
	if c.project != "" || slices.ContainsFunc(m, func(o container) bool { return o.node == c.node && o.name == c.name }) {
		c.name = fmt.Sprint("c", id)
	}
	return append(m, c)
}

func (m model) where(keep func(container) bool) model {
	return slices.DeleteFunc(slices.Clone(m), func(c container) bool { return !keep(c) })
}

func (m model) running() model { return m.where(func(c container) bool { return c.state != stopped }) }

func (m model) serving() model {
	if healthy := m.where(func(c container) bool { return c.state == running }); len(healthy) > 0 {
		return healthy
	}
	return m.running()
}

func (m model) includes(others model) bool {
	return !slices.ContainsFunc(others, func(c container) bool { return !slices.Contains(m, c) })
}

// meaning is what a client gets for a name.
type meaning struct {
	owner    model
	onBridge bool
}

func (m meaning) addrs(node string) (list []string) {
	for _, c := range m.owner {
		switch {
		case node != "" && c.node != node:
		case m.onBridge:
			list = append(list, c.bridgeAddr().String())
		default:
			list = append(list, c.addr().String())
		}
	}
	slices.Sort(list)
	return list
}

// replicasOf returns those among all holders that share the name with one.
func (m model) replicasOf(one container, name string) model {
	return m.where(func(c container) bool {
		return c == one || c.project == one.project && (c.project != "" || c.name != name && one.name != name)
	})
}

// in resolves a name in a namespace: the client's project, or else the oldest owner.
func (m model) in(client container, namespace, name string) (_ meaning, found bool) {
	all := m.where(func(c container) bool { return c.namespace == namespace && c.has(name) })
	if len(all) == 0 {
		return meaning{}, false
	}
	own := max(0, slices.IndexFunc(all, func(c container) bool { return c.project != "" && c.project == client.project }))
	return meaning{owner: all.replicasOf(all[own], name).serving()}, true
}

// resolve follows docs/reference/container-dns.md. Not found: the name is the world's.
func (m model) resolve(client container, name string) (_ meaning, found bool) {
	short, namespace, qualified := strings.Cut(name, ".")
	if qualified && namespace == "com" {
		return meaning{}, false
	}
	if qualified {
		return m.in(client, strings.TrimSuffix(namespace, ".pod.cluster.local"), short)
	}
	ofProject := func(c container) bool { return c.project != "" && c.project == client.project }
	onBridge := m.where(func(c container) bool {
		return c.has(name) && c.bridge != "" && c.bridge == client.bridge && c.node == client.node
	})
	inNamespace := m.where(func(c container) bool { return c.has(name) && c.namespace == client.namespace })
	neighbour := inNamespace.where(func(c container) bool {
		return client.runtime == "docker" && c.node == client.node && c.project == "" && c.name == name
	})
	own := onBridge.where(ofProject)
	replicas := inNamespace.where(ofProject)
	staysOnBridge := !replicas.includes(own) || len(own.running()) > 0 && replicas.serving().includes(own.running())
	switch {
	case len(own) > 0 && staysOnBridge:
		return meaning{owner: own.running(), onBridge: true}, true
	case len(replicas) > 0:
		return meaning{owner: replicas.serving()}, true
	case len(onBridge) > 0:
		return meaning{owner: onBridge.running(), onBridge: true}, true
	case len(neighbour) > 0:
		return meaning{owner: neighbour.serving()}, true
	}
	return m.in(client, client.namespace, name)
}

// view returns the records of the model on a node. With withdrawn, it has given up the other one.
func (m model) view(rev int, self state.NodeID, withdrawn bool) *state.View {
	var endpoints []*state.EndpointView
	var claims []*state.NameClaimView
	for _, c := range m {
		names := []string{c.name, c.alias}
		claim := &state.NameClaim{Runtime: c.runtime, Container: c.name, Project: c.project}
		claims = append(claims, &state.NameClaimView{NameClaim: claim, Owner: state.NodeID(c.node)})
		resolver := new(state.ContainerResolver)
		if c.bridge != "" {
			resolver.Networks = []string{c.bridge}
			claim.Networks = []state.ClaimedNames{{Network: c.bridge, Names: names}}
		}
		if c.bridge != "" && c.state != stopped {
			claim.Networks[0].Addrs = []netip.Addr{c.bridgeAddr()}
		}
		if c.namespace == "" {
			continue
		}
		claim.Networks = append(claim.Networks,
			state.ClaimedNames{Network: c.namespace, Namespace: c.namespace, Names: names, Since: int64(c.id)})
		if c.state == stopped {
			continue
		}
		e := &state.Endpoint{ID: fmt.Sprint(c.id, "/eth0"), Network: c.namespace, Namespace: c.namespace, Name: c.name,
			Kind: c.runtime, Addrs: []netip.Addr{c.addr()}, Ready: true, Labels: map[string]string{state.LabelComposeProject: c.project},
			Container: &state.Container{Names: names, Resolver: resolver}}
		if c.state == unhealthy {
			e.Why = unhealthy
		}
		owner := state.NodeID(c.node)
		endpoints = append(endpoints, &state.EndpointView{Endpoint: e, Owner: owner, Serving: owner == self || !withdrawn})
	}
	v := state.View{Rev: uint64(rev), Self: self}
	for _, namespace := range namespaces {
		v.Networks = append(v.Networks, state.NetworkView{Network: spec.Network{Name: namespace, Overlay: spec.OverlayVXLAN}})
	}
	return state.NewView(v, endpoints, nil).WithNameClaims(claims)
}
