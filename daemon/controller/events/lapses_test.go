package events

import (
	"net/netip"
	"testing"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
)

func TestLapses(t *testing.T) {
	office := []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}
	view := func(v state.View, endpoints []*state.EndpointView, services ...*state.ServiceView) *state.View {
		v.Self = "a"
		v.Nodes = []state.NodeView{{ID: "a", Self: true, Node: state.Node{Name: "a"}}}
		return state.NewView(v, endpoints, services)
	}
	route := func(source string, clients []netip.Prefix) *state.View {
		r := &spec.IngressRoute{Host: "a.example", Path: "/", Service: "web.apps", Source: source, Clients: clients}
		return view(state.View{Ingress: []*spec.IngressRoute{r}}, nil)
	}
	service := func(sources []netip.Prefix) *state.View {
		s := spec.Service{Name: "web", Namespace: "apps", Source: spec.FromLabel, Sources: sources}
		return view(state.View{}, nil, &state.ServiceView{Service: s})
	}
	container := func(id string, labels map[string]string) *state.View {
		e := &state.Endpoint{ID: id, Name: "db", Namespace: "apps", Labels: labels, Addrs: []netip.Addr{netip.MustParseAddr("10.0.0.2")}}
		return view(state.View{}, []*state.EndpointView{{Endpoint: e, Owner: "a"}})
	}
	policy := view(state.View{Policies: []*spec.Policy{{Name: "db", Namespace: "apps", DenyIngress: true}}}, nil)
	empty := view(state.View{}, nil)
	allowAPI := map[string]string{state.LabelAllowFrom: "api"}
	for name, tt := range map[string]struct {
		views []*state.View
		want  []string
	}{
		"file": {[]*state.View{route(spec.FromCommand, office), route(spec.FromCommand, nil)},
			[]string{"ingress a.example: no longer protected by client"}},
		"route of a label": {[]*state.View{route(spec.FromLabel, office), empty, route(spec.FromLabel, nil)},
			[]string{"ingress a.example: no longer protected by client"}},
		"service of a label": {[]*state.View{service(office), empty, service(nil)},
			[]string{"service web.apps: no longer protected by source"}},
		"allow-from": {[]*state.View{container("1", allowAPI), empty, container("2", nil)},
			[]string{"workload db.apps: no longer protected by the label nodenet.io/allow-from"}},
		"policy":          {[]*state.View{policy, empty}, []string{"policy db.apps: no longer closes ingress"}},
		"same route":      {views: []*state.View{route(spec.FromLabel, office), empty, route(spec.FromLabel, office)}},
		"same allow-from": {views: []*state.View{container("1", allowAPI), empty, container("2", allowAPI)}},
	} {
		t.Run(name, func(t *testing.T) {
			var got []api.Event
			w := newWatcher(func(e api.Event) { got = append(got, e) })
			for i, v := range tt.views[1:] {
				w.compare(tt.views[i], v)
			}
			wantTexts(t, got, tt.want...)
		})
	}
}

func TestAuthorRecordsAnOverwrittenProtection(t *testing.T) {
	private := &spec.IngressRoute{Host: "a.example", Path: "/", Service: "web.apps", Private: true}
	public := &spec.IngressRoute{Host: "a.example", Path: "/", Service: "web.apps"}
	view := func(r *spec.IngressRoute) *state.View {
		return state.NewView(state.View{Self: "a", Ingress: []*spec.IngressRoute{r}}, nil, nil)
	}
	for author, want := range map[bool][]string{true: {"ingress a.example: no longer protected by private"}, false: nil} {
		var got []api.Event
		w := newWatcher(func(e api.Event) { got = append(got, e) })
		w.keeper = "b"
		w.overwritten = func(o state.Object) bool { return author && o == "ingress a.example" }
		w.compare(view(private), view(public))
		wantTexts(t, got, want...)
	}
}
