package device

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// defaultRange is just below the default range of the services, and far from those that new networks get.
var defaultRange = netip.MustParsePrefix("10.95.0.0/20")

// maxListed bounds how many names an error has.
const maxListed = 10

// Add lets a device in, and returns what its configuration needs. If its node does not confirm that, the answer names
// the problem: an error would lose the private key of a device that exists.
func (ds *Devices) Add(ctx context.Context, q api.DeviceRequest) (*api.DeviceAccess, error) {
	ds.AwaitEndpoints(ctx) // the device keeps the one that it gets now
	var d *state.Device
	var out *api.DeviceAccess
	err := ds.Change(ctx, ds.Store, func(sn *state.Snapshot) (ops []state.Op, err error) {
		if d, ops, err = ds.addOps(sn, q, nil); err == nil {
			out = ds.access(sn, d)
			ops = append(ops, pinOps(sn.View(), d, q.DeviceGrants)...)
		}
		return ops, err
	})
	if err != nil {
		return nil, err
	}
	ds.Log.Info("device added", "device", d.Name, "address", d.Addr, "node", out.Node,
		"networks", strings.Join(d.Networks, " "))
	if err := ds.apply(ctx, d.Node, d.Name); err != nil {
		out.Problem = fmt.Sprintf("its node has not confirmed it: %v", err)
	}
	return out, nil
}

// addOps returns the record for a request, and the ops that store it. Its node need not have the coming networks yet.
func (ds *Devices) addOps(sn *state.Snapshot, q api.DeviceRequest, coming []string) (*state.Device, []state.Op, error) {
	key, err := base64.StdEncoding.DecodeString(q.PublicKey)
	if err != nil || state.CheckWireGuardKey(key) != nil {
		return nil, nil, api.Invalid("device %s: not a public key: want the 44 characters that `wg pubkey` prints",
			q.Name)
	}
	in, err := ds.rangeFor(sn, q)
	if err != nil {
		return nil, nil, err
	}
	var ops []state.Op
	if old, ok := state.Lookup[state.DeviceRange](sn, state.DeviceRangeID); !ok || old.Prefix != in {
		if ok && len(sn.View().Devices) > 0 {
			return nil, nil, api.Errorf(api.CodeExists,
				"the devices have the range %s: to change it, remove them all first", old.Prefix)
		}
		ops = append(ops, state.Put(state.Cluster, state.KindDeviceRange, state.DeviceRangeID.Key,
			state.DeviceRange{Prefix: in}))
	}
	d, err := ds.complete(sn, q, key, in, coming)
	if err != nil {
		return nil, nil, err
	}
	return d, append(ops, state.Put(state.Cluster, state.KindDevice, d.Name, *d)), nil
}

// rangeFor returns the range of the devices: the one in the request, the cluster's, or a free one.
func (ds *Devices) rangeFor(sn *state.Snapshot, q api.DeviceRequest) (netip.Prefix, error) {
	v, in := sn.View(), q.Range
	switch {
	case v.Encryption.Phase != state.PhaseOn && v.Encryption.Wanted:
		return in, api.Errorf(api.CodeNotReady, "device %s: encryption is not on yet: see `nodectl encryption status`",
			q.Name)
	case v.Encryption.Phase != state.PhaseOn || !v.Encryption.Wanted:
		return in, api.Invalid("device %s: devices need an encrypted cluster: run `nodectl encryption on` first", q.Name)
	case v.DeviceRange.IsValid() && (!in.IsValid() || in == v.DeviceRange):
		if what := v.DeviceClash(); what != "" {
			return in, api.Errorf(api.CodeExists, "the range of the devices, %s, overlaps %s: remove all devices, and "+
				"name another one with --range", v.DeviceRange, what)
		}
		return v.DeviceRange, nil
	}
	if !in.IsValid() {
		if in = defaultRange; ds.Ranges.Overlap(sn, in) != "" {
			in = ds.Ranges.Free()
			in = netip.PrefixFrom(in.Addr(), max(in.Bits(), defaultRange.Bits()))
		}
		if !in.IsValid() {
			return in, api.Errorf(api.CodeExhausted, "no private range is free for the devices: name one with --range")
		}
	}
	if err := (&state.DeviceRange{Prefix: in}).Validate(); err != nil {
		return in, api.Invalid("%v", err)
	}
	if what := ds.Ranges.Overlap(sn, in); what != "" {
		return in, api.Errorf(api.CodeExists, "range %s overlaps %s: choose another, or leave it out", in, what)
	}
	return in, nil
}

// complete makes the record for a request.
func (ds *Devices) complete(sn *state.Snapshot, q api.DeviceRequest, key []byte,
	in netip.Prefix, coming []string) (*state.Device, error) {
	v := sn.View()
	d := &state.Device{Name: q.Name, PublicKey: key, Labels: q.Labels, Created: spec.TimeOf(ds.Now()),
		NamedRoutes: true}
	if holder := keyHolder(v, d); holder != "" {
		return nil, api.Errorf(api.CodeExists, "device %s: %s has this key: create a new one", d.Name, holder)
	}
	if old := v.Device(d.Name); old != nil && old.Problem == "" && bytes.Equal(old.PublicKey, key) {
		d.Addr, d.Created, d.Node = old.Addr, old.Created, old.Node
	} else if sn.Has(state.DeviceID(d.Name)) {
		return nil, api.Errorf(api.CodeExists, "device %s exists: choose another name, or remove it first with "+
			"`nodectl device rm %[1]s`; to change its grants, pass its --public-key from `nodectl device ls -o json`",
			d.Name)
	} else if d.Addr = freeAddr(v, in, key); !d.Addr.IsValid() {
		return nil, api.Errorf(api.CodeExhausted, "device %s: no address of %s is free: remove another device", d.Name, in)
	}
	var err error
	if d.Grants, err = grantsFor(v, d.Name, q.DeviceGrants); err == nil && (len(q.Networks) > 0 || !q.Any()) {
		d.Networks, err = networksFor(v, q.Networks)
	}
	if err == nil {
		needed := slices.DeleteFunc(slices.Clone(d.Networks), func(n string) bool { return slices.Contains(coming, n) })
		d.Node, err = nodeFor(sn, q.Node, d, needed)
	}
	if err == nil {
		d.Transit = transitFor(v, d)
		d.Namespace = cmp.Or(q.Namespace, namespaceOf(v, slices.Concat(q.Networks, d.Networks)))
		err = d.Validate()
	}
	if err != nil {
		return nil, api.Invalid("device %s: %v", d.Name, err)
	}
	return d, nil
}

// namespaceOf returns that of the first of some networks, or the default one.
func namespaceOf(v *state.View, networks []string) string {
	if len(networks) == 0 || v.Network(networks[0]) == nil {
		return spec.DefaultNamespace
	}
	return cmp.Or(v.Network(networks[0]).Namespace, spec.DefaultNamespace)
}

// keyHolder names the node or other device that has the key of a device; empty: none has.
func keyHolder(v *state.View, d *state.Device) string {
	for i := range v.Nodes {
		if w := v.Nodes[i].WireGuard; w != nil && bytes.Equal(w.PublicKey, d.PublicKey) {
			return "node " + v.Nodes[i].Name
		}
	}
	for _, o := range v.Devices {
		if o.Name != d.Name && bytes.Equal(o.PublicKey, d.PublicKey) {
			return "device " + o.Name
		}
	}
	return ""
}

// freeAddr returns an address that no device has; invalid: there is none. The search begins at a place that depends on
// the key. So nodes that add devices at the same time rarely collide, and a removed device's address rests.
func freeAddr(v *state.View, in netip.Prefix, key []byte) netip.Addr {
	taken := map[netip.Addr]bool{}
	for _, d := range v.Devices {
		taken[d.Addr] = true
	}
	first, hosts := binary.BigEndian.Uint32(in.Addr().AsSlice())+1, uint32(1)<<(32-in.Bits())-2
	start := binary.BigEndian.Uint32(key) % hosts
	for i := range hosts {
		if a := netip.AddrFrom4([4]byte(binary.BigEndian.AppendUint32(nil, first+(start+i)%hosts))); !taken[a] {
			return a
		}
	}
	return netip.Addr{}
}

// networksFor returns the named networks, sorted. Without names it returns the only one that a device can reach.
func networksFor(v *state.View, names []string) ([]string, error) {
	var all, open []string
	for i := range v.Networks {
		n := &v.Networks[i]
		if all = append(all, n.Name); state.ClosedToDevices(&n.Network) == "" {
			open = append(open, n.Name)
		}
	}
	for _, name := range names {
		n := v.Network(name)
		if n == nil {
			return nil, fmt.Errorf("no network %q: this node has %s", name, cmp.Or(word.List(all, maxListed), "none"))
		}
		if why := state.ClosedToDevices(&n.Network); why != "" {
			return nil, fmt.Errorf("no device can reach network %s, because %s: name another one", name, why)
		}
	}
	switch {
	case len(names) > 0:
		return slices.Compact(slices.Sorted(slices.Values(names))), nil
	case len(open) == 0:
		return nil, errors.New("there is no network that it could reach: add one with `nodectl network add`")
	case len(open) > 1:
		return nil, fmt.Errorf("name the networks that it may reach with --network: there are %s",
			word.List(open, maxListed))
	}
	return open, nil
}

// nodeFor returns the named node, or else the one that the device has, or else the best one: with a public address
// if there is any, among equals one that is not drained, and then this one.
func nodeFor(sn *state.Snapshot, name string, d *state.Device, networks []string) (state.NodeID, error) {
	v := sn.View()
	var usable []*state.NodeView
	var refused error
	for i := range v.Nodes {
		n := &v.Nodes[i]
		err := serves(sn, n, networks)
		switch {
		case name != "" && (n.Name == name || string(n.ID) == name), name == "" && n.ID == d.Node:
			return n.ID, err
		case err == nil && n.Available() && !n.Refused():
			usable = append(usable, n)
		case n.Self:
			refused = err
		}
	}
	if name != "" {
		return "", fmt.Errorf("no node %q: `nodectl peers` lists them", name)
	}
	if len(usable) == 0 {
		return "", fmt.Errorf("no live node can be its peer, and %w", refused)
	}
	return slices.MinFunc(usable, func(a, b *state.NodeView) int {
		return cmp.Or(byReach(endpointOf(a), endpointOf(b)), state.DrainedLast(a, b), falseFirst(!a.Self, !b.Self))
	}).ID, nil
}

// endpointOf returns where a device dials a node that serves it.
func endpointOf(n *state.NodeView) netip.AddrPort {
	return slices.MinFunc(n.WireGuard.Endpoints(), byReach)
}

// byReach puts public addresses first, and among them those of IPv4, which every hotel has.
func byReach(a, b netip.AddrPort) int {
	x, y := a.Addr(), b.Addr()
	return cmp.Or(falseFirst(x.IsPrivate(), y.IsPrivate()), falseFirst(x.Is6(), y.Is6()))
}

func falseFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

// access returns the configuration of a device that is about to be written.
func (ds *Devices) access(sn *state.Snapshot, d *state.Device) *api.DeviceAccess {
	v := sn.View()
	node := v.NodeByID(d.Node)
	out := &api.DeviceAccess{Device: describe(sn, &state.DeviceView{Device: d}), Replaced: v.Device(d.Name) != nil,
		NodeKey: base64.StdEncoding.EncodeToString(node.WireGuard.PublicKey), Endpoint: endpointOf(node),
		DNS: ds.Resolver(d.Namespace)}
	if names := node.WireGuard.Names; len(names) > 0 {
		out.EndpointName = names[0]
	}
	for _, name := range d.Networks {
		out.AllowedIPs = append(out.AllowedIPs, v.Network(name).Ranges()...)
	}
	services := ds.Config.ServiceRange
	out.AllowedIPs = append(out.AllowedIPs, services.Prefix)
	out.AllowedIPs = append(out.AllowedIPs, v.OtherServiceRanges()...)
	if !services.Prefix.Contains(services.DNS) {
		out.AllowedIPs = append(out.AllowedIPs, netip.PrefixFrom(services.DNS, 32))
	}
	out.AllowedIPs = slices.DeleteFunc(out.AllowedIPs, func(p netip.Prefix) bool { return !p.Addr().Is4() })
	out.AllowedIPs, out.Warnings = withGrants(v, d, out.AllowedIPs), grantWarnings(v, d)
	if n := len(out.DNS.Search); n > 0 && len(d.Grants.HostPorts) > 0 { // for `ssh NODE`; the zone comes last
		out.DNS.Search = append(slices.Clone(out.DNS.Search), "node."+out.DNS.Search[n-1])
	}
	return out
}
