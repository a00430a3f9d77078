package ingress

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
)

// policedView has a route to a workload of another node, and a policy that may select it.
func policedView(label string, policies ...*spec.Policy) *state.View {
	backend := netip.MustParseAddrPort(oldApp)
	network := spec.Network{Name: "pods", Prefix: netip.PrefixFrom(backend.Addr(), 16).Masked()}
	v := state.View{Self: "a", Policies: policies, Networks: []state.NetworkView{{Network: network}},
		Ingress: []*spec.IngressRoute{{Path: "/", Service: "app.default"}}}
	for _, name := range []string{"a", "b"} {
		v.Nodes = append(v.Nodes, state.NodeView{ID: state.NodeID(name), Node: state.Node{Name: name}})
	}
	e := &state.EndpointView{Owner: "b", Endpoint: &state.Endpoint{ID: "container", Network: "pods", Namespace: "default",
		Addrs: []netip.Addr{backend.Addr()}, Labels: map[string]string{"app": label}}}
	return state.NewView(v, []*state.EndpointView{e}, []*state.ServiceView{ready(oldApp)})
}

var closedWeb = &spec.Policy{Name: "closed", Namespace: "default", Selector: map[string]string{"app": "web"}, DenyIngress: true}

// The service stays the same in all steps.
func TestPlanFollowsPolicies(t *testing.T) {
	const denied = "0 policy closed.default keeps the ingress on a from app.default, so requests there fail"
	var p Planner
	for i, step := range []struct {
		view *state.View
		want string
	}{
		{policedView("web"), "1 "},
		{policedView("web", closedWeb), denied},
		{policedView("other", closedWeb), "1 "},
		{policedView("web", closedWeb), denied},
		{policedView("web"), "1 "},
	} {
		r := p.Plan(step.view).Routes[0]
		if got := fmt.Sprint(len(r.Backends), " ", r.Why); got != step.want {
			t.Errorf("step %d: got %q, want %q", i, got, step.want)
		}
	}
}

func TestNewPolicyHoldsNoRequests(t *testing.T) {
	now := time.Now()
	next, _ := newTable(policedView("web", closedWeb)).succeeding(newTable(policedView("web")), now)
	if next.find("x.test", "/").holds(now) {
		t.Error("requests wait for a replacement of the backend")
	}
}
