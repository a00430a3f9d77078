package docker

import (
	"maps"
	"net/netip"
	"path"
	"reflect"
	"slices"
	"strings"
	"sync"

	wire "github.com/miekg/dns"

	"nodenet/daemon/runtime/docker/dnsproxy"
)

// directory has the names of all running containers, by which a proxy knows what Docker's resolver has. The zero value
// is empty, and safe for concurrent use.
type directory struct {
	mu       sync.Mutex
	entries  map[string]entry         // by container
	networks map[string]dockerNetwork // by name
	complete bool                     // all containers have been read once
	lost     bool                     // dockerd has ended since they were last read

	// These are derived on demand.
	facts   map[string]*dnsproxy.Facts // by sandbox
	zones   map[string]map[string]bool // by network
	changed chan struct{}
}

// entry is one container. Its names are lower-case and fully qualified.
type entry struct {
	sandbox    string
	ownServers []netip.Addr          // --dns
	on         map[string]membership // by network
}

type membership struct {
	given, generated []string // other containers resolve these
	links            []string // it alone resolves these
}

func entryOf(c *container) entry {
	e := entry{sandbox: short(c.NetworkSettings.SandboxID), ownServers: parseAddrs(c.HostConfig.DNS), on: map[string]membership{}}
	for network, n := range c.NetworkSettings.Networks {
		if network == "bridge" { // the default one has no names
			continue
		}
		var m membership
		for _, name := range append([]string{c.name(), c.Config.Hostname, short(c.ID)}, n.Aliases...) {
			if name == short(c.ID) {
				m.generated = append(m.generated, wire.CanonicalName(name))
			} else if name != "" {
				m.given = append(m.given, wire.CanonicalName(name))
			}
			m.generated = append(m.generated, wire.CanonicalName(name+"."+network))
		}
		for _, address := range []string{n.IPAddress, n.GlobalIPv6Address} {
			if reverse, err := wire.ReverseAddr(address); err == nil {
				m.generated = append(m.generated, reverse)
			}
		}
		for _, link := range n.Links { // NAME[:ALIAS]
			alias := path.Base(link[strings.IndexByte(link, ':')+1:])
			m.links = append(m.links, wire.CanonicalName(alias), wire.CanonicalName(alias+"."+network))
		}
		e.on[network] = m
	}
	return e
}

// invalidate drops what was derived. The caller holds mu.
func (d *directory) invalidate() {
	if d.changed != nil {
		close(d.changed)
	}
	d.changed = nil
}

// set notes a container; nil: it does not run.
func (d *directory) set(id string, c *container) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.entries == nil {
		d.entries = map[string]entry{}
	}
	before := d.entries[id]
	if c == nil {
		delete(d.entries, id)
	} else {
		d.entries[id] = entryOf(c)
	}
	if !reflect.DeepEqual(before, d.entries[id]) {
		d.invalidate()
	}
}

func (d *directory) setNetworks(byName map[string]dockerNetwork) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !reflect.DeepEqual(d.networks, byName) {
		d.networks = byName
		d.invalidate()
	}
}

func (d *directory) setComplete() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.complete || d.lost {
		d.complete = true
		d.lost = false
		d.invalidate()
	}
}

func (d *directory) setLost() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lost = true
	d.invalidate()
}

// outdated returns the containers whose entries do not fit Docker's list of running ones.
func (d *directory) outdated(running []listed) (ids []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	left := maps.Clone(d.entries)
	for _, c := range running {
		networks := maps.Clone(c.NetworkSettings.Networks)
		delete(networks, "bridge")
		if !maps.EqualFunc(networks, left[c.ID].on, func(struct{}, membership) bool { return true }) {
			ids = append(ids, c.ID)
		}
		delete(left, c.ID)
	}
	return slices.AppendSeq(ids, maps.Keys(left))
}

// nameServers returns those of each sandbox: its own, or else the default ones.
func (d *directory) nameServers(defaults []netip.Addr) map[string][]netip.Addr {
	d.mu.Lock()
	defer d.mu.Unlock()
	servers := map[string][]netip.Addr{}
	for _, e := range d.entries {
		servers[e.sandbox] = defaults
		if len(e.ownServers) > 0 {
			servers[e.sandbox] = e.ownServers
		}
	}
	return servers
}

// Facts implements dnsproxy.Containers.
func (d *directory) Facts(sandbox string) (*dnsproxy.Facts, <-chan struct{}) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.changed == nil {
		d.changed = make(chan struct{})
		d.facts = map[string]*dnsproxy.Facts{}
		d.zones = map[string]map[string]bool{}
	}
	if d.facts[sandbox] == nil && d.complete && d.networks != nil {
		for _, e := range d.entries {
			if e.sandbox == sandbox {
				d.facts[sandbox] = d.derive(e)
			}
		}
	}
	return d.facts[sandbox], d.changed
}

func (d *directory) derive(e entry) *dnsproxy.Facts {
	links := map[string]bool{}
	f := &dnsproxy.Facts{OwnServers: len(e.ownServers) > 0, Restarting: d.lost, Names: []map[string]bool{links}}
	for network, m := range e.on {
		for _, name := range m.links {
			links[name] = true
		}
		f.Names = append(f.Names, d.zone(network))
		f.Incomplete = f.Incomplete || d.networks[network].Scope == "swarm"
		f.Foreign = append(f.Foreign, m.links...)
		if d.networks[network].Driver == Driver {
			continue
		}
		for _, other := range d.entries {
			f.Foreign = append(f.Foreign, other.on[network].given...)
		}
	}
	slices.Sort(f.Foreign)
	f.Foreign = slices.Compact(f.Foreign)
	// The rules take only the first ones, and programs use `db` rather than `shop-db-1`.
	slices.SortStableFunc(f.Foreign, func(a, b string) int { return len(a) - len(b) })
	return f
}

// zone returns all names on a network.
func (d *directory) zone(network string) map[string]bool {
	if d.zones[network] == nil {
		d.zones[network] = map[string]bool{}
		for _, e := range d.entries {
			for _, name := range slices.Concat(e.on[network].given, e.on[network].generated) {
				d.zones[network][name] = true
			}
		}
	}
	return d.zones[network]
}
