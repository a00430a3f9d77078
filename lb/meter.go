package lb

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/lb/flowcache"
	"nodenet/lb/nft"
)

// The kernel counts the traffic of services in sets that have an element with a counter for each port:
//
//	guard ─┬─ translated ───────────► chain packets ─► sets packets, rangepackets, nppackets
//	       └─ and first of its flow ─► chain conns ───► sets conns, rangeconns, npconns
//
// The key is the destination before translation, so answers count too. Backends are no part of it, so their changes
// reset nothing. The flowtable takes no translated flows, and the flow cache counts its own packets.

// countChain returns the chain that looks packets up in the sets that begin at first.
func countChain(name string, first setID) nft.Chain {
	// Packets from this host to itself were counted on their way out.
	rules := []nft.Rule{{nft.MatchDevice{F: nft.Iif, Pattern: "lo"}, nft.Return}}
	// nft reads the original port only after a match of one protocol.
	for _, proto := range []uint8{nft.TCP, nft.UDP, nft.SCTP} {
		for _, v := range nft.Versions {
			for _, kind := range []portKind{ofService, ofRange, ofNode} { // the order of chain vip
				key := []nft.Field{v.OrigDaddr(), nft.Proto, nft.OrigDport}
				rule := nft.Rule{nft.MatchProto{Proto: proto}}
				if kind == ofNode {
					key, rule = key[1:], append(rule, nft.MatchVersion{V: v})
				}
				rules = append(rules, append(rule, nft.In(declared[v][first+setID(kind)].Name, key...), nft.Return))
			}
		}
	}
	return nft.Chain{Name: name, Rules: rules}
}

// counted reports whether the port is that of a service.
func (s *Frontend) counted() bool {
	return s.Name != "" && s.Name != webEntryName && s.Name != standInsName && s.Name != dnsAddressName &&
		!isAlias(s.VIP)
}

// countedPort is the first port of an element.
type countedPort struct {
	Target
	kind portKind
}

// usage is the traffic of a port or of a service.
type usage struct{ connections, packets, bytes uint64 }

// since returns the growth of a port's counters. Lower ones belong to an element that was made anew.
func (u usage) since(old usage) usage {
	if u.connections < old.connections || u.packets < old.packets {
		return u
	}
	return usage{u.connections - old.connections, u.packets - old.packets, u.bytes - old.bytes}
}

// readUsage returns the counters of all ports, in the calling thread's network namespace.
func readUsage() (map[countedPort]usage, error) {
	k, err := nft.Open()
	if err != nil {
		return nil, err
	}
	defer func() { _ = k.Close() }()
	out := map[countedPort]usage{}
	for _, v := range nft.Versions {
		for kind := range numPortKinds {
			conns, err := k.ElemCounters("inet", &declared[v][setConns+setID(kind)])
			if err != nil {
				return nil, err
			}
			packets, err := k.ElemCounters("inet", &declared[v][setPackets+setID(kind)])
			if err != nil {
				return nil, err
			}
			for key, p := range packets {
				c, both := conns[key]
				if t, _, ok := readTarget(key, v, kind == ofNode); ok && both {
					out[countedPort{t, kind}] = usage{c.Packets, p.Packets, p.Bytes}
				}
			}
		}
	}
	return out, nil
}

// meter adds up the counters of ports by service. A sum never falls while its service exists, even if it loses a
// port or somebody flushes the rules. It is safe for concurrent use.
type meter struct {
	read    func() (map[countedPort]usage, error) // nil: there is no kernel
	refresh func()                                // makes the flow cache call addCached

	reading sync.Mutex
	last    map[countedPort]usage
	sums    map[string]usage // by the key of the service

	mu     sync.Mutex // never held while the kernel is read
	owners map[countedPort]string
	ranges map[Target]uint16 // the last ports of the owners that are ranges
	cached map[string]usage  // what the flow cache has counted since the last reading, by the key of the service
	view   *state.View
}

// follow notes which services own the ports. It must see a new index, and then each change of it.
func (m *meter) follow(ix *index) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.view = ix.view
	ports := maps.Keys(ix.touched)
	if !ix.changed {
		m.owners, ports = make(map[countedPort]string, len(ix.ports)), maps.Keys(ix.ports)
		m.ranges = map[Target]uint16{}
	}
	for t := range ports {
		for kind := range numPortKinds {
			delete(m.owners, countedPort{t, kind})
		}
		delete(m.ranges, t)
		if s := ix.ports[t]; s != nil && s.counted() {
			m.owners[countedPort{t, s.kind()}] = s.Name
			if s.kind() == ofRange {
				m.ranges[t] = s.Last
			}
		}
	}
}

// addCached adds the packets that the flow cache has forwarded, by their clients' destinations.
func (m *meter) addCached(grown map[flowcache.Service]flowcache.Usage) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.cached == nil {
		m.cached = map[string]usage{}
	}
	maps.DeleteFunc(m.cached, func(key string, _ usage) bool { return m.view.Service(key) == nil })
	for to, more := range grown {
		if key := m.ownerOf(to); key != "" {
			sum := m.cached[key]
			sum.packets += more.Packets
			sum.bytes += more.Bytes
			m.cached[key] = sum
		}
	}
}

// ownerOf returns the key of the service that countChain finds for a destination, or "".
func (m *meter) ownerOf(to flowcache.Service) string {
	if key := m.owners[countedPort{Target{to.Addr(), to.Protocol, to.Port()}, ofService}]; key != "" {
		return key
	}
	for first, last := range m.ranges {
		if first.Addr == to.Addr() && first.Proto == to.Protocol && first.Port <= to.Port() && to.Port() <= last {
			return m.owners[countedPort{first, ofRange}]
		}
	}
	return m.owners[countedPort{Target{anyOf(nft.VersionOf(to.Addr())), to.Protocol, to.Port()}, ofNode}]
}

// takeCached adds the flow cache's packets to the sums of services that have one.
func (m *meter) takeCached(sums map[string]usage) {
	m.refresh()
	m.mu.Lock()
	defer m.mu.Unlock()
	for key, more := range m.cached {
		if sum, known := sums[key]; known {
			sums[key] = usage{sum.connections, sum.packets + more.packets, sum.bytes + more.bytes}
			delete(m.cached, key)
		}
	}
}

func (m *meter) services() ([]api.ServiceTraffic, error) {
	if m.read == nil {
		return nil, nil
	}
	m.reading.Lock()
	defer m.reading.Unlock()
	m.mu.Lock()
	owners, view := maps.Clone(m.owners), m.view
	m.mu.Unlock()
	if view == nil {
		return nil, nil
	}
	now, err := m.read()
	if err != nil {
		return nil, err
	}
	last, sums := make(map[countedPort]usage, len(owners)), make(map[string]usage, len(m.sums))
	for key, sum := range m.sums {
		if view.Service(key) != nil {
			sums[key] = sum
		}
	}
	for port, key := range owners {
		u, listed := now[port]
		if !listed {
			u = m.last[port]
		}
		more, sum := u.since(m.last[port]), sums[key]
		last[port] = u
		sums[key] = usage{sum.connections + more.connections, sum.packets + more.packets, sum.bytes + more.bytes}
	}
	m.takeCached(sums)
	m.last, m.sums = last, sums
	out := make([]api.ServiceTraffic, 0, len(sums))
	for key, u := range sums {
		if s := view.Service(key); s != nil && u.packets > 0 {
			out = append(out, api.ServiceTraffic{Service: s.FullName(), Connections: u.connections, Packets: u.packets,
				Bytes: u.bytes})
		}
	}
	slices.SortFunc(out, func(a, b api.ServiceTraffic) int { return cmp.Compare(a.Service, b.Service) })
	return out, nil
}

// Traffic returns what this node has balanced, for the services that had traffic. It lists the kernel's counters in
// the calling thread's network namespace.
func (b *LB) Traffic() ([]api.ServiceTraffic, error) { return b.meter.services() }

var (
	serviceLabels   = []string{"namespace", "service"}
	connectionsDesc = prometheus.NewDesc("nodenet_service_connections_total",
		"Connections and UDP flows that this node forwarded to a backend of a service.", serviceLabels, nil)
	packetsDesc = prometheus.NewDesc("nodenet_service_packets_total",
		"Packets of those connections, in both directions.", serviceLabels, nil)
	bytesDesc = prometheus.NewDesc("nodenet_service_bytes_total",
		"Bytes of those packets, with their IP headers.", serviceLabels, nil)
)

// Describe implements prometheus.Collector.
func (*meter) Describe(ch chan<- *prometheus.Desc) {
	ch <- connectionsDesc
	ch <- packetsDesc
	ch <- bytesDesc
}

// Collect implements prometheus.Collector.
func (m *meter) Collect(ch chan<- prometheus.Metric) {
	list, _ := m.services() // an invalid metric would cost the caller all others
	for _, s := range list {
		name, namespace, _ := strings.Cut(s.Service, ".")
		ch <- prometheus.MustNewConstMetric(connectionsDesc, prometheus.CounterValue, float64(s.Connections), namespace, name)
		ch <- prometheus.MustNewConstMetric(packetsDesc, prometheus.CounterValue, float64(s.Packets), namespace, name)
		ch <- prometheus.MustNewConstMetric(bytesDesc, prometheus.CounterValue, float64(s.Bytes), namespace, name)
	}
}
