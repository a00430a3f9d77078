package kubernetes

import (
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/internal/state"
)

// preview prints the findings, with a ! before those that need force. It writes to the rig's store.
func (r *rig) preview(o PreviewOptions) []string {
	r.t.Helper()
	var err error
	if o.Kubeconfig, err = kubeapi.Load(r.kubeconfig()); err != nil {
		r.t.Fatal(err)
	}
	o.Env = r.Env.Env
	before := r.api.version
	findings, err := Preview(r.t.Context(), o)
	if err != nil {
		r.t.Fatal(err)
	}
	if r.api.version != before || r.api.allEvents() != "" {
		r.t.Errorf("the preview has written to Kubernetes; Events: %s", r.api.allEvents())
	}
	var lines []string
	for _, f := range findings {
		line := strings.TrimSuffix(f.Topic+": "+f.Object+" "+f.Text+": "+f.Fix, ": ")
		line += strings.Join(f.Nodefile, "|")
		if f.NeedsForce {
			line = "! " + line
		}
		lines = append(lines, line)
	}
	return lines
}

// wantLines compares the beginnings of lines.
func wantLines(t *testing.T, got []string, want ...string) {
	t.Helper()
	for i := range min(len(got), len(want)) {
		if strings.HasPrefix(got[i], want[i]) {
			got[i] = want[i]
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("findings (-want +got):\n%s", diff)
	}
}

func (r *rig) putBalancer(name, vip, fields, status string) {
	r.api.put("services", "default/"+name, `spec: {type: LoadBalancer, clusterIPs: [`+vip+`], ports: [{port: 80}], `+fields+`},
		status: {loadBalancer: {ingress: [`+status+`]}}`)
}

func (r *rig) putIngress(name, class, annotations string) {
	r.api.put("ingresses", "default/"+name, `metadata: {annotations: {`+annotations+`}}, spec: {ingressClassName: "`+class+`",
		rules: [{host: `+name+`.example.org, http: {paths: [{path: /, backend: {service: {name: web, port: {number: 80}}}}]}}]}`)
}

const protection = `nginx.ingress.kubernetes.io/server-snippet: "deny all;"`

func TestPreviewOfAddresses(t *testing.T) {
	r := newRig(t, "")
	r.putBalancer("kept", "10.96.1.1", "", "{ip: 192.0.2.200}")
	r.putBalancer("moved", "10.96.1.2", "", "{ip: 192.0.2.200}")
	r.putBalancer("new", "10.96.1.3", "", "")
	r.putBalancer("unserved", "172.16.0.1", "", "{ip: 192.0.2.203}")
	r.api.put("ipaddresspools", "metallb-system/lan", `spec: {addresses: [192.0.2.200 - 192.0.2.209, 198.51.100.0/28]}`)
	r.api.put("ipaddresspools", "metallb-system/public", `spec: {addresses: [203.0.113.0/28], autoAssign: false}`)
	wantLines(t, r.preview(PreviewOptions{Manifest: ManifestOptions{Pool: []string{"192.0.2.200-192.0.2.209"}}}),
		"settings: IPAddressPool metallb-system/lan has addresses that nodenet's pool lacks: add --pool 198.51.100.0/28 to",
		"settings: IPAddressPool metallb-system/public has addresses that nodenet's pool lacks: write its addresses under the key pool.public",
		"! address: Service default/moved moves from 192.0.2.200 to 192.0.2.201",
		"address: Service default/moved changed its address",
		"address: Service default/new gets 192.0.2.202",
		"! address: Service default/unserved loses 192.0.2.203",
		"address: Service default/unserved is not served: its ClusterIP 172.16.0.1 is outside")
}

func TestPreviewOfRoutes(t *testing.T) {
	r := newRig(t, "")
	r.api.put("services", "default/web", clusterIP("10.96.1.1"))
	r.api.put("ingressclasses", "nginx", `spec: {controller: nodenet.io/ingress}`)
	r.api.put("ingressclasses", "traefik", `spec: {controller: traefik.io/ingress-controller}`)
	r.putIngress("plain", "nginx", "")
	r.putIngress("worked", "nginx", protection)
	r.putIngress("never", "nodenet", protection)
	r.putIngress("other", "traefik", protection)
	r.putIngress("legacy", "", "kubernetes.io/ingress.class: haproxy")
	r.putIngress("classless", "", "")
	r.api.put("gateways", "default/edge", "")
	got := r.preview(PreviewOptions{})
	if !strings.Contains(strings.Join(got, "\n"), ", if nodenet serves the class traefik") {
		t.Errorf("no finding depends on the class traefik: %q", got)
	}
	wantLines(t, got,
		"class: IngressClass haproxy does not exist, so nodenet does not serve default/legacy",
		"class: IngressClass traefik has the controller traefik.io/ingress-controller, so nodenet does not serve default/other",
		"class: the default IngressClass is missing, so nodenet does not serve default/classless",
		"route: Gateway is not served by nodenet: default/edge",
		"route: Ingress default/never is closed",
		"route: Ingress default/other is restricted by the annotation",
		"route: Ingress default/other is closed",
		"! route: Ingress default/worked is closed")
}

func TestOnlyTheFirstSetUpRefuses(t *testing.T) {
	r := newRig(t, "")
	r.api.put("services", "default/web", clusterIP("10.96.1.1"))
	r.api.put("ingressclasses", "nginx", `spec: {controller: nodenet.io/ingress}`)
	r.putIngress("worked", "nginx", protection)
	r.putIngress("never", "nodenet", protection)
	wantLines(t, r.preview(PreviewOptions{OnlyRefusals: true}), "! route: Ingress default/worked is closed")
	// The store mirrors the cluster now.
	wantLines(t, r.preview(PreviewOptions{OnlyRefusals: true}))
	wantLines(t, r.preview(PreviewOptions{}), "route: Ingress default/never is closed", "route: Ingress default/worked is closed")
}

func TestPreviewNamesWhatItCannotRead(t *testing.T) {
	r := newRig(t, "")
	r.api.failing["ipaddresspools"] = http.StatusForbidden
	r.api.failing["gateways"] = http.StatusNotFound
	r.api.failing["all configmaps"] = http.StatusForbidden
	wantLines(t, r.preview(PreviewOptions{}),
		"settings: MetalLB's pools may not be read with these credentials: give an administrator's --kubeconfig",
		"dns: the ConfigMap of CoreDNS may not be read with these credentials")

	r.api.failing["ingresses"] = http.StatusForbidden
	kubeconfig, err := kubeapi.Load(r.kubeconfig())
	if err != nil {
		t.Fatal(err)
	}
	_, err = Preview(t.Context(), PreviewOptions{Env: r.Env.Env, Kubeconfig: kubeconfig})
	if !kubeapi.HasCode(err, http.StatusForbidden) {
		t.Errorf("without the Ingresses, the preview returned %v", err)
	}
}

func TestPreviewOfTheIngressAddress(t *testing.T) {
	r := newRig(t, "node {\n ingress_address 192.0.2.80\n}\n")
	r.api.put("services", "default/web", clusterIP("10.96.1.1"))
	r.api.put("pods", "default/p", `status: {hostIP: 192.0.2.12}`)
	for name, addr := range map[string]string{"floating": "192.0.2.80", "node": "192.0.2.12", "balancer": "192.0.2.200"} {
		r.api.put("ingresses", "default/"+name, `spec: {ingressClassName: nodenet, rules: [{host: `+name+`.example.org,
			http: {paths: [{path: /, backend: {service: {name: web, port: {number: 80}}}}]}}]},
			status: {loadBalancer: {ingress: [{ip: `+addr+`}]}}`)
	}
	wantLines(t, r.preview(PreviewOptions{}), "! address: 192.0.2.200 is the address of default/balancer, but none "+
		"of nodenet's ingress: delete the old controller's Service, and add 192.0.2.200 to `ingress_address`")
}

func TestPreviewOfNarrowedRoutes(t *testing.T) {
	r := newRig(t, "")
	r.api.put("services", "default/web", clusterIP("10.96.1.1"))
	r.api.put("ingressclasses", "traefik", `spec: {controller: nodenet.io/ingress}`)
	r.api.put("secrets", "default/broken", `type: kubernetes.io/tls`)
	r.putIngress("narrowed", "traefik", `traefik.ingress.kubernetes.io/router.entrypoints: https`)
	r.api.put("ingresses", "default/open", `spec: {ingressClassName: traefik, tls: [{secretName: broken}],
		rules: [{host: open.example.org, http: {paths: [{path: /, backend: {service: {name: web, port: {number: 80}}}}]}}]}`)
	wantLines(t, r.preview(PreviewOptions{}),
		"! route: Ingress default/narrowed serves only trusted clients",
		"route: Ingress default/open cannot use the Secret default/broken")
}

func TestPreviewOfPolicies(t *testing.T) {
	r := newRig(t, "")
	r.api.put("namespaces", "default", "")
	r.api.put("namespaces", "ingress-nginx", `metadata: {labels: {kubernetes.io/metadata.name: ingress-nginx}}`)
	r.api.put("services", "default/web", clusterIP("10.96.1.1"))
	r.api.put("endpointslices", "default/web-1", `metadata: {labels: {kubernetes.io/service-name: web}}, addressType: IPv4,
		ports: [{port: 80}], endpoints: [{addresses: [10.244.1.5], targetRef: {kind: Pod}}]`)
	r.api.put("pods", "default/web", `metadata: {labels: {app: web}}, status: {hostIP: 192.0.2.12, podIPs: [{ip: 10.244.1.5}]}`)
	r.api.put("pods", "default/other", `status: {hostIP: 192.0.2.13, podIPs: [{ip: 10.244.2.5}]}`)
	r.api.put("networkpolicies", "default/only-nginx", `spec: {podSelector: {matchLabels: {app: web}}, policyTypes: [Ingress],
		ingress: [{from: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: ingress-nginx}}}]}]}`)
	r.api.put("ingressclasses", "nginx", `spec: {controller: nodenet.io/ingress}`)
	r.putIngress("shop", "nginx", "")
	wantLines(t, r.preview(PreviewOptions{}), "! policy: Ingress default/shop is cut off from its pods by the policy default/only-nginx",
		"policy: NetworkPolicy is enforced by nodenet: default/only-nginx")
}

func TestPreviewOfTheCorefile(t *testing.T) {
	r := newRig(t, "")
	r.api.put("configmaps", "kube-system/coredns", `data: {Corefile: ".:53 {\n kubernetes cluster.local\n forward . /etc/resolv.conf\n}\n`+
		`corp.example:53 {\n forward . 192.0.2.53\n}\n"}`)
	got := r.preview(PreviewOptions{})
	if len(got) != 1 || !strings.HasSuffix(got[0], "corp.example:53 {|    forward . 192.0.2.53|}") {
		t.Errorf("want one finding with the lines for the Nodefile, got %q", got)
	}
	wantLines(t, got, "dns: Corefile line 5 forwards corp.example:53 to 192.0.2.53: add this block")
}

func TestPreviewFindsCoreDNSByItsRole(t *testing.T) {
	const stub = `corp.example:53 {\n forward . 192.0.2.53\n}\n`
	r := newRig(t, "")
	r.api.put("configmaps", "kube-system/node-local-dns", `data: {Corefile: "# for kubernetes pods\n`+stub+`"}`)
	r.api.put("configmaps", "kube-system/rke2-coredns-rke2-coredns",
		`data: {Corefile: ".:53 {\n kubernetes  cluster.local\n forward . /etc/resolv.conf\n}\n`+stub+`"}`)
	wantLines(t, r.preview(PreviewOptions{}), "dns: Corefile of kube-system/rke2-coredns-rke2-coredns line 5 forwards corp.example")
}

func TestPoolSkipsTheEdgesOfA24(t *testing.T) {
	r := newRig(t, "")
	r.putBalancer("a", "10.96.1.1", "", "")
	r.putBalancer("b", "10.96.1.2", "", "")
	r.putBalancer("c", "10.96.1.3", "", "")
	r.putBalancer("d", "10.96.1.4", "loadBalancerIP: 198.51.100.255", "")
	pool := []string{"203.0.113.0", "198.51.100.254/31", "192.0.2.0/24"}
	wantLines(t, r.preview(PreviewOptions{Manifest: ManifestOptions{Pool: pool}}),
		"address: Service default/a gets 203.0.113.0", "address: Service default/b gets 198.51.100.254",
		"address: Service default/c gets 192.0.2.1", "address: Service default/d gets 198.51.100.255")
}

// The dry run predicts the refusal while the old controllers still run.
func TestPreviewOfAPlannedManifest(t *testing.T) {
	r := newRig(t, "")
	r.Peer(state.Node{Name: "vip", Advertise: netip.MustParseAddr("192.0.2.12"), Features: r.Store.Features(),
		Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.201")}}, r.Config)
	r.api.put("services", "default/web", clusterIP("10.96.1.1"))
	r.api.put("ingressclasses", "nginx", `metadata: {annotations: {ingressclass.kubernetes.io/is-default-class: "true"}},
		spec: {controller: k8s.io/ingress-nginx}`)
	r.api.put("ingressclasses", "internal", `spec: {controller: k8s.io/internal}`)
	r.putIngress("worked", "nginx", protection)
	r.api.put("ingresses", "default/admin", `spec: {ingressClassName: internal, rules: [{host: admin.example.org,
		http: {paths: [{path: /, backend: {service: {name: web, port: {number: 80}}}}]}}]},
		status: {loadBalancer: {ingress: [{ip: 192.0.2.201}]}}`)
	plan := ManifestOptions{Pool: []string{"192.0.2.200-192.0.2.209"}, Classes: []string{"nginx"}, PrivateClasses: []string{"internal"}}
	wantLines(t, r.preview(PreviewOptions{Manifest: plan}),
		"address: 192.0.2.201 is the address of default/admin, but none of nodenet's ingress",
		"class: IngressClass nginx is the default class, and the manifest's is not: after applying the manifest, run `kubectl annotate",
		"! route: Ingress default/worked is closed")
}
