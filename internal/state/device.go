package state

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"nodenet/spec"
	"nodenet/spec/word"
)

const (
	// KindDevice: class Cluster, key the device's name, value Device.
	KindDevice Kind = "device"
	// KindDeviceRange: class Cluster, key "cluster", value DeviceRange.
	KindDeviceRange Kind = "device-range"
)

// DeviceID is the ID of a device's record.
func DeviceID(name string) ID { return ID{Class: Cluster, Kind: KindDevice, Key: name} }

// DeviceRangeID is the ID of the cluster's one record of that kind. It outlives the last device, so that what workloads
// still send to a removed one never takes the default route.
var DeviceRangeID = ID{Class: Cluster, Kind: KindDeviceRange, Key: "cluster"}

// DeviceRange is where devices get their addresses from.
type DeviceRange struct {
	Prefix netip.Prefix `json:"prefix" cbor:"1,keyasint"`
}

// Key returns the record key.
func (*DeviceRange) Key() string { return DeviceRangeID.Key }

// Validate implements value.
func (r *DeviceRange) Validate() error {
	p := r.Prefix
	if err := word.CheckPrefix(p); err != nil {
		return fmt.Errorf("range %w", err)
	}
	if !p.Addr().Is4() || p != p.Masked() || p.Bits() < 16 || p.Bits() > 29 || !p.Addr().IsPrivate() {
		return fmt.Errorf("range %s: want a private IPv4 range from /16 to /29", p)
	}
	return nil
}

// Device is a laptop or a phone with a stock WireGuard program. It is no node, but a peer of one.
type Device struct {
	Name      string            `json:"name" cbor:"1,keyasint"`
	Namespace string            `json:"namespace" cbor:"2,keyasint"`
	Node      NodeID            `json:"node" cbor:"3,keyasint"`
	PublicKey []byte            `json:"publicKey" cbor:"4,keyasint"`
	Addr      netip.Addr        `json:"address" cbor:"5,keyasint"`
	Networks  []string          `json:"networks" cbor:"6,keyasint"` // that it may reach, sorted
	Labels    map[string]string `json:"labels" cbor:"7,keyasint,omitempty"`
	Created   spec.Time         `json:"created" cbor:"8,keyasint,omitempty"`
	Grants    spec.DeviceGrants `json:"grants,omitzero" cbor:"9,keyasint,omitzero"`
	// NamedRoutes admits the device to ingress routes whose `client` names it. Devices of earlier versions lack it, so
	// that an upgrade opens nothing.
	NamedRoutes bool `json:"namedRoutes,omitempty" cbor:"10,keyasint,omitempty"`
	// Transit is the network on which a device without Networks reaches the nodes. Its configuration has that range.
	Transit string `json:"transit,omitempty" cbor:"11,keyasint,omitempty"`
}

// Key returns the record key.
func (d *Device) Key() string { return d.Name }

// Validate implements value.
func (d *Device) Validate() error {
	for _, name := range []string{d.Name, d.Namespace} {
		if !word.IsLabel(name) {
			return fmt.Errorf("name %q: want a DNS label (a-z, 0-9 and -, at most 63 characters)", name)
		}
	}
	if !d.Node.Valid() || !d.Addr.Is4() {
		return errors.New("a node and an IPv4 address are needed")
	}
	for label := range d.Labels {
		if strings.HasPrefix(label, "nodenet.io/") {
			return fmt.Errorf("label %q: it is for workloads, leave it out", label)
		}
	}
	return cmp.Or(CheckWireGuardKey(d.PublicKey), d.Grants.Check())
}

// ClosedToDevices returns why no device can reach a network; empty: one can.
func ClosedToDevices(n *spec.Network) string {
	switch {
	case n.Internal:
		return "it is internal"
	case n.OnLAN():
		return "it is a LAN"
	case n.Local() || n.AddressesOnly:
		return "it is not routed between the nodes"
	case !Encryptable(n):
		return "it is not encrypted"
	case n.NoGateway:
		return "it has no gateway"
	case !n.Prefix.Addr().Is4():
		return "it has no IPv4 range"
	}
	return ""
}

// DeviceView is a device as the nodes treat it.
type DeviceView struct {
	*Device
	Problem string // why it is cut off, and what to do; empty: it is not
	Routes  []DeviceRoute
}

// Reaches reports whether the device may exchange packets with the workloads of a network.
func (d *DeviceView) Reaches(n *spec.Network) bool {
	return d.Problem == "" && slices.Contains(d.Networks, n.Name) && ClosedToDevices(n) == ""
}

// EndpointDevice is the kind of the endpoint that stands for a device in policies and DNS. It belongs to the device's
// node and is on no network. No service selects it.
const EndpointDevice = "device"

// deviceEndpointID begins the ID of such an endpoint; the device's name follows.
const deviceEndpointID = "device:"

// Device returns the device with a name, or nil.
func (v *View) Device(name string) *DeviceView {
	i, found := slices.BinarySearchFunc(v.Devices, name,
		func(d DeviceView, name string) int { return strings.Compare(d.Name, name) })
	if !found {
		return nil
	}
	return &v.Devices[i]
}

func deviceChanged(d *derivation, _ edit) { d.dirty.devices = true }

// devicesStep makes the list again. Devices are few.
func (d *derivation) devicesStep() {
	if !d.dirty.devices && !d.changed.Nodes && !d.changed.Networks {
		return
	}
	var in netip.Prefix
	if r, ok := Lookup[DeviceRange](d.sn, DeviceRangeID); ok && d.Encryption.Phase != PhaseOff {
		in = r.Prefix
	}
	if in != d.DeviceRange {
		d.DeviceRange, d.changed.Networks = in, true
	}
	var list []DeviceView
	for _, x := range allOf[Device](d.sn) {
		list = append(list, DeviceView{Device: x})
	}
	d.checkDevices(list)
	if reflect.DeepEqual(list, d.Devices) {
		return
	}
	for _, x := range slices.Concat(d.Devices, list) {
		d.dirty.endpoints[endpointRef{owner: x.Node, key: deviceEndpointID + x.Name}] = true
	}
	d.Devices, d.changed.Nodes, d.changed.Devices = list, true, true
}

// checkDevices fills in the problems, and sorts the list by name. Two nodes may have given out one address at the
// same time: the older device keeps it.
func (d *derivation) checkDevices(list []DeviceView) {
	if len(list) == 0 {
		return
	}
	keys, addrs := map[string]string{}, map[netip.Addr]string{}
	for i := range d.Nodes {
		if n := &d.Nodes[i]; n.WireGuard != nil {
			keys[string(n.WireGuard.PublicKey)] = "node " + n.Name
		}
	}
	const again = ": remove the device and add it again"
	clash := d.DeviceClash()
	slices.SortFunc(list, func(a, b DeviceView) int {
		return cmp.Or(cmp.Compare(a.Created, b.Created), strings.Compare(a.Name, b.Name))
	})
	for i := range list {
		x := &list[i]
		switch node := d.NodeByID(x.Node); {
		case d.Encryption.Phase != PhaseOn:
			x.Problem = "encryption is off: run `nodectl encryption on`"
		case node == nil || node.Refused():
			x.Problem = "its node is no member of the cluster" + again
		case !spec.Usable(x.Addr, d.DeviceRange):
			x.Problem = "its address is outside the range of the devices" + again
		case clash != "":
			x.Problem = fmt.Sprintf("the range of the devices, %s, overlaps %s: remove all devices, and add them with "+
				"another --range", d.DeviceRange, clash)
		case keys[string(x.PublicKey)] != "":
			x.Problem = keys[string(x.PublicKey)] + " has the same key" + again
		case addrs[x.Addr] != "":
			x.Problem = "device " + addrs[x.Addr] + " has the same address" + again
		default:
			keys[string(x.PublicKey)], addrs[x.Addr] = "device "+x.Name, x.Name
			x.Routes = d.deviceRoutes(x.Device)
		}
	}
	slices.SortFunc(list, func(a, b DeviceView) int { return strings.Compare(a.Name, b.Name) })
}

// DeviceClash names what overlaps the range of the devices; empty: nothing. A Nodefile may have taken it later.
func (v *View) DeviceClash() string {
	if v.DeviceRange.Overlaps(v.Encryption.Range) {
		return "the tunnel addresses of the nodes"
	}
	for i := range v.Networks {
		if slices.ContainsFunc(v.Networks[i].Ranges(), v.DeviceRange.Overlaps) {
			return "network " + v.Networks[i].Name
		}
	}
	for i := range v.Nodes {
		switch n := &v.Nodes[i]; {
		case v.DeviceRange.Overlaps(n.ServiceRange):
			return "the range of the services"
		case slices.ContainsFunc(n.HostAddrs(), v.DeviceRange.Contains):
			return "an address of " + n.Name
		}
	}
	return ""
}

// deviceEndpoint makes the endpoint of a device of node n, or returns nil if ref names none.
func (d *derivation) deviceEndpoint(ref endpointRef, n *NodeView) *EndpointView {
	name, ok := strings.CutPrefix(ref.key, deviceEndpointID)
	if !ok {
		return nil
	}
	x := d.Device(name)
	if x == nil || x.Node != n.ID || x.Problem != "" {
		return nil
	}
	e := &Endpoint{ID: ref.key, Name: x.Name, Namespace: x.Namespace, Labels: x.Labels, Addrs: []netip.Addr{x.Addr},
		Kind: EndpointDevice, Ready: true, Created: int64(x.Created)}
	if was := d.old.find(ref); was != nil && sameValue(was.Endpoint, e) {
		e = was.Endpoint
	}
	return &EndpointView{Endpoint: e, Owner: n.ID, Serving: n.Serving()}
}

// serviceLabels returns the labels by which services select the endpoint. A laptop that a policy admits as app=web
// must not get the requests of that service, nor must a one-off container.
func (e *Endpoint) serviceLabels() map[string]string {
	if e.Kind == EndpointDevice || e.IsOneOff() {
		return nil
	}
	return e.Labels
}
