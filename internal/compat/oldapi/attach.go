//lint:file-ignore SA1019 The deprecated names are the subject of this file.

package oldapi

import (
	"cmp"
	"net/netip"
	"strings"

	"nodenet/api"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
)

// attachRequest describes one interface by keys of its own, or has today's list of interfaces.
type attachRequest struct {
	api.AttachRequest
	Define  *networkDef      `json:"define"`
	Publish []publishRequest `json:"publish"`
}

type networkDef struct {
	spec.Network
	RangeStart netip.Addr `json:"rangeStart"`
	RangeEnd   netip.Addr `json:"rangeEnd"`
}

func attach(q attachRequest) (*api.AttachRequest, error) {
	if len(q.Interfaces) == 0 {
		return oneInterface(q), nil
	}
	if q.OldAttachRequest != (api.OldAttachRequest{}) {
		return nil, api.Invalid("attach: the request has interfaces: move network, ifName, ip, mac and mode there")
	}
	return nil, nil
}

func allocate(q attachRequest) (*api.AttachRequest, error) {
	if len(q.Interfaces) > 0 {
		return nil, api.Invalid("allocate: the request has interfaces: send it to %s", api.PathAttach)
	}
	q.Mode = spec.ModeIPAM
	return oneInterface(q), nil
}

func oneInterface(q attachRequest) *api.AttachRequest {
	r := q.AttachRequest
	r.OldAttachRequest = api.OldAttachRequest{}
	i := spec.Interface{Name: q.IfName, Network: q.Network, Mode: q.Mode, MAC: q.MAC, NoDefaultRoute: q.NoDefaultRoute}
	for _, a := range []netip.Addr{q.IP, q.IP6} {
		if a.IsValid() {
			i.Addrs = append(i.Addrs, spec.Wanted(a))
		}
	}
	r.Interfaces = []spec.Interface{i}
	// The CNI plugin asked for the ID CONTAINER/IFNAME. Today that is the ID of the endpoint.
	r.ID = strings.TrimSuffix(r.ID, "/"+cmp.Or(q.IfName, "eth0"))
	for _, p := range q.Publish {
		r.Publish = append(r.Publish, p.Publish)
	}
	if d := q.Define; d != nil {
		d.Prefix, d.AddressesOnly = d.Prefix.Masked(), q.Mode == spec.ModeIPAM && d.Bridge == ""
		if d.Prefix.IsValid() {
			d.Exclude = append(d.Exclude, spec.Outside(d.Prefix, d.RangeStart, d.RangeEnd)...)
		}
		r.Define = &d.Network
	}
	return &r
}

// attachments finds the workloads of this node.
type attachments struct{ env *controller.Env }

// check translates a request that names a workload by name and network. Two workloads on different
// networks may have the same name.
func (a attachments) check(q api.DetachRequest) (*api.DetachRequest, error) {
	if q.ID != "" || q.Name == "" || q.Network == "" {
		return nil, nil
	}
	for e := range state.Of[state.Endpoint](a.env.Store.Snapshot(), a.env.Self) {
		if e.Name == q.Name && e.Namespace == cmp.Or(q.Namespace, spec.DefaultNamespace) && e.Network == q.Network {
			q.ID = e.ID
			return &q, nil
		}
	}
	return nil, api.Errorf(api.CodeNotFound, "no endpoint %s of network %s on this node", q.Name, q.Network)
}

func (a attachments) detach(q api.DetachRequest) (*api.DetachRequest, error) {
	r, err := a.check(q)
	if api.CodeOf(err) == api.CodeNotFound {
		return nil, errNothingToDo
	}
	return r, err
}
