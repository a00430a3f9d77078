package docker

import (
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/daemon/runtime/docker/dnsproxy"
	"nodenet/internal/state"
)

// directory has the names of all containers of one runtime, running or not. The zero value is empty, and safe for
// concurrent use.
type directory struct {
	mu       sync.Mutex
	entries  map[string]entry         // by container
	networks map[string]dockerNetwork // by name; only Docker's
	servers  []netip.Addr             // of containers without --dns
	viaNode  bool                     // the first of those is the node's resolver
	complete bool                     // all containers have been read once
	lost     bool                     // the runtime has ended since they were last read
	rev      uint64                   // of the cluster state, after the last change of the claims; 0: none was compared yet
	dirty    bool                     // entries have changed since then

	// These are derived on demand.
	facts   map[string]*dnsproxy.Facts // by sandbox
	zones   map[string]map[string]bool // by network
	changed chan struct{}

	noted func() // is called after each change, and must not block; may be nil
}

// entry is one container.
type entry struct {
	name       string
	created    time.Time
	removed    bool // see set
	labels     map[string]string
	sandbox    string                // empty: it does not run
	ownServers []netip.Addr          // --dns
	on         map[string]membership // by network
}

type membership struct {
	names []string // as the user wrote them
	addrs []netip.Addr
}

// hasNames reports whether a runtime resolves names on a network. Its default one has none.
func hasNames(network string) bool {
	return !slices.Contains([]string{"bridge", "podman", "host", "none"}, network)
}

func entryOf(c *container) entry {
	d := description(c)
	e := entry{name: c.name(), created: c.Created, labels: d.Labels, ownServers: parseAddrs(c.HostConfig.DNS),
		on: map[string]membership{}}
	if c.State.Pid != 0 {
		e.sandbox = short(c.NetworkSettings.SandboxID)
	}
	for network, n := range c.NetworkSettings.Networks {
		m := membership{names: c.namesOn(network)}
		if c.State.Pid != 0 {
			m.addrs = parseAddrs([]string{n.IPAddress, n.GlobalIPv6Address})
		}
		e.on[network] = m
	}
	if strings.HasPrefix(c.HostConfig.NetworkMode, "container:") { // Podman shows the networks of its pod
		e.on = nil
	}
	return e
}

// invalidate drops what was derived. The caller holds mu.
func (d *directory) invalidate() {
	if d.changed != nil {
		close(d.changed)
	}
	d.changed = nil
	if d.noted != nil {
		d.noted()
	}
}

// set notes a container. One that was removed (nil) counts as stopped until prune: its successor may not be read yet.
func (d *directory) set(id string, c *container) {
	d.mu.Lock()
	defer d.mu.Unlock()
	before, known := d.entries[id]
	now := before
	switch {
	case c != nil:
		now = entryOf(c)
	case known:
		now.removed = true
		now.sandbox = ""
		now.on = map[string]membership{}
		for network, m := range before.on {
			now.on[network] = membership{names: m.names}
		}
	}
	if reflect.DeepEqual(before, now) {
		return
	}
	if d.entries == nil {
		d.entries = map[string]entry{}
	}
	d.entries[id] = now
	d.dirty = true
	d.invalidate()
}

func (d *directory) setNetworks(byName map[string]dockerNetwork) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !reflect.DeepEqual(d.networks, byName) {
		d.networks = byName
		d.invalidate()
	}
}

func (d *directory) setServers(servers []netip.Addr, resolver netip.Addr) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !slices.Equal(d.servers, servers) {
		d.servers = servers
		d.viaNode = len(servers) > 0 && servers[0] == resolver
		d.invalidate()
	}
}

func (d *directory) setRev(rev uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.rev = rev
	d.invalidate()
}

func (d *directory) setLost() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lost = true
}

func (d *directory) isCurrent() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.complete && !d.lost && !d.dirty
}

func (d *directory) isRemoved(id string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.entries[id].removed
}

// known returns the IDs of all entries.
func (d *directory) known() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Collect(maps.Keys(d.entries))
}

// outdated returns the containers of the runtime's list whose entries do not fit it.
func (d *directory) outdated(all []summary) (ids []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, c := range all {
		e, known := d.entries[c.ID]
		networks := slices.Collect(maps.Keys(c.NetworkSettings.Networks))
		if c.State == "dead" || !known && !slices.ContainsFunc(networks, hasNames) { // Docker often cannot inspect dead ones
			continue
		}
		fits := d.complete && known && e.name == c.name() && len(e.on) == len(networks)
		for network, n := range c.NetworkSettings.Networks {
			m, has := e.on[network]
			fits = fits && has && (c.isStopped() && m.addrs == nil || isFirst(m.addrs, n.IPAddress))
		}
		if !fits {
			ids = append(ids, c.ID)
		}
	}
	return ids
}

// unknown returns the names of those containers of the runtime's list that have no entry.
func (d *directory) unknown(all []summary) map[string]bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	names := map[string]bool{}
	for _, c := range all {
		if _, known := d.entries[c.ID]; !known && slices.ContainsFunc(slices.Collect(maps.Keys(c.NetworkSettings.Networks)), hasNames) {
			names[c.name()] = true
		}
	}
	return names
}

func isFirst(addrs []netip.Addr, text string) bool {
	return len(addrs) == 0 && text == "" || len(addrs) > 0 && addrs[0].String() == text
}

// prune drops those of some containers that a later list of the runtime lacks. All that it has were read.
func (d *directory) prune(ids []string, all []summary) {
	d.mu.Lock()
	defer d.mu.Unlock()
	exists := map[string]bool{}
	for _, c := range all {
		exists[c.ID] = true
	}
	before := len(d.entries)
	for _, id := range ids {
		if !exists[id] {
			delete(d.entries, id)
		}
	}
	if len(d.entries) != before {
		d.invalidate()
	}
	d.complete = true
	d.lost = false
	d.dirty = true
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
	if d.facts[sandbox] == nil && d.rev > 0 && d.networks != nil {
		for _, e := range d.entries {
			if e.sandbox == sandbox {
				d.facts[sandbox] = d.derive(e)
			}
		}
	}
	return d.facts[sandbox], d.changed
}

func (d *directory) derive(e entry) *dnsproxy.Facts {
	f := &dnsproxy.Facts{Servers: d.servers, OwnServers: len(e.ownServers) > 0, Names: []map[string]bool{}, Rev: d.rev}
	f.ViaNode = d.viaNode && !f.OwnServers
	if f.OwnServers {
		f.Servers = e.ownServers
	}
	for _, network := range slices.Sorted(maps.Keys(e.on)) {
		f.Addrs = append(f.Addrs, e.on[network].addrs...)
		if d.networks[network].Scope == "swarm" && hasNames(network) {
			f.Unlisted = append(f.Unlisted, network)
		}
		if hasNames(network) {
			f.Names = append(f.Names, d.zone(network))
		}
	}
	return f
}

// zone returns all names that Docker resolves on a network.
func (d *directory) zone(network string) map[string]bool {
	if d.zones[network] != nil {
		return d.zones[network]
	}
	zone := map[string]bool{}
	for _, e := range d.entries {
		m := e.on[network]
		for _, a := range m.addrs {
			reverse, _ := wire.ReverseAddr(a.String()) // it is an address
			zone[strings.TrimSuffix(reverse, ".")] = true
		}
		for _, name := range m.names {
			if e.sandbox != "" {
				zone[strings.ToLower(name)] = true
				zone[strings.ToLower(name+"."+network)] = true
			}
		}
	}
	d.zones[network] = zone
	return zone
}

// isOneOff reports whether `compose run` has created a container.
func isOneOff(labels map[string]string) bool { return labels[state.LabelComposeOneOff] == "True" }
