package attach

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// A workload can outlive its record: the tables were lost or restored, and no peer had the record
// either. It still has its address. So while such a workload exists, its bridge is asked before an
// address is given out, as a LAN is.

// Bridges shows what is plugged into the node's bridges; see overlay.Overlay.
type Bridges interface {
	// WorkloadPorts returns the network of each link that nodenet has made for a workload, by its name.
	WorkloadPorts() (map[string]string, error)
	// Answers is Links.InUse for any network.
	Answers(context.Context, *spec.Interface) (mac string, err error)
	// WaitBridge returns when an interface's bridge is up.
	WaitBridge(context.Context, *spec.Interface) error
}

// NoteExisting remembers the workloads that are there at the start. Call it before the first Attach.
func (c *Attachments) NoteExisting() {
	ports, err := c.Bridges.WorkloadPorts()
	if err != nil {
		c.Log.Warn("workloads without a record cannot be found", "err", err)
	}
	ports = c.withoutRecord(ports)
	c.existing.CompareAndSwap(nil, &ports)
}

// withoutRecord returns those of some ports that exist and belong to no endpoint.
func (c *Attachments) withoutRecord(ports map[string]string) map[string]string {
	if len(ports) == 0 {
		return nil
	}
	ports = maps.Clone(ports)
	for _, e := range state.ClaimsOf[state.Endpoint](c.Store.Snapshot(), c.Self) {
		delete(ports, e.HostIf)
	}
	maps.DeleteFunc(ports, func(name, _ string) bool { return !c.Links.Exists(name) })
	return ports
}

func (c *Attachments) unrecorded() map[string]string {
	if ports := c.existing.Load(); ports != nil {
		return c.withoutRecord(*ports)
	}
	return nil
}

// MayLackRecords reports whether there are workloads without a record, or nobody has looked yet.
func (c *Attachments) MayLackRecords() bool {
	return c.existing.Load() == nil || len(c.unrecorded()) > 0
}

// inUse returns the MAC of a machine or workload that has the address of an interface; empty: none.
func (c *Attachments) inUse(ctx context.Context, v *state.View, i *spec.Interface) (string, error) {
	if onLAN(v, i) || slices.Contains(slices.Collect(maps.Values(c.unrecorded())), i.Network) {
		return c.Bridges.Answers(ctx, i)
	}
	return c.Links.InUse(ctx, i)
}

var recordsLost = health.Failure("workload-records-lost")

// Status returns the line of `status` about workloads without a record or without their labels.
func (c *Attachments) Status() (r health.Report) {
	c.reportUnread(&r)
	names := slices.Sorted(maps.Keys(c.unrecorded()))
	if len(names)+len(r.Problems) > 0 {
		r.Name = "workloads"
	}
	if len(names) == 0 {
		return r
	}
	r.Add(recordsLost, "", fmt.Sprintf("the workloads behind %s have lost their records: they have no names or "+
		"services, and their policies are no longer updated", word.List(names, 5)),
		"restart them, or run `ip link del "+names[0]+"` and attach that one again")
	return r
}
