package lb

import (
	"maps"
	"net/netip"
	"slices"

	"nodenet/lb/nft"
)

// setID names a set whose elements come and go with services, endpoints and
// policies.
type setID uint8

const (
	// Of ports; the set of another portKind is so many further on.
	setClass   setID = iota                             // port → class
	setSlots         = setClass + setID(numPortKinds)   // port, slot → backend
	setFrom          = setSlots + setID(numPortKinds)   // clients that may use a port
	setPackets       = setFrom + setID(numPortKinds)    // port, with a counter; see meter.go
	setConns         = setPackets + setID(numPortKinds) // the same for first packets
	// Ranges have none of these.
	setKeep = setConns + setID(numPortKinds) // port → for how long clients keep their backends
	setKept = setKeep + setID(ofRange)       // port, identity of a backend → backend
	setOn   = setKept + setID(ofRange)       // host addresses on which a node port answers
)

const (
	setVIPs         = setOn + 1 + iota // virtual addresses that services have, with or without backends
	setExternal                        // addresses outside of the service ranges on which services answer
	setReserved                        // those of them that the cluster announces
	setIDs                             // backend with affinity → its identity
	setHairpin                         // address of a backend on this node, twice
	setRemote                          // targets of node and published ports that are not on this node
	setPublish                         // address, proto, port → target
	setPublishAny                      // the same on all addresses of the host
	setRetry                           // ports whose refusals are dropped; see retry.go
	setRetryNode                       // the same for node ports
	setNetworkSlots                    // bridge, port, slot → backend; see networkslots.go
	setBackends                        // backend on this node → MAC of its bridge; table bridge
	setSenders                         // the same by address

	setSelectedIn  // daddr → class of what it may get
	setSelectedOut // saddr → class of what it may send
	setPeersIn     // class . saddr → ports
	setPeersOut    // class . daddr → ports
	setNetsIn      // the same for ranges of addresses
	setNetsOut
	setPorts    // ports . proto . port range
	setNodes    // addresses of nodes
	setDaemons  // address . proto . port on which a node takes packets of its peers
	setListen   // the same ports of this node, on any address
	setEntries  // MAC of another node → mark of the connections that it sends on
	setNodeMACs // see boundary.go
	setBlocks   // of all nodes; see unassigned.go
	setOnLAN    // addresses of attached workloads on LANs; see package filter

	// See device.go.
	setDevices     // their addresses
	setDeviceReach // device . range of one of its networks
	setDeviceLinks // by which their packets may arrive
	setGateways    // addresses at which it would reach nodes
	setDeviceOut   // device . addresses that it reaches by this host's own interfaces
	setDeviceVia   // device . addresses that it reaches through another node
	setDevicePorts // device . proto . ports of all nodes
	setDeviceWeb   // device . proto . ports of this node's ingress

	setPoliced     // address of a local endpoint → MAC of its bridge; table bridge
	setPolicedMACs // their own MACs

	// The senders that table bridge accepts; see origin.go.
	setAttached // ports that we attached
	setPortMACs // MAC . port
	setMACs     // of attachments
	setOwn      // MAC . address
	setTaken    // IPv6 addresses that somebody has
	setLinks    // port . MAC of workloads that we attached without an address
	setSources  // port . MAC . address of workloads that we attached
	setGuests   // ports that others plugged into our bridges
	setStations // address on an Ethernet segment → MAC
	setLANs     // address of a workload on a LAN → MAC of the bridge there

	// See shadow.go.
	setShadows     // address → MAC of its bridge
	setVacant      // the same for those that no backend has
	setShadowPorts // proto . port
	setPending     // addresses of containers whose labels have not arrived
	numSets
)

// declared are these sets without elements.
var declared = [len(nft.Versions)][numSets]nft.Set{nft.V4: declare(nft.V4), nft.V6: declare(nft.V6)}

func declare(v nft.Version) [numSets]nft.Set {
	a := nft.AddrKind(v)
	addr, pair, target := []nft.Kind{a}, []nft.Kind{a, a}, targetKinds(v)
	class, ofClass, mac, backend := []nft.Kind{nft.KindClass}, []nft.Kind{nft.KindClass, a}, []nft.Kind{nft.KindEther},
		[]nft.Kind{a, nft.KindPort}
	from := [...]nft.Kind{nft.V4: nft.KindAddr, nft.V6: nft.KindRaw6}[v]
	out := [numSets]nft.Set{
		setOn:          {Name: v.Name("npon"), Key: slices.Concat(addr, target[1:]), Interval: true},
		setVIPs:        {Name: v.Name("vips"), Key: addr},
		setExternal:    {Name: v.Name("external"), Key: addr},
		setReserved:    {Name: v.Name("reserved"), Key: addr},
		setIDs:         {Name: v.Name("ids"), Key: target, Val: class},
		setHairpin:     {Name: v.Name("hairpin"), Key: pair},
		setRemote:      {Name: v.Name("remote"), Key: target},
		setPublish:     {Name: v.Name("publish"), Key: target, Val: backend},
		setPublishAny:  {Name: v.Name("publishany"), Key: target[1:], Val: backend},
		setBackends:    {Name: v.Name("backends"), Key: target, Val: mac},
		setSenders:     {Name: v.Name("senders"), Key: addr, Val: mac},
		setSelectedIn:  {Name: v.Name("polin"), Key: addr, Val: class},
		setSelectedOut: {Name: v.Name("polout"), Key: addr, Val: class},
		setPeersIn:     {Name: v.Name("inpeers"), Key: ofClass, Val: class},
		setPeersOut:    {Name: v.Name("outpeers"), Key: ofClass, Val: class},
		setNetsIn:      {Name: v.Name("innets"), Key: ofClass, Val: class, Interval: true},
		setNetsOut:     {Name: v.Name("outnets"), Key: ofClass, Val: class, Interval: true},
		setPorts:       {Name: "polports", Key: []nft.Kind{nft.KindClass, nft.KindProto, nft.KindPort}, Interval: true},
		setNodes:       {Name: v.Name("nodes"), Key: addr},
		setBlocks:      {Name: v.Name("blocks"), Key: addr, Interval: true},
		setDaemons:     {Name: v.Name("daemons"), Key: target},
		setListen:      {Name: "listen", Key: target[1:]},
		setEntries:     {Name: "entries", Key: mac, Val: class},
		setNodeMACs:    {Name: "nodemacs", Key: mac},
		setOnLAN:       {Name: "lanworkloads", Key: []nft.Kind{nft.KindAddr}},
		setPolicedMACs: {Name: "policedmacs", Key: mac},
		setDevices:     {Name: "deviceaddrs", Key: []nft.Kind{nft.KindAddr}},
		setDeviceReach: {Name: "devicereach", Key: []nft.Kind{nft.KindAddr, nft.KindAddr}, Interval: true},
		setDeviceLinks: {Name: "devicelinks", Key: []nft.Kind{nft.KindIfname}},
		setGateways:    {Name: "gateways", Key: []nft.Kind{nft.KindAddr}},
		setDeviceOut:   {Name: "deviceout", Key: []nft.Kind{nft.KindAddr, nft.KindAddr}, Interval: true},
		setDeviceVia:   {Name: "devicevia", Key: []nft.Kind{nft.KindAddr, nft.KindAddr}, Interval: true},
		setDevicePorts: {Name: "deviceports", Key: targetKinds(nft.V4), Interval: true},
		setDeviceWeb:   {Name: "deviceweb", Key: targetKinds(nft.V4)},
		setPoliced:     {Name: v.Name("policed"), Key: addr, Val: mac},
		setAttached:    {Name: "attached", Key: []nft.Kind{nft.KindIfname}},
		setPortMACs:    {Name: "ports", Key: []nft.Kind{nft.KindEther, nft.KindIfname}},
		setMACs:        {Name: "macs", Key: mac},
		setOwn:         {Name: v.Name("own"), Key: []nft.Kind{nft.KindEther, from}},
		setTaken:       {Name: "taken6", Key: []nft.Kind{nft.KindRaw6}},
		setLinks:       {Name: "unnumbered", Key: []nft.Kind{nft.KindIfname, nft.KindEther}},
		setSources:     {Name: "sources", Key: []nft.Kind{nft.KindIfname, nft.KindEther, nft.KindAddr}},
		setGuests:      {Name: "guests", Key: []nft.Kind{nft.KindIfname}},
		setStations:    {Name: v.Name("stations"), Key: []nft.Kind{from}, Val: mac},
		setRetry:       {Name: v.Name("retry"), Key: target},
		setRetryNode:   {Name: v.Name("npretry"), Key: target[1:]},
		setNetworkSlots: {Name: v.Name("neteps"),
			Key: slices.Concat([]nft.Kind{nft.KindIfname}, target, []nft.Kind{nft.KindSlot}),
			Val: backend},
		setShadows:     {Name: v.Name("shadows"), Key: addr, Val: mac},
		setVacant:      {Name: v.Name("vacant"), Key: []nft.Kind{from}, Val: mac},
		setShadowPorts: {Name: "shadowports", Key: target[1:]},
		setPending:     {Name: v.Name("pending"), Key: addr},
		setLANs:        {Name: "lans", Key: []nft.Kind{nft.KindAddr}, Val: mac},
	}
	for kind := range numPortKinds {
		port, to, interval := target, backend, kind == ofRange
		switch kind {
		case ofNode:
			port = target[1:]
		case ofRange:
			to = addr // which listens on the same ports
		}
		name := func(base string) string { return v.Name(kind.prefix() + base) }
		out[setClass+setID(kind)] = nft.Set{Name: name("svc"), Key: port, Val: class, Interval: interval}
		out[setSlots+setID(kind)] = nft.Set{Name: name("eps"), Key: slices.Concat(port, []nft.Kind{nft.KindSlot}), Val: to,
			Interval: interval}
		// Apart from those of single ports: a port may lie within another service's range.
		out[setFrom+setID(kind)] = nft.Set{Name: name("from"), Key: slices.Concat(addr, port), Interval: true}
		out[setPackets+setID(kind)] = nft.Set{Name: name("packets"), Key: port, Interval: interval, Counted: true}
		out[setConns+setID(kind)] = nft.Set{Name: name("conns"), Key: port, Interval: interval, Counted: true}
		if kind != ofRange {
			out[setKeep+setID(kind)] = nft.Set{Name: name("keep"), Key: port, Val: class}
			out[setKept+setID(kind)] = nft.Set{Name: name("affeps"), Key: slices.Concat(port, class), Val: backend}
		}
	}
	return out
}

func (s setID) family() string {
	if s >= setPoliced || s == setBackends || s == setSenders {
		return "bridge"
	}
	return "inet"
}

// elements are those of the sets, by set and version, sorted. One set serves
// both versions where its name is the same. The zero value has none.
type elements [numSets][len(nft.Versions)][]nft.Elem

// of returns the sets of a family.
func (es *elements) of(family string) []nft.Set {
	var out []nft.Set
	for id := range numSets {
		for _, v := range nft.Versions {
			if s := declared[v][id]; id.family() == family && (v == nft.V4 || s.Name != declared[nft.V4][id].Name) {
				s.Elems = es[id][v]
				out = append(out, s)
			}
		}
	}
	return out
}

// sort orders the elements and drops duplicates.
func (es *elements) sort() {
	for id := range es {
		for v := range es[id] {
			es[id][v] = nft.Sorted(es[id][v])
		}
	}
}

// diff returns the operations that lead to other elements. Both are sorted.
func (es *elements) diff(to *elements) (out []nft.SetOp) {
	for id := range numSets {
		for v := range es[id] {
			op := nft.SetOp{Family: id.family(), Set: declared[v][id]}
			if diffElems(es[id][v], to[id][v], &op); len(op.Del)+len(op.Add) > 0 {
				out = append(out, op)
			}
		}
	}
	return out
}

// liveSets are the sets as they change, without those of ports.
type liveSets [numSets][len(nft.Versions)]liveSet

// liveSet is what a set holds, and what it held when settled last.
type liveSet struct {
	now map[string]counted
	was map[string]nft.Elem // of keys that changed since; without Key: it was not there
}

// counted is an element with how many ask for it.
type counted struct {
	nft.Elem
	n int
}

func newLiveSets() *liveSets {
	l := new(liveSets)
	for id := range l {
		for v := range l[id] {
			l[id][v] = liveSet{make(map[string]counted), make(map[string]nft.Elem)}
		}
	}
	return l
}

// count adds d to how many ask for an element about an address.
func (l *liveSets) count(id setID, a netip.Addr, k nft.Key, val string, d int) {
	l[id][nft.VersionOf(a)].count(nft.Elem{Key: string(k), Val: val}, d)
}

// count adds d to how many ask for an element. It is gone when none does.
func (l *liveSet) count(e nft.Elem, d int) {
	now := l.now[e.Key]
	if _, ok := l.was[e.Key]; !ok {
		l.was[e.Key] = now.Elem
	}
	if n := now.n + d; n > 0 {
		l.now[e.Key] = counted{e, n}
	} else {
		delete(l.now, e.Key)
	}
}

func (l *liveSet) empty() {
	for _, e := range l.now {
		l.count(e.Elem, -e.n)
	}
}

// settle adds the elements that changed to was, as they were when settled last,
// and to is.
func (l *liveSets) settle(was, is *elements) {
	for id := range l {
		for v := range l[id] {
			s := &l[id][v]
			for k, e := range s.was {
				if e.Key != "" {
					was[id][v] = append(was[id][v], e)
				}
				if e, ok := s.now[k]; ok {
					is[id][v] = append(is[id][v], e.Elem)
				}
			}
			if len(s.was) > 0 { // a cleared map would keep its size, and every later change would go through all of it
				s.was = make(map[string]nft.Elem)
			}
		}
	}
}

// elements returns what the sets hold.
func (l *liveSets) elements() *elements {
	out := new(elements)
	for id := range l {
		for v := range l[id] {
			for _, k := range slices.Sorted(maps.Keys(l[id][v].now)) {
				out[id][v] = append(out[id][v], l[id][v].now[k].Elem)
			}
		}
	}
	return out
}
