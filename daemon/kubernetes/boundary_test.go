package kubernetes

import (
	"fmt"
	"net/netip"
	"regexp"
	"strings"
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
)

// host returns the record of a current node. Its first address is the advertised one, and each is on another link.
func host(name string, lans ...string) state.Node {
	n := state.Node{Name: name, Features: state.Features()}
	for i, text := range lans {
		n.LANs = append(n.LANs, state.LAN{Addr: netip.MustParsePrefix(text), MAC: []byte{2, 0, 0, 0, name[0], byte(i)}})
	}
	n.Advertise = n.LANs[0].Addr.Addr()
	return n
}

func attach(id, kind, addr string, labels map[string]string) state.Op {
	return state.Put(state.Owner, state.KindEndpoint, id+"/eth0", state.Endpoint{ID: id + "/eth0", Name: id, Kind: kind,
		Network: "pods", Namespace: "apps", Ready: true, Labels: labels, Addrs: []netip.Addr{netip.MustParseAddr(addr)}})
}

var podLabels = map[string]string{spec.LabelPod: spec.PodKnown}

// newMixedRig has a worker that is not set up yet, and two Docker hosts.
func newMixedRig(t *testing.T) *rig {
	r := newRig(t, `
service own.apps {
	vip 10.96.5.5
	port 80 nodeport 30500
	address 192.168.1.50
	backend 192.168.1.60
}`)
	none := *r.Config
	none.Services = nil
	port := spec.Publish{Protocol: "tcp", HostPort: 8080, Target: netip.MustParseAddr("10.244.0.3"), Port: 80, Source: spec.FromCommand}
	r.Peer(host("worker", "192.168.1.12/24", "172.17.0.1/16"), &none,
		state.Put(state.Owner, state.KindKubelet, state.KubernetesKey, state.Kubelet{}),
		state.Put(state.Owner, state.KindPublish, port.Key(), port))
	r.Peer(host("box", "192.168.1.13/24", "172.17.0.1/16", "10.9.0.13/24"), &none)
	r.Peer(host("routed", "192.168.2.14/24"), &none)
	r.Put(attach("pod", state.EndpointCNI, "10.244.0.2", podLabels), attach("db", state.EndpointDocker, "10.244.0.3", nil),
		attach("job", state.EndpointCNI, "10.244.0.4", nil))
	return r
}

func (r *rig) putEndpoint(key, addr string, port int, more string) {
	_, name, _ := strings.Cut(key, "/")
	r.api.put("endpointslices", key, fmt.Sprintf(`metadata: {labels: {kubernetes.io/service-name: %s}},
		ports: [{port: %d}], endpoints: [{addresses: [%q], %s}]`, name, port, addr, more))
}

// readyBackends prints the addresses to which a service forwards.
func (r *rig) readyBackends(key string) func() string {
	return func() string {
		s := r.View().Service(key)
		if s == nil {
			return "no service"
		}
		var addrs []string
		for _, b := range s.Backends {
			if b.Ready {
				addrs = append(addrs, b.Addr.String())
			}
		}
		return strings.Join(addrs, " ")
	}
}

func TestEndpointsEndAtKubernetes(t *testing.T) {
	r := newMixedRig(t)
	r.api.put("services", "apps/other", clusterIP("10.96.7.7"))
	cases := []struct {
		name, addr string
		port       int
		more       string
		owner      string // empty: it is allowed
	}{
		{name: "a-pod", addr: "10.244.0.2", port: 80},
		{name: "host-network", addr: "192.168.1.12", port: 9100, more: "targetRef: {kind: Pod}"},
		{name: "lan", addr: "192.168.1.60", port: 5432},
		{name: "routed-lan", addr: "192.168.2.60", port: 5432},
		{name: "internet", addr: "203.0.113.7", port: 5432},
		{name: "cluster-ip", addr: "10.96.7.7", port: 80},
		{name: "docker-host", addr: "192.168.1.13", port: 22, owner: "the node box outside Kubernetes"},
		{name: "forged", addr: "192.168.1.13", port: 22, more: "targetRef: {kind: Pod}", owner: "the node box"},
		{name: "container", addr: "10.244.0.3", port: 80, owner: "the workload db"},
		{name: "cni-container", addr: "10.244.0.4", port: 80, more: "targetRef: {kind: Pod}", owner: "the workload job"},
		{name: "bridge", addr: "10.244.0.1", port: 22, owner: "a network of nodenet, and to no pod"},
		{name: "docker0", addr: "172.17.0.1", port: 22, owner: "the node box"},
		{name: "on-docker0", addr: "172.17.0.2", port: 80, owner: "a network behind the node box"},
		{name: "further-lan", addr: "10.9.0.1", port: 80, owner: "a network behind the node box"},
		{name: "published", addr: "192.168.1.12", port: 8080, owner: "what worker publishes"},
		{name: "node-port", addr: "192.168.1.12", port: 30500, owner: "nodenet's service own.apps"},
		{name: "daemon", addr: "192.168.1.12", port: 7947, owner: "nodenet on worker"},
		{name: "vip", addr: "10.96.5.5", port: 80, owner: "a range of services"},
		{name: "external", addr: "192.168.1.50", port: 80, owner: "nodenet's service own.apps"},
		{name: "alias", addr: "248.1.2.3", port: 80, owner: "a range of services, devices or tunnels"},
		{name: "link-local", addr: "169.254.7.7", port: 80, owner: "each node's own link"},
	}
	for i, c := range cases {
		r.api.put("services", "apps/"+c.name, clusterIP(fmt.Sprint("10.96.9.", i+1)))
		r.putEndpoint("apps/"+c.name, c.addr, c.port, c.more)
	}
	r.api.put("services", "apps/headless", clusterIP("None"))
	r.putEndpoint("apps/headless", "192.168.1.13", 22, "")
	r.api.put("services", "default/kubernetes", clusterIP("10.96.0.1"))
	r.putEndpoint("default/kubernetes", "192.168.1.13", 6443, "")
	r.api.put("endpointslices", "default/second", `metadata: {labels: {kubernetes.io/service-name: kubernetes}},
		ports: [{port: 22}], endpoints: [{addresses: [192.168.2.14]}]`)
	r.sync()
	r.await("apps/headless does not get its endpoint", r.problems)
	r.awaitText("", r.readyBackends("apps/headless"))
	r.awaitText("192.168.1.13", r.readyBackends("default/kubernetes"))
	for _, c := range cases {
		if c.owner != "" {
			r.await(fmt.Sprintf("refused: Service apps/%s does not get its endpoint %s, which belongs to %s", c.name, c.addr, c.owner), r.problems)
			r.awaitText("", r.readyBackends("apps/"+c.name))
			continue
		}
		r.awaitText(c.addr, r.readyBackends("apps/"+c.name))
		if text := r.problems(); strings.Contains(text, "apps/"+c.name+" ") {
			t.Errorf("%s has a problem:\n%s", c.name, text)
		}
	}
}

func TestEndpointsFollowNodenet(t *testing.T) {
	r := newRig(t, "")
	r.api.put("services", "apps/web", clusterIP("10.96.9.1"))
	r.putEndpoint("apps/web", "192.168.1.13", 8123, "")
	r.api.put("services", "apps/early", clusterIP("10.96.9.2"))
	r.putEndpoint("apps/early", "10.244.0.7", 80, "")
	r.sync()
	r.awaitText("192.168.1.13", r.readyBackends("apps/web"))
	r.awaitText("", r.readyBackends("apps/early"))

	// The machine joins, and a container gets the other address.
	r.Peer(host("box", "192.168.1.13/24"), r.Config)
	r.Put(attach("db", state.EndpointDocker, "10.244.0.7", nil))
	if got := r.readyBackends("apps/early")(); got != "" {
		t.Errorf("the Service forwards to the container at %s", got)
	}
	r.await(regexp.QuoteMeta("run `nodectl service backend add web.apps 192.168.1.13:8123`"), r.api.allEvents)
	r.awaitText("", r.readyBackends("apps/web"))
	r.await("apps/early does not get its endpoint 10.244.0.7, which belongs to the workload db", r.problems)

	grant := state.Backend{Namespace: "apps", Service: "web", Backend: spec.Backend{Addr: netip.MustParseAddr("192.168.1.13"), Port: 8123}}
	r.Put(state.Put(state.Cluster, state.KindBackend, "apps/web/192.168.1.13:8123", grant),
		state.Del(state.Owner, state.KindEndpoint, "db/eth0"), attach("pod", state.EndpointCNI, "10.244.0.7", podLabels))
	r.putEndpoint("apps/web", "192.168.1.13", 22, "") // the grant is for its own port
	r.awaitText("", r.problems)
	r.await(`} \| 192.168.1.13 \[8123\] ready$`, r.service("apps/web"))
	r.awaitText("10.244.0.7", r.readyBackends("apps/early"))
	if err := r.Store.CheckView(); err != nil {
		t.Error(err)
	}
}

func TestExternalAddressesEndAtKubernetes(t *testing.T) {
	r := newMixedRig(t)
	nas := spec.Machine{ID: "nas", Addrs: []netip.Addr{netip.MustParseAddr("192.168.1.70")}}
	r.Put(state.Put(state.Cluster, state.KindMachine, nas.Key(), nas))
	r.sync()
	for i, c := range []struct{ addr, owner string }{
		{"192.168.1.12", ""},
		{"203.0.113.7", ""},
		{"192.168.1.13", "the node box outside Kubernetes has it: to serve pods there, run `nodectl service add"},
		{"172.17.0.1", "the node box"},
		{"192.168.1.60", "a backend of nodenet's service own.apps"},
		{"192.168.1.70", "the machine nas"},
		{"248.1.2.3", "a range of services, devices or tunnels"},
		{"100.100.100.200", "each node's own link or metadata service"},
	} {
		for j, field := range []string{"externalIPs: [%s]}", "type: LoadBalancer}, status: {loadBalancer: {ingress: [{ip: %s}]}}"} {
			key := fmt.Sprintf("apps/web-%d-%d", i, j)
			r.api.put("services", key, fmt.Sprintf("spec: {clusterIPs: [10.96.%d.%d], ports: [{port: 2%[1]d}], ", j+8, i+1)+
				fmt.Sprintf(field, c.addr))
			r.await("vip", r.service(key))
			want := "[" + c.addr + "]"
			if c.owner != "" {
				r.await(key+" does not get its address "+c.addr+", because "+c.owner, r.problems)
				want = "[]"
			}
			if s := r.View().Service(key); fmt.Sprint(s.Addresses) != want || fmt.Sprint(s.Unpooled) != want {
				t.Errorf("%s has the addresses %v, of which %v are in no pool; want %s", key, s.Addresses, s.Unpooled, want)
			}
		}
	}

	// A machine gets an address that a Service has already.
	nas.Addrs[0] = netip.MustParseAddr("203.0.113.7")
	r.Put(state.Put(state.Cluster, state.KindMachine, nas.Key(), nas))
	r.await("apps/web-1-0 does not get its address 203.0.113.7, because the machine nas", r.problems)

}

func TestEndpointsAtOtherSites(t *testing.T) {
	r := newMixedRig(t)
	r.Put(state.Put(state.Cluster, state.KindEncryption, state.EncryptionID.Key,
		state.Encryption{Wanted: true, Phase: state.PhaseOn, Range: netip.MustParsePrefix("100.90.0.0/16")}))
	for i, c := range [][2]string{{"home", "192.168.1.60"}, {"office", "192.168.2.60"}, {"tunnel", "100.90.0.3"}} {
		r.api.put("services", "apps/"+c[0], clusterIP(fmt.Sprint("10.96.9.", i+1)))
		r.putEndpoint("apps/"+c[0], c[1], 80, "")
	}
	r.sync()
	r.await("apps/office does not get its endpoint 192.168.2.60, which belongs to a network behind the node routed", r.problems)
	r.await("apps/tunnel does not get its endpoint 100.90.0.3, which belongs to a range of services, devices or tunnels", r.problems)
	if text := r.problems(); strings.Contains(text, "apps/home") {
		t.Errorf("the LAN of Kubernetes' own site is refused:\n%s", text)
	}
}
