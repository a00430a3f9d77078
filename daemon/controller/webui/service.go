package webui

import (
	"context"
	"slices"
	"time"

	"nodenet/internal/state"
	"nodenet/spec/word"
)

// serviceWait is how long `ui enable` waits for the other nodes to try their ports.
const serviceWait = 3 * time.Second

// hasHTTPS reports whether this node's ingress takes requests by HTTPS.
func (u *WebUI) hasHTTPS() bool {
	port := u.Config.Node.Ingress.HTTPS
	return port != 0 && u.PortOpen(port)
}

// service returns how this node serves the UI while that is on.
func (u *WebUI) service() state.WebUIService {
	switch port := u.Config.Node.Ingress.HTTP; {
	case !u.hasHTTPS(), u.fault.Load() != nil:
		return state.WebUIUnserved
	case port != 0 && !u.PortOpen(port):
		return state.WebUIHTTPSOnly
	}
	return state.WebUIServed
}

// Recorded returns the field WebUI of a node's stored record.
func Recorded(sn *state.Snapshot, node state.NodeID) state.WebUIService {
	if n, ok := state.Lookup[state.Node](sn, state.SelfID(node)); ok {
		return n.WebUI
	}
	return state.WebUIUnknown
}

// recordService keeps the field WebUI of this node's record up to date.
func (u *WebUI) recordService(ctx context.Context) error {
	service := state.WebUIUnknown
	if sn := u.Store.Snapshot(); sn.WebUI() != nil {
		u.Settle(ctx, sn.View().Rev) // the ingress tries its ports only once it has a route
		service = u.service()
	}
	return u.Ensure(ctx, func(sn *state.Snapshot) []state.Op {
		self, ok := state.Lookup[state.Node](sn, state.SelfID(u.Self))
		if !ok || self.Left || self.WebUI == service {
			return nil
		}
		now := *self
		now.WebUI = service
		return []state.Op{state.Put(state.Owner, state.KindNode, "self", now)}
	})
}

// awaitServices waits until the live nodes have recorded how they serve the UI, for serviceWait at most.
func (u *WebUI) awaitServices(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, serviceWait)
	defer cancel()
	feed := u.Store.Subscribe()
	defer feed.Close()
	pending := func(n state.NodeView) bool { return n.Available() && n.WebUI == state.WebUIUnknown }
	for slices.ContainsFunc(u.Store.Snapshot().View().Nodes, pending) {
		select {
		case <-feed.C():
			feed.Take()
		case <-ctx.Done():
			return
		}
	}
}

// serviceWarnings names the live nodes that lack a port. Status has the reason why this node does not serve the UI.
func serviceWarnings(v *state.View) (warnings []string) {
	var unserved, httpsOnly []string
	for i := range v.Nodes {
		switch n := &v.Nodes[i]; {
		case !n.Available():
		case n.WebUI == state.WebUIUnserved && !n.Self:
			unserved = append(unserved, n.Name)
		case n.WebUI == state.WebUIHTTPSOnly:
			httpsOnly = append(httpsOnly, n.Name)
		}
	}
	if len(unserved) > 0 {
		warnings = append(warnings, "the page is not served on "+word.List(unserved, 3)+": `nodectl status --all` has the reason")
	}
	if len(httpsOnly) > 0 {
		warnings = append(warnings, "the ingress lacks its HTTP port on "+word.List(httpsOnly, 3)+
			", so the page opens there only with https://: `nodectl status --all` has the reason")
	}
	return warnings
}
