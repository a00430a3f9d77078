package kubernetes

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
)

func TestServices(t *testing.T) {
	r := newRig(t, "")
	r.api.put("servicecidrs", "more", `spec: {cidrs: [10.43.0.0/16, "fd00:43::/112"]}`)
	r.sync()
	for _, c := range []struct{ name, spec, want string }{
		{"plain", `clusterIPs: [10.96.3.4], ports: [{port: 80}]`, "vip 10.96.3.4 families ipv4 port 80/tcp"},
		{"other-range", `clusterIPs: ["fd00:43::9", 10.43.0.7], ports: [{port: 53, protocol: UDP}]`,
			"vip 10.43.0.7 fd00:43::9 port 53/udp"},
		{"port-names", `clusterIPs: [10.96.3.5], ports: [{name: 8080-80, port: 1}, {name: longer-than-fifteen, port: 2}]`,
			"vip 10.96.3.5 families ipv4 port 8080-80 1/tcp port longer-than-fifteen 2/tcp"},
		{"headless", `clusterIPs: [None], internalTrafficPolicy: Cluster`, "vip none"},
		{"alias", `type: ExternalName, externalName: db.example.org., ports: [{port: 5432}]`, "external db.example.org"},
		{"local", `type: NodePort, clusterIPs: [10.96.3.6], ports: [{port: 80, nodePort: 31000}], sessionAffinity: ClientIP,
			internalTrafficPolicy: Local, externalTrafficPolicy: Local`,
			"vip 10.96.3.6 families ipv4 port 80/tcp nodeport 31000 affinity 3h inside local outside local"},
		{"near", `clusterIPs: [10.96.3.7], ports: [{port: 80}], trafficDistribution: PreferSameNode`,
			"vip 10.96.3.7 families ipv4 port 80/tcp inside prefer-node"},
	} {
		r.api.put("services", "apps/"+c.name, "spec: {"+c.spec+"}")
		r.awaitText("kubernetes { "+c.want+" }", r.service("apps/"+c.name))
	}
	if got := fmt.Sprint(r.View().OtherServiceRanges()); got != "[10.43.0.0/16 fd00:43::/112]" {
		t.Errorf("further ranges: %s", got)
	}
	r.awaitText("", r.problems)
	r.api.remove("services", "apps/plain")
	r.awaitText("none", r.service("apps/plain"))
}

func TestBackends(t *testing.T) {
	r := newRig(t, "")
	r.Endpoint(state.Endpoint{ID: "pod/eth0", Kind: state.EndpointCNI, Namespace: "apps", Ready: true,
		Labels: map[string]string{spec.LabelPod: spec.PodKnown},
		Addrs:  []netip.Addr{netip.MustParseAddr("10.244.0.2")}})
	r.api.put("services", "apps/web", `spec: {clusterIPs: [10.96.3.4], ports: [{name: a, port: 1}, {name: b, port: 2}]}`)
	const of = `metadata: {labels: {kubernetes.io/service-name: web}}, `
	r.api.put("endpointslices", "apps/web-1", of+`ports: [{name: b, port: 8002}, {name: a, port: 8001}], endpoints: [
		{addresses: [10.244.0.2], targetRef: {kind: Pod}},
		{addresses: [10.244.0.3], targetRef: {kind: Pod}},
		{addresses: [192.0.2.1], conditions: {ready: false, serving: true, terminating: true}},
		{addresses: [192.0.2.2], conditions: {ready: false, serving: false, terminating: true}},
		{addresses: [127.0.0.1]}, {addresses: [nonsense]}, {addresses: []}]`)
	r.api.put("endpointslices", "apps/web-2", of+`ports: [{name: b, port: 9002}], endpoints: [{addresses: [192.0.2.3]}]`)
	r.api.put("endpointslices", "apps/web-3", of+`ports: [{name: b, port: 9002}], endpoints: [
		{addresses: [192.0.2.3], conditions: {ready: false}}]`)
	r.sync()
	backends := func() string { _, list, _ := strings.Cut(r.service("apps/web")(), "| "); return list }
	r.awaitText("10.244.0.2 [8001 8002] ready | 10.244.0.3 [8001 8002] unready | 192.0.2.1 [8001 8002] draining | "+
		"192.0.2.2 [8001 8002] unready | 192.0.2.3 [0 9002] ready", backends)

	// The slice still has the pod, and a container gets its address while no writer runs.
	r.stop()
	r.Put(state.Del(state.Owner, state.KindEndpoint, "pod/eth0"))
	r.Endpoint(state.Endpoint{ID: "db/eth0", Kind: state.EndpointDocker, Namespace: "apps", Ready: true,
		Addrs: []netip.Addr{netip.MustParseAddr("10.244.0.2")}})
	r.await(`^10.244.0.2 \S+ \S+ unready`, backends)
	if err := r.Store.CheckView(); err != nil {
		t.Error(err)
	}
}

func TestClusterDNSIsServedByTheNode(t *testing.T) {
	r := newRig(t, "")
	r.api.put("services", "kube-system/kube-dns", `spec: {clusterIPs: [10.96.0.10], ports: [{name: dns, port: 53, protocol: UDP},
		{name: metrics, port: 9153}]}`)
	r.sync()
	r.await(`\| 127.0.0.1 \[53 0\] ready$`, r.service(state.ClusterDNS))
	r.awaitText("", r.problems)
}

const ownObjects = `
node {
	ingress_address 192.168.1.80
}
service taken.apps {
	vip 10.96.5.5
	port 80 nodeport 30500
	address 192.168.1.50
}
publish 30600 10.244.0.9:80
`

// A Service gets nothing that nodenet has, and both sides report it. Other Services are served.
func TestServicesTakeNothingOver(t *testing.T) {
	r := newRig(t, ownObjects)
	r.Endpoint(state.Endpoint{ID: "db/eth0", Kind: state.EndpointDocker, Namespace: "apps", Name: "db", Aliases: []string{"sql"}})
	r.sync()
	const rest = "kubernetes { vip 10.96.9.%d families ipv4 port 80/tcp }"
	for i, c := range []struct{ name, spec, want, problem string }{
		{"taken", "", "nodefile { vip 10.96.5.5 port 80/tcp nodeport 30500 address 192.168.1.50 }", "nodenet has a service taken.apps"},
		{"db", "", "none", "a workload outside Kubernetes has the name db.apps"},
		{"sql", "", "none", "a workload outside Kubernetes has the name sql.apps"},
		{"vip", "clusterIPs: [10.96.5.5]", "none", "ClusterIP 10.96.5.5, because nodenet's service taken.apps has it"},
		{"resolver", "clusterIPs: [10.96.0.10]", "none", "is the address of nodenet's resolver"},
		{"outside", "clusterIPs: [192.168.1.1]", "none", "is outside the service ranges"},
		{"garbage", "clusterIPs: [x]", "none", `"x" is no address`},
		{"port", "ports: [{port: 80, nodePort: 30500}]", rest, "node port 30500/tcp, because nodenet's service taken.apps"},
		{"published", "ports: [{port: 80, nodePort: 30600}]", rest, "because the published port of node1 has it"},
		{"low-port", "ports: [{port: 80, nodePort: 22}]", rest, "is outside 30000-32767"},
		{"address", "externalIPs: [192.168.1.50]", rest, "address 192.168.1.50, because nodenet's service taken.apps"},
		{"vip-as-address", "externalIPs: [10.96.5.5]", rest, "because a range of services"},
		{"workload", "externalIPs: [10.244.0.9]", rest, "because network pods has it"},
	} {
		fields := []string{c.spec}
		if !strings.HasPrefix(c.spec, "clusterIPs") {
			fields = append(fields, fmt.Sprintf("clusterIPs: [10.96.9.%d]", i+1))
		}
		if !strings.HasPrefix(c.spec, "ports") {
			fields = append(fields, "ports: [{port: 80}]")
		}
		r.api.put("services", "apps/"+c.name, "spec: {"+strings.TrimPrefix(strings.Join(fields, ", "), ", ")+"}")
		r.await("kubernetes-object-refused: Service apps/"+c.name+" .*"+c.problem, r.problems)
		r.await("(?m)^"+c.name+" Refused: .*"+c.problem, r.api.allEvents)
		r.awaitText(strings.Replace(c.want, "%d", fmt.Sprint(i+1), 1), r.service("apps/"+c.name))
	}
	if conflicts := r.View().Conflicts; len(conflicts) > 0 {
		t.Errorf("the records are in conflict: %v", conflicts)
	}

	r.declare("")
	r.await(`^kubernetes { vip 10.96.9.1 `, r.service("apps/taken"))
	r.await(`^kubernetes { vip 10.96.5.5 `, r.service("apps/vip"))
	r.await(`nodeport 30500`, r.service("apps/port"))
}

func TestExistingServiceKeepsItsAddress(t *testing.T) {
	r := newRig(t, "")
	r.api.put("services", "apps/web", clusterIP("10.96.5.5"))
	r.sync()
	r.await("vip 10.96.5.5", r.service("apps/web"))
	node, _ := state.Lookup[state.Node](r.Store.Snapshot(), state.SelfID(r.Self))
	current := *node
	current.Features = state.Features()
	r.Put(state.Put(state.Owner, state.KindNode, state.SelfID(r.Self).Key, current),
		state.Put(state.Owner, state.KindService, "apps/later", spec.Service{Name: "later", Namespace: "apps",
			Source: spec.FromNodefile, VIP: netip.MustParseAddr("10.96.5.5"), Ports: []spec.ServicePort{{Protocol: "tcp", Port: 80}}}))
	r.await("web Incomplete: Service keeps its ClusterIP 10.96.5.5, which nodenet's service later.apps asks for too", r.api.allEvents)
	v := r.View()
	if !v.Service("apps/web").VIP.IsValid() || len(v.Conflicts) != 1 || v.Conflicts[0].Loser != "later.apps" {
		t.Errorf("the Service has %s, and the conflicts are %v", v.Service("apps/web").VIP, v.Conflicts)
	}
}

func TestPool(t *testing.T) {
	r := newRig(t, ownObjects)
	balancer := func(name string, i int, more string) {
		r.api.put("services", "apps/"+name, fmt.Sprintf(`spec: {type: LoadBalancer, clusterIPs: [10.96.9.%d], ports: [{port: 80}], %s}`, i, more))
	}
	status := func(name string) func() string {
		return func() string { return r.api.status("services", "apps/"+name) }
	}
	balancer("a", 1, "loadBalancerSourceRanges: [' 192.0.2.7/24']")
	r.sync()
	r.await("Service apps/a waits for an address", r.problems)

	r.api.put("configmaps", "kube-system/nodenet", `data: {pool: "192.168.1.50-192.168.1.52, 203.0.113.9 wrong"}`)
	r.await("ConfigMap kube-system/nodenet pool: wrong: not an address", r.problems)
	r.await(`"192.168.1.51"`, status("a")) // a service of nodenet has the first
	r.await("address 192.168.1.51 source 192.0.2.0/24", r.service("apps/a"))
	balancer("asked", 2, "loadBalancerIP: 203.0.113.9")
	r.await(`"203.0.113.9"`, status("asked"))
	balancer("second", 3, "loadBalancerIP: 203.0.113.9")
	r.await("apps/second does not get its loadBalancerIP", r.problems)
	balancer("foreign", 4, "loadBalancerClass: example.com/other")
	balancer("b", 5, "")
	r.await(`"192.168.1.52"`, status("b"))
	balancer("c", 6, "")
	r.await("Service apps/c waits for an address", r.problems)
	r.api.put("services", "apps/thief", `spec: {clusterIPs: [10.96.9.7], ports: [{port: 80}], externalIPs: [192.168.1.51]}`)
	r.await("apps/thief does not get its external IP 192.168.1.51, which is in the pool", r.problems)

	// A new writer finds the allocations in the statuses.
	r.stop()
	r.api.remove("services", "apps/a")
	r.sync()
	r.await(`"192.168.1.51"`, status("c"))
	r.await(`"192.168.1.52"`, status("b"))
	r.awaitText("null", status("foreign"))

	// Another writer has given the same address to a younger Service.
	r.api.put("services", "apps/twin", `spec: {type: LoadBalancer, clusterIPs: [10.96.9.8], ports: [{port: 80}]},
		status: {loadBalancer: {ingress: [{ip: 192.168.1.52}]}}`)
	r.await(`"ingress":null`, status("twin"))
	r.await("address 192.168.1.52", r.service("apps/b"))
}

func TestPoolAvoidsStaticAddresses(t *testing.T) {
	r := newRig(t, "")
	nas := spec.Machine{ID: "nas", Addrs: []netip.Addr{netip.MustParseAddr("192.168.1.50")}}
	name := spec.Name{Name: "shop.example.com", Type: "A", Target: "192.168.1.51"}
	r.Put(state.Put(state.Cluster, state.KindMachine, nas.Key(), nas), state.Put(state.Cluster, state.KindName, name.Key(), name))
	r.api.put("configmaps", "kube-system/nodenet", `data: {pool: "192.168.1.50-192.168.1.52"}`)
	r.sync()
	for i, want := range []string{`"192.168.1.52"`, `"192.168.1.51"`} {
		key := fmt.Sprint("apps/web", i)
		r.api.put("services", key, fmt.Sprintf(`spec: {type: LoadBalancer, clusterIPs: [10.96.9.%d], ports: [{port: 80}]}`, i+1))
		r.await(want, func() string { return r.api.status("services", key) })
	}
	r.api.put("services", "apps/late", `spec: {type: LoadBalancer, clusterIPs: [10.96.9.9], ports: [{port: 80}]}`)
	r.await("the machine nas has 192.168.1.50", r.problems)
}
