package nomad

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"

	"nodenet/api"
	"nodenet/internal/base/hostaddr"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// Why an allocation gets no new connections. Its services stay, and open connections may finish.
const (
	waitsStarts       = "Nomad is starting it"
	waitsStops        = "Nomad is stopping it"
	waitsUnregistered = "Nomad has removed its services"
)

// The labels that the CNI plugin gives an allocation too.
const (
	labelJob   = "nomad.job"
	labelGroup = "nomad.group"
)

// errForeign: the ports of such a job are translated by rules that Nomad makes. Packets that
// the load balancer has translated on the same server do not get there.
var errForeign = errors.New("jobs on a network that is not nodenet's have no name in the cluster: " +
	"write `mode = \"cni/nodenet\"` into their network block")

// LabelsFollow reports whether a new attachment is an allocation of the CNI plugin, which lacks the labels of services.
func (n *Nomad) LabelsFollow(a *spec.Attachment) bool {
	return a.Kind == state.EndpointCNI && a.Labels[labelJob] != ""
}

// endpoints are those of allocations on this node, by allocation.
func (n *Nomad) endpoints() map[string]*state.Endpoint {
	out := map[string]*state.Endpoint{}
	for e := range state.Of[state.Endpoint](n.Store.Snapshot(), n.Self) {
		if (e.Kind == state.EndpointNomad || e.Labels[labelJob] != "") && !e.Secondary {
			out[spec.AttachmentID(e.ID)] = e
		}
	}
	return out
}

// endpoint is that of an allocation, or nil. It need not have the label of its job.
func (n *Nomad) endpoint(id string) *state.Endpoint {
	for e := range state.Of[state.Endpoint](n.Store.Snapshot(), n.Self) {
		if spec.AttachmentID(e.ID) == id && !e.Secondary {
			return e
		}
	}
	return nil
}

func hasServices(labels map[string]string) bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(labels)), isService)
}

// describe makes an allocation's endpoint a backend of its services.
func (s *session) describe(ctx context.Context, id string, j *job, results map[string]result) error {
	switch {
	case j.allocation == nil || j.ended():
		return s.end(ctx, id)
	case !j.mayRegister():
		return s.release(ctx, id)
	case j.stops() || s.isStopped(id): // j may be older
		return s.retire(ctx, id, waitsStops)
	case len(j.regs) == 0: // while a task restarts
		return s.retire(ctx, id, waitsUnregistered)
	}
	e := s.endpoint(id)
	own := e != nil && e.Kind != state.EndpointNomad
	regs, waits := j.passing(j.regs, results)
	if j.ClientStatus == "pending" {
		waits = waitsStarts
	}
	if !own {
		hosts := hostaddr.IPs()
		regs = slices.DeleteFunc(slices.Clone(regs), func(r registration) bool {
			a, _ := netip.ParseAddr(r.Address)
			return !slices.Contains(hosts, a)
		})
	}
	labels, ports, err := j.services(regs, own)
	if !own && len(regs) > 0 && j.NetworkStatus.Address != "" {
		labels, err = nil, errors.Join(err, errForeign)
	}
	if len(labels) == 0 {
		return errors.Join(err, s.release(ctx, id))
	}
	if e == nil {
		e = &state.Endpoint{Namespace: word.AsLabel(j.Namespace), Name: j.name(),
			Labels: map[string]string{labelJob: j.JobID, labelGroup: j.TaskGroup}}
		// Without its services, because it would be a ready backend at once.
		w := spec.Attachment{ID: id, Kind: state.EndpointNomad, Namespace: e.Namespace, Name: e.Name, Labels: e.Labels,
			Interfaces: []spec.Interface{{Mode: spec.ModeHost}}}
		if _, attachErr := s.Attachments.Attach(ctx, api.AttachRequest{Attachment: w}); attachErr != nil {
			return errors.Join(err, attachErr)
		}
	}
	d := withoutServices(e)
	maps.Copy(d.Labels, labels)
	d.Ports, d.Waits = ports, waits
	return errors.Join(err, s.Attachments.Describe(ctx, id, d))
}

// withoutServices describes an endpoint as it was before it had services.
func withoutServices(e *state.Endpoint) api.Description {
	d := api.Description{Namespace: e.Namespace, Name: e.Name, Aliases: e.Aliases, Labels: map[string]string{}}
	for label, value := range e.Labels {
		if !isService(label) {
			d.Labels[label] = value
		}
	}
	return d
}

// retire keeps new connections from an allocation that is a backend.
func (n *Nomad) retire(ctx context.Context, id, why string) error {
	e := n.endpoint(id)
	if e == nil || !hasServices(e.Labels) {
		return nil
	}
	d := withoutServices(e)
	d.Labels, d.Ports, d.Waits = e.Labels, e.Ports, why
	return n.Attachments.Describe(ctx, id, d)
}

// end withdraws an allocation that the servers have given up. Its tasks may still run, so the endpoint of the CNI
// plugin keeps the labels by which policies select it, until the plugin's next call.
func (n *Nomad) end(ctx context.Context, id string) error {
	if e := n.endpoint(id); e != nil && e.Kind != state.EndpointNomad {
		return n.retire(ctx, id, waitsUnregistered)
	}
	return n.release(ctx, id)
}

// release takes an allocation out of its services.
func (n *Nomad) release(ctx context.Context, id string) error {
	switch e := n.endpoint(id); {
	case e == nil:
	case e.Kind == state.EndpointNomad:
		return n.Attachments.Detach(ctx, api.DetachRequest{ID: id})
	case hasServices(e.Labels), e.Pending():
		return n.Attachments.Describe(ctx, id, withoutServices(e))
	}
	return nil
}
