package kubernetes

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"nodenet/daemon/kubernetes/ingress"
	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/internal/state"
	"nodenet/spec"
)

const fromNginx = `{from: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: ingress-nginx}}}]}`

// newDeniedRig has an Ingress whose Service has the backend 10.244.0.2:8080.
func newDeniedRig(t *testing.T) *rig {
	r := newRig(t, "")
	r.api.put("namespaces", "ingress-nginx", `metadata: {labels: {kubernetes.io/metadata.name: ingress-nginx}}`)
	r.api.put("services", "apps/web", clusterIP("10.96.3.4"))
	r.api.put("endpointslices", "apps/web-1", `metadata: {labels: {kubernetes.io/service-name: web}},
		ports: [{port: 8080}], endpoints: [{addresses: [10.244.0.2], targetRef: {kind: Pod}}]`)
	r.api.put("ingresses", "apps/shop", ingressJSON("", "shop.example.com", "/", "Prefix", ""))
	r.sync()
	return r
}

func TestIngressNamesThePolicy(t *testing.T) {
	r := newDeniedRig(t)
	self := r.View().NodeByID(r.Self).Node
	self.Features = state.Features()
	r.Put(state.Put(state.Owner, state.KindNode, "self", self))
	peer := r.Peer(state.Node{Name: "node2", Advertise: netip.MustParseAddr("192.0.2.2"), Features: self.Features}, r.Config)
	r.Store.SetLiveness(map[state.NodeID]state.Live{peer: {State: state.Alive, Serving: true}})
	r.Endpoint(state.Endpoint{ID: "web/eth0", Kind: state.EndpointCNI, Namespace: "apps", Ready: true,
		Labels: map[string]string{spec.LabelPod: spec.PodKnown}, Addrs: []netip.Addr{netip.MustParseAddr("10.244.0.2")}})

	r.api.put("networkpolicies", "apps/from.nginx", "spec: {ingress: ["+fromNginx+"]}")
	const text = "does not serve shop.example.com: NetworkPolicy apps/from.nginx keeps the ingress from web.apps:80, " +
		"so all nodes respond with 503: .*`nodectl ingress proxies web.apps`"
	r.await("kubernetes-object-refused: Ingress apps/shop "+text, r.problems)
	r.await("shop Refused: .*"+text, r.api.allEvents)

	r.api.put("networkpolicies", "apps/nodes", "spec: {ingress: [{from: [{ipBlock: {cidr: 192.0.2.2/32}}]}]}")
	r.awaitText("", r.problems)
}

func TestPoliciesAgainstIngress(t *testing.T) {
	r := newDeniedRig(t)
	r.await("shop.example.com", r.routes)
	pod := func(addr, host, app string) *kubeapi.Pod {
		p := new(kubeapi.Pod)
		text := fmt.Sprintf(`{"metadata": {"namespace": "apps", "labels": {"app": %q}},
			"spec": {"containers": [{"ports": [{"name": "http", "containerPort": 8080}]}]},
			"status": {"hostIP": %q, "podIPs": [{"ip": %q}]}}`, app, host, addr)
		if err := json.Unmarshal([]byte(text), p); err != nil {
			t.Fatal(err)
		}
		return p
	}
	oneHost := []*kubeapi.Pod{pod("10.244.0.2", "127.0.0.1", "web")}
	twoHosts := append(oneHost, pod("10.244.1.2", "192.0.2.2", "other"))
	for i, c := range []struct {
		app, rule string
		pods      []*kubeapi.Pod
		want      string
	}{
		{"web", fromNginx, twoHosts, "apps/p"},
		{"web", fromNginx, oneHost, ""},
		{"other", fromNginx, twoHosts, ""},
		{"web", `{ports: [{port: http}]}`, twoHosts, ""},
		{"web", `{ports: [{port: 80}]}`, twoHosts, "apps/p"},
		{"web", `{from: [{ipBlock: {cidr: 10.244.0.0/16}}]}`, twoHosts, ""},
		{"web", `{from: [{ipBlock: {cidr: 192.0.2.0/24}}]}`, twoHosts, "apps/p"}, // the host will connect from its gateway
	} {
		marker := fmt.Sprint(5000 + i)
		r.api.put("networkpolicies", "apps/p", fmt.Sprintf(
			`spec: {podSelector: {matchLabels: {app: %s}}, ingress: [%s, {ports: [{port: %s}]}]}`, c.app, c.rule, marker))
		r.await(marker, r.policies)
		v := r.View()
		if got := strings.Join(ingress.PoliciesAgainstIngress(v, v.Ingress[0], c.pods), " "); got != c.want {
			t.Errorf("app %s, rule %s, %d pods: got %q, want %q", c.app, c.rule, len(c.pods), got, c.want)
		}
	}
}
