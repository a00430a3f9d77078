package joined

import (
	"slices"
	"strings"
)

type lifeState string

const (
	stateCreated lifeState = "created"
	stateRunning lifeState = "running"
	stateStopped lifeState = "stopped"
	stateRemoved lifeState = "removed"
)

const (
	byDocker = "docker"
	byPodman = "podman"
	byAttach = "attach" // like a pod: a search path, and ndots:5
)

// workload is a container as the model and the runtime know it.
type workload struct {
	name, hostname   string
	aliases          []string // on all its networks
	project, service string
	oneOff           bool
	runtime          string
	host             int
	bridge           string   // one of Docker's own networks, or ""
	networks         []string // of nodenet
	link             *workload
	dns, search      string
	flags            string // those that the model ignores
	isClient         bool
	wave             int // owners of earlier waves are older

	state             lifeState
	unhealthy, paused bool
	addrs             map[string]string // by network
	netns             container
}

const linkAlias = "linked"

// namespaces maps nodenet's networks to their namespaces.
var namespaces = map[string]string{"pods": "default", "shop": "shop", "com": "com"}

func (w *workload) has(name string) bool {
	if w.oneOff {
		return name == w.name
	}
	return name == w.name || name == w.hostname || slices.Contains(w.aliases, name)
}

// owner identifies the containers that share a name.
func (w *workload) owner(name string) string {
	switch {
	case w.project != "":
		return "project " + w.project
	case slices.Contains(w.aliases, name):
		return "alias"
	}
	return strings.Join([]string{w.runtime, w.netns.on.Name, w.name}, " ")
}

// meaning is what a name means to a client. The zero value leaves the name to the world.
type meaning struct {
	rule     string
	choices  [][]string // sets of addresses, of which the rules allow each. An empty one is a stopped owner.
	complete bool       // a subset is not enough
}

func (m meaning) isWorld() bool { return m.rule == "" }

// nameModel is the table of precedence in docs/reference/container-dns.md.
type nameModel struct {
	workloads []*workload
	services  map[string]string // VIPs by NAME.NAMESPACE
}

// resolve returns the meaning by the first rule that matches.
func (m *nameModel) resolve(client *workload, name string) meaning {
	for _, rule := range []struct {
		name    string
		choices func(*workload, string) [][]string
	}{
		{"project", m.inProject},
		{"host", m.onHost},
		{"networks", m.inNetworks},
		{"cluster", m.inCluster},
	} {
		if choices := rule.choices(client, name); len(choices) > 0 {
			return meaning{rule: rule.name, choices: choices, complete: rule.name == "cluster"}
		}
	}
	return meaning{}
}

func (m *nameModel) inProject(client *workload, name string) (choices [][]string) {
	if client.project == "" {
		return nil
	}
	neighbours := ofProject(m.onBridge(client, name), client.project)
	if addrs := runningAddrs(neighbours, client.bridge); len(addrs) > 0 {
		return [][]string{addrs}
	}
	for _, network := range client.networks {
		if own := ofProject(m.onNetwork(network, name), client.project); len(own) > 0 {
			choices = append(choices, healthyAddrs(own, network))
		}
	}
	if len(choices) == 0 && len(neighbours) > 0 {
		return [][]string{nil}
	}
	return choices
}

func (m *nameModel) onHost(client *workload, name string) (choices [][]string) {
	neighbours := m.onBridge(client, strings.TrimSuffix(name, "."+client.bridge))
	if name == linkAlias && client.link != nil && client.link.state != stateRemoved {
		neighbours = []*workload{client.link}
	}
	if len(neighbours) > 0 {
		return [][]string{runningAddrs(neighbours, client.bridge)}
	}
	if client.runtime != byDocker {
		return nil
	}
	for _, network := range client.networks {
		named := filterWorkloads(m.onNetwork(network, name), func(w *workload) bool {
			return w.project == "" && w.host == client.host && w.name == name
		})
		if len(named) > 0 {
			choices = append(choices, runningAddrs(named, network))
		}
	}
	return choices
}

// inNetworks allows each network that has the name, because Docker numbers interfaces at random.
func (m *nameModel) inNetworks(client *workload, name string) (choices [][]string) {
	for _, network := range client.networks {
		if vip, ok := m.services[name+"."+namespaces[network]]; ok {
			choices = append(choices, []string{vip})
		} else {
			choices = append(choices, m.ofOwner(client, network, name)...)
		}
	}
	return choices
}

func (m *nameModel) inCluster(client *workload, name string) [][]string {
	for network, namespace := range namespaces {
		if host, ok := strings.CutSuffix(name, "."+namespace+".pod.cluster.local"); ok {
			return m.ofOwner(client, network, host)
		}
		host, ok := strings.CutSuffix(name, "."+namespace+".svc.cluster.local")
		if !ok && namespace != "com" {
			host, ok = strings.CutSuffix(name, "."+namespace)
		}
		if !ok {
			continue
		}
		if vip, ok := m.services[host+"."+namespace]; ok {
			return [][]string{{vip}}
		}
		return m.ofOwner(client, network, host)
	}
	return nil
}

// ofOwner chooses the client's own project, or else the oldest owner.
func (m *nameModel) ofOwner(client *workload, network, name string) [][]string {
	holders := m.onNetwork(network, name)
	if len(holders) == 0 {
		return nil
	}
	chosen := slices.MinFunc(holders, func(a, b *workload) int { return a.wave - b.wave })
	if own := ofProject(holders, client.project); client.project != "" && len(own) > 0 {
		chosen = own[0]
	}
	replicas := filterWorkloads(holders, func(w *workload) bool { return w.owner(name) == chosen.owner(name) })
	return [][]string{healthyAddrs(replicas, network)}
}

func (m *nameModel) onBridge(client *workload, name string) []*workload {
	return filterWorkloads(m.workloads, func(w *workload) bool {
		isNeighbour := client.bridge != "" && w.bridge == client.bridge && w.host == client.host
		return isNeighbour && w.state != stateRemoved && w.has(name)
	})
}

func (m *nameModel) onNetwork(network, name string) []*workload {
	return filterWorkloads(m.workloads, func(w *workload) bool {
		return slices.Contains(w.networks, network) && w.state != stateRemoved && w.has(name)
	})
}

func filterWorkloads(all []*workload, keep func(*workload) bool) []*workload {
	return slices.DeleteFunc(slices.Clone(all), func(w *workload) bool { return !keep(w) })
}

func ofProject(all []*workload, project string) []*workload {
	return filterWorkloads(all, func(w *workload) bool { return w.project == project })
}

func runningAddrs(replicas []*workload, network string) (addrs []string) {
	for _, w := range replicas {
		if w.state == stateRunning {
			addrs = append(addrs, w.addrs[network])
		}
	}
	return addrs
}

// healthyAddrs falls back to all running replicas if none is healthy.
func healthyAddrs(replicas []*workload, network string) []string {
	healthy := filterWorkloads(replicas, func(w *workload) bool { return !w.unhealthy && !w.paused })
	if addrs := runningAddrs(healthy, network); len(addrs) > 0 {
		return addrs
	}
	return runningAddrs(replicas, network)
}
