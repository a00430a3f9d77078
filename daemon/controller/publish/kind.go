package publish

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/controller"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec"
)

var portBlocked = health.Failure("file-port-blocked")

// Kind describes published ports. A file stores them for the whole cluster, and each node opens its own: see RunFiles.
func (ps *Ports) Kind() controller.Kind[spec.NodePublish] {
	return controller.Kind[spec.NodePublish]{Kind: config.Publishes, Put: ps.plan, Problems: ps.closed,
		Unportable: "published ports",
		Complete:   func(_ *state.Snapshot, p *spec.NodePublish) error { p.Publish.Complete(); return nil },
		OfCommands: func(sn *state.Snapshot) []spec.NodePublish { return ofCommands(sn, func(_, _ string) {}) },
		Omitted:    func(sn *state.Snapshot, omit func(what, name string)) { ofCommands(sn, omit) },
		Check: func(p spec.NodePublish) error {
			ours := func(o spec.Publish) bool { return o.Overlaps(&p.Publish) } // then the daemon has the socket
			if p.Node != ps.Config.Node.Name || slices.ContainsFunc(ps.Store.Snapshot().View().Publishes, ours) {
				return nil
			}
			return ps.CheckFree(p.Publish)
		},
		Done: func(ctx context.Context, _ *state.View, written []spec.NodePublish, pruned []string) []string {
			if len(written)+len(pruned) == 0 {
				return nil
			}
			if err := ps.openFiles(ctx); err != nil {
				return []string{"this node's published ports will change later: " + err.Error()}
			}
			ps.Settle(ctx, ps.Store.Snapshot().Rev())
			return nil
		},
	}
}

// ofCommands returns the ports of `publish add` on all nodes, except those that a file is about to replace.
func ofCommands(sn *state.Snapshot, omit func(what, name string)) (list []spec.NodePublish) {
	v := sn.View()
	for rec, p := range state.All[spec.Publish](sn) {
		if p.Source != spec.FromCommand || orphaned(sn, p) {
			continue
		}
		x := spec.NodePublish{Node: v.NodeName(rec.ID.Owner), Publish: *p}
		x.Publish.Workload, x.Publish.Source = spec.Workload{}, ""
		if n := v.NodeCalled(x.Node); n == nil || n.ID != rec.ID.Owner || sn.Has(recordID(x.Key())) {
			continue
		}
		if e := v.Workload(p.Workload); e != nil {
			// By its address, the port would lead to the next workload that gets it.
			x.TargetName, x.Publish.Target = e.FullName(), netip.Addr{}
			if e.Name == "" || e.Secondary {
				omit("published ports of interfaces without a name", x.Key())
				continue
			}
		}
		list = append(list, x)
	}
	return list
}

func recordID(key string) state.ID {
	return state.ID{Class: state.Cluster, Kind: state.KindNodePublish, Key: key}
}

// plan stores ports, and then checks each against the result.
func (ps *Ports) plan(d *state.Draft, list []spec.NodePublish) error {
	err := d.Do(controller.ForEach(list, func(_ *state.Snapshot, p *spec.NodePublish) ([]state.Op, error) {
		if err := p.Validate(); err != nil {
			return nil, api.Invalid("publish %s: %v", p.Key(), err)
		}
		return []state.Op{state.Put(state.Cluster, state.KindNodePublish, p.Key(), *p)}, nil
	}))
	for i := 0; err == nil && i < len(list); i++ {
		if why := ps.obstacle(d.Snapshot(), &list[i]); why != "" {
			err = api.Invalid("publish %s: %s", list[i].Key(), why)
		}
	}
	return err
}

// obstacle returns what the cluster state has against a port, or "".
func (ps *Ports) obstacle(sn *state.Snapshot, p *spec.NodePublish) string {
	node := sn.View().NodeCalled(p.Node)
	if node == nil {
		return "no node " + p.Node + ": `nodectl peers` lists them"
	}
	for rec, o := range state.ClaimsUnder[spec.NodePublish](sn, p.Node+":") {
		if rec.ID.Key != p.Key() && o.Publish.Overlaps(&p.Publish) {
			return "it overlaps " + rec.ID.Key + ": keep one"
		}
	}
	if port := ps.OwnPort(sn, p.Publish); port != 0 && !p.Publish.HostAddr.IsLoopback() {
		return fmt.Sprintf("the nodes use port %d among themselves: publish another", port)
	}
	if np, ok := ps.serviceAt(sn, &p.Publish); ok {
		return fmt.Sprintf("it is taken by the %s: publish another", np)
	}
	if why := rival(sn, node.ID, &p.Publish); why != "" {
		return why + ": publish another"
	}
	return ""
}

// rival describes the published port of a node that is in the way of a file's, or returns "".
func rival(sn *state.Snapshot, node state.NodeID, p *spec.Publish) string {
	for rec, o := range state.Find[spec.Publish](sn, state.PublishedAt(p.HostPort, p.LastPort())...) {
		yields := o.Source == spec.FromFile || replaceable(o) && o.Key() == p.Key() || orphaned(sn, o)
		if rec.ID.Owner == node && o.Overlaps(p) && !yields {
			return fmt.Sprintf("%s is published already, to %s (from: %s)", o.Key(), o.To(), o.Source)
		}
	}
	return ""
}

// closed returns the ports of files that are not open. Only a port's own node knows the programs that are in its way.
func (ps *Ports) closed(sn *state.Snapshot) (all []api.Problem) {
	const prune = ", or remove the line and run `nodectl apply --prune`"
	for _, p := range state.All[spec.NodePublish](sn) {
		title, node := config.Publishes.Title(p), sn.View().NodeOf(state.PublishRef(p))
		add := func(c *health.Code, why, fix string) {
			all = append(all, c.Problem(title, title+" is not open: "+why, fix+prune))
		}
		if node == nil {
			all = append(all, controller.TargetMissing.Problem(title, title+" is not open: "+sn.View().NoNode(state.PublishRef(p)),
				"remove the line and run `nodectl apply --prune`; then add it again if a new node is to open the port"))
		} else if _, err := workloadFor(sn, node.ID, p); err != nil {
			add(controller.TargetMissing, err.Error(), "start the workload")
		} else if why := cmp.Or(rival(sn, node.ID, &p.Publish), ps.files.errors()[*p]); why != "" {
			add(portBlocked, why, "free the port")
		}
	}
	return all
}
