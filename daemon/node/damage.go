package node

import (
	"context"

	"nodenet/api"
	"nodenet/internal/health"
)

var copyFailed = health.Warning("state-copy-failed", "disk-failed")

// damageStatus reports the damaged files that nobody has acknowledged, and a missing copy of the cluster state.
func (n *Node) damageStatus() (r health.Report) {
	if n.incidents == nil { // a node without a state directory
		return r
	}
	r = n.incidents.Status()
	if err := n.db.CopyError(); err != nil {
		r.Add(copyFailed, "", "the cluster state has no current copy: "+err.Error(),
			"make room in "+n.dir+" and check its disk; the daemon tries again")
	}
	return r
}

// acknowledge ends the problems that damaged files have caused.
func (n *Node) acknowledge(context.Context, api.Empty) (*api.Changes, error) {
	done := &api.Changes{}
	if n.incidents == nil {
		return done, nil
	}
	texts, err := n.incidents.Acknowledge()
	for _, text := range texts {
		done.Operations = append(done.Operations, "acknowledged: "+text)
	}
	return done, err
}
