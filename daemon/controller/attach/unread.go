package attach

import (
	"slices"
	"time"

	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// labelsDue is how long a runtime may take from a workload's interface to its labels.
const labelsDue = 10 * time.Second

var labelsUnread = health.Warning("labels-unread")

// reportUnread names the workloads whose labels are overdue. Pods are left to the watcher of Kubernetes.
func (c *Attachments) reportUnread(r *health.Report) {
	var names []string
	for _, e := range state.FindOwn[state.Endpoint](c.Store.Snapshot(), state.OfContainers) {
		overdue := c.Now().Sub(time.Unix(e.Created, 0)).Abs() > labelsDue
		if e.Pending() && overdue && e.Labels[spec.LabelPod] == "" {
			names = append(names, e.Title())
		}
	}
	if len(names) == 0 {
		return
	}
	slices.Sort(names)
	r.Add(labelsUnread, "", "the labels of "+word.List(slices.Compact(names), 5)+" have not been read: these "+
		"workloads have no services, and are closed wherever a policy could select them",
		"restore the connection to their runtime: see its line in `nodectl status`")
}
