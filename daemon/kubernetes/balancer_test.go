package kubernetes

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"nodenet/daemon/kubernetes/mirror"
	"nodenet/internal/state"
	"nodenet/spec"
)

// balancers is a rig on the LAN 192.168.1.0/24, with LoadBalancers in the namespace apps.
type balancers struct {
	*rig
	numbers map[string]int // of their ClusterIPs
}

func newBalancers(t *testing.T, settings string) *balancers {
	r := &balancers{rig: newRig(t, ""), numbers: map[string]int{}}
	self, _ := state.Lookup[state.Node](r.Store.Snapshot(), state.SelfID(r.Self))
	node := *self
	node.LANs = []state.LAN{{Addr: netip.MustParsePrefix("192.168.1.11/24")}, {Addr: netip.MustParsePrefix("fd00:1::11/64")}}
	r.Put(state.Put(state.Owner, state.KindNode, "self", node))
	r.api.put("servicecidrs", "six", `spec: {cidrs: ["fd00:96::/112"]}`)
	r.settings(settings)
	return r
}

const tenAddresses = `pool: 192.168.1.200-192.168.1.209`

func (r *balancers) settings(data string) {
	r.api.put("configmaps", "kube-system/nodenet", "data: {"+data+"}")
}

// lb is a LoadBalancer. The zero value has the port 80, and no address.
type lb struct {
	annotations, ports, spec string
	dual                     bool
	status                   string // addresses, or entries in braces
}

func (r *balancers) put(name string, x lb) {
	r.t.Helper()
	if r.numbers[name] == 0 {
		r.numbers[name] = len(r.numbers) + 1
	}
	ips := fmt.Sprintf("10.96.9.%d", r.numbers[name])
	if x.dual {
		ips += fmt.Sprintf(`, "fd00:96::9%02d"`, r.numbers[name])
	}
	if x.ports == "" {
		x.ports = "{port: 80}"
	}
	entries := x.status
	if !strings.HasPrefix(entries, "{") {
		entries = ""
		for _, addr := range strings.Fields(x.status) {
			entries += fmt.Sprintf("{ip: %q},", addr)
		}
	}
	r.api.put("services", "apps/"+name, fmt.Sprintf(`metadata: {annotations: {%s}}, status: {loadBalancer: {ingress: [%s]}},
		spec: {type: LoadBalancer, clusterIPs: [%s], ports: [%s], %s}`, x.annotations, entries, ips, x.ports, x.spec))
}

// wants waits until a Service has a status, and until nodes serve it at some addresses, followed by "arp" if they
// announce them.
func (r *balancers) wants(name, status, served string) {
	r.t.Helper()
	r.awaitText(status+" | "+served, func() string {
		plain := strings.NewReplacer(`"loadBalancer":`, "", `"ingress":`, "", `"ip":`, "", "null", "", `"`, "",
			"{", "", "}", "", "[", "", "]", "", ",", " ")
		text := plain.Replace(r.api.status("services", "apps/"+name)) + " | "
		s := r.View().Service("apps/" + name)
		if s == nil {
			return text + "none"
		}
		text += strings.Trim(fmt.Sprint(s.Addresses), "[]")
		if s.Announce {
			text += " arp"
		}
		return text
	})
}

// has waits until a Service has addresses, and nodes announce them.
func (r *balancers) has(name, addrs string) {
	r.t.Helper()
	r.wants(name, addrs, addrs+" arp")
}

// reports waits for a problem in `status`, and for its Event.
func (r *balancers) reports(name, pattern string) {
	r.t.Helper()
	r.await("Service apps/"+name+" "+pattern, r.problems)
	r.await("(?m)^"+name+` \w+: Service `+pattern, r.api.allEvents)
}

const (
	udp53    = "{port: 53, protocol: UDP}"
	tcp53    = "{port: 53}"
	shareDNS = "metallb.io/allow-shared-ip: dns"
	ask205   = "metallb.io/loadBalancerIPs: 192.168.1.205"
)

func TestSharedAddressStays(t *testing.T) {
	r := newBalancers(t, tenAddresses)
	r.put("tcp", lb{annotations: shareDNS, ports: tcp53, status: "192.168.1.205"})
	r.put("udp", lb{annotations: "metallb.universe.tf/allow-shared-ip: dns", ports: udp53, status: "192.168.1.205"})
	r.sync()
	r.has("tcp", "192.168.1.205")
	r.has("udp", "192.168.1.205")
	r.awaitText("", r.problems)

	// The manifests change one after the other.
	const local = "externalTrafficPolicy: Local, selector: {app: dns}"
	r.put("tcp", lb{annotations: shareDNS, ports: tcp53, spec: local, status: "192.168.1.205"})
	r.reports("udp", "shares its address 192.168.1.205 with the Service apps/tcp, although with externalTrafficPolicy Local")
	r.put("udp", lb{annotations: shareDNS, ports: udp53, spec: local, status: "192.168.1.205"})
	r.awaitText("", r.problems)

	// The older one wants a port that the younger is served on.
	r.put("tcp", lb{annotations: shareDNS, ports: tcp53 + "," + udp53, spec: local, status: "192.168.1.205"})
	r.reports("tcp", "is not served at its address 192.168.1.205, because the Service apps/udp has the port 53/udp")
	r.wants("tcp", "192.168.1.205", "")
	r.has("udp", "192.168.1.205")
	r.api.remove("services", "apps/udp")
	r.has("tcp", "192.168.1.205")
	r.awaitText("", r.problems)
}

func TestRulesOfSharing(t *testing.T) {
	const (
		both  = shareDNS + ", " + ask205
		local = "externalTrafficPolicy: Local, selector: {app: a}"
	)
	for name, c := range map[string]struct {
		first, second lb
		refusal       string
	}{
		"same key":        {first: lb{annotations: both}, second: lb{annotations: both, ports: udp53}},
		"only the key":    {first: lb{annotations: both}, second: lb{annotations: shareDNS, ports: udp53}},
		"loadBalancerIP":  {first: lb{annotations: both}, second: lb{annotations: shareDNS, ports: udp53, spec: "loadBalancerIP: 192.168.1.205"}},
		"other selectors": {first: lb{annotations: both, spec: "selector: {app: a}"}, second: lb{annotations: both, ports: udp53}},
		"same local pods": {first: lb{annotations: both, spec: local}, second: lb{annotations: both, ports: udp53, spec: local}},
		"no key":          {first: lb{annotations: ask205}, second: lb{annotations: ask205, ports: udp53}, refusal: "they do not have the same value"},
		"one key":         {first: lb{annotations: ask205}, second: lb{annotations: both, ports: udp53}, refusal: "they do not have the same value"},
		"newer spelling counts": {first: lb{annotations: both}, refusal: "they do not have the same value",
			second: lb{annotations: ask205 + `, metallb.io/allow-shared-ip: "", metallb.universe.tf/allow-shared-ip: dns`, ports: udp53}},
		"same port": {first: lb{annotations: both}, second: lb{annotations: both}, refusal: "both have the port 80/tcp"},
		"other local pods": {first: lb{annotations: both, spec: local}, refusal: "with externalTrafficPolicy Local",
			second: lb{annotations: both, ports: udp53, spec: "externalTrafficPolicy: Local, selector: {app: b}"}},
	} {
		t.Run(name, func(t *testing.T) {
			r := newBalancers(t, tenAddresses)
			r.put("first", c.first)
			r.put("second", c.second)
			r.sync()
			r.has("first", "192.168.1.205")
			if c.refusal == "" {
				r.has("second", "192.168.1.205")
				r.awaitText("", r.problems)
				return
			}
			r.reports("second", "does not get its loadBalancerIPs 192.168.1.205, because the Service apps/first has it, and "+c.refusal)
			r.wants("second", "", "")
		})
	}
}

func TestRequestedAddresses(t *testing.T) {
	r := newBalancers(t, `pool: "192.168.1.200-192.168.1.209, fd00:1::200/125"`)
	r.put("any", lb{}) // it is older, and must leave the first address alone
	r.put("first", lb{annotations: "metallb.universe.tf/loadBalancerIPs: 192.168.1.200"})
	r.put("dual", lb{annotations: `metallb.io/loadBalancerIPs: "fd00:1::206, 192.168.1.206"`, dual: true})
	r.put("outside", lb{annotations: "metallb.io/loadBalancerIPs: 192.168.1.1"})
	r.put("typo", lb{annotations: `metallb.io/loadBalancerIPs: "192.168.1.207,192.168.1.208"`})
	r.put("twice", lb{annotations: ask205, spec: "loadBalancerIP: 192.168.1.204"})
	r.sync()
	r.has("first", "192.168.1.200")
	r.has("any", "192.168.1.201")
	r.has("dual", "192.168.1.206 fd00:1::206")
	r.has("twice", "192.168.1.204")
	r.reports("twice", "has a loadBalancerIP, so its annotation loadBalancerIPs has no effect")
	r.reports("outside", "does not get its loadBalancerIPs 192.168.1.1, because it is in no pool")
	r.reports("typo", "does not get its loadBalancerIPs .* which is not one address")
	r.wants("outside", "", "")
	r.wants("typo", "", "")
}

// An earlier release ignored the annotations.
func TestUpgradeMovesNoAddress(t *testing.T) {
	r := newBalancers(t, tenAddresses+", pool.public: 192.168.1.220")
	r.put("asks", lb{annotations: ask205, status: "192.168.1.200"})
	r.put("public", lb{annotations: "metallb.io/address-pool: public", status: "192.168.1.201"})
	for range 2 { // nor does the next writer
		r.sync()
		r.reports("asks", "keeps its address 192.168.1.200, although it asks for 192.168.1.205")
		r.reports("public", `keeps its address 192.168.1.201, although it asks for one of the pool "public"`)
		r.stop()
	}
	r.put("asks", lb{annotations: "metallb.universe.tf/loadBalancerIPs: 192.168.1.205", status: "192.168.1.200"})
	r.sync()
	r.has("asks", "192.168.1.200")
	r.has("public", "192.168.1.201")

	r.put("asks", lb{annotations: ask205}) // as the fix says
	r.has("asks", "192.168.1.205")
	r.reports("asks", "changed its address from 192.168.1.200 to 192.168.1.205")
}

func TestChangedRequest(t *testing.T) {
	r := newBalancers(t, tenAddresses)
	r.put("web", lb{status: "192.168.1.200"})
	r.put("other", lb{status: "192.168.1.205"})
	r.sync()
	r.has("web", "192.168.1.200")
	r.put("web", lb{spec: "loadBalancerIP: 192.168.1.205", status: "192.168.1.200"})
	r.reports("web", "does not get its loadBalancerIP 192.168.1.205, because the Service apps/other has it")
	r.has("web", "192.168.1.200")

	r.stop()
	r.api.remove("services", "apps/other")
	r.sync()
	r.has("web", "192.168.1.205")
	r.await("^kubernetes-address-changed: Service apps/web changed its address from 192.168.1.200 to 192.168.1.205, "+
		"because it asked for that: [^\n]*$", r.problems)
	r.await("web AddressChanged: ", r.api.allEvents)

	// The warning outlasts the writer, and ends by itself.
	r.stop()
	r.sync()
	r.await("changed its address", r.problems)
	r.stop()
	id := mirror.ID(state.KindBalancer, "apps/web")
	stored, _ := state.Lookup[state.Balancer](r.Store.Snapshot(), id)
	expired := *stored
	expired.Until = spec.TimeOf(time.Now().Add(-time.Minute))
	op := state.Put(id.Class, id.Kind, id.Key, expired)
	rec, _ := r.Store.Snapshot().Get(id)
	op.Gen = rec.Version.Gen
	r.Put(op)
	r.sync()
	r.awaitText("", r.problems)

	r.api.remove("services", "apps/web")
	r.awaitText("[]", func() string { return fmt.Sprint(r.Store.Snapshot().MirroredKeys(state.KindBalancer, "")) })
}

func TestChangesOfOthersAreReported(t *testing.T) {
	r := newBalancers(t, tenAddresses)
	r.put("moved", lb{status: "192.168.1.204"})
	r.put("cleared", lb{status: "192.168.1.205"})
	r.put("first", lb{status: "192.168.1.206"})
	r.sync()
	r.has("first", "192.168.1.206")
	r.stop()
	r.put("moved", lb{status: "192.168.1.203"})
	r.put("cleared", lb{})
	r.put("duplicate", lb{status: "192.168.1.206"})
	r.sync()
	r.reports("moved", "changed its address from 192.168.1.204 to 192.168.1.203, because another controller")
	r.has("cleared", "192.168.1.205")
	r.has("duplicate", "192.168.1.200")
	r.reports("duplicate", "changed its address from 192.168.1.206 to 192.168.1.200, because the Service apps/first has the same")
	if text := r.problems(); strings.Contains(text, "cleared") {
		t.Errorf("a Service that got its address back has a problem:\n%s", text)
	}
}

func TestDualStackStatus(t *testing.T) {
	const dualPool = `pool: "192.168.1.200-192.168.1.209, fd00:1::200/125"`
	r := newBalancers(t, dualPool)
	r.put("web", lb{dual: true, status: "fd00:1::203 192.168.1.203"})
	r.put("named", lb{dual: true, status: "{ip: 192.168.1.204, hostname: a.example.com}, {hostname: b.example.com}"})
	r.sync()
	r.has("web", "fd00:1::203 192.168.1.203")
	r.wants("named", "hostname:a.example.com 192.168.1.204 fd00:1::200 hostname:b.example.com", "192.168.1.204 fd00:1::200 arp")

	r.settings(tenAddresses)
	r.reports("web", "has the address fd00:1::203 from outside the pool")
	r.wants("web", "fd00:1::203 192.168.1.203", "192.168.1.203 arp")
	r.settings("")
	r.reports("web", "has the address 192.168.1.203 from outside the pool")
	r.wants("web", "fd00:1::203 192.168.1.203", "fd00:1::203 192.168.1.203")

	r.settings(dualPool)
	r.put("web", lb{status: "fd00:1::203 192.168.1.203"})
	r.has("web", "192.168.1.203")
	r.reports("web", "changed its address from fd00:1::203 to 192.168.1.203, because it has no ClusterIP of that IP version")
}

func TestNamedPools(t *testing.T) {
	r := newBalancers(t, "pool: 192.168.1.200")
	const public = "metallb.universe.tf/address-pool: public"
	r.put("old", lb{annotations: public + ", metallb.io/ip-allocated-from-pool: public", status: "192.168.1.220"})
	r.put("new", lb{annotations: public})
	r.sync()
	r.reports("new", `gets no address, because nodenet has no pool "public".*under the key pool.public`)
	r.reports("old", "has the address 192.168.1.220 from outside the pool.*under the key pool.public")
	r.wants("new", "", "")
	r.wants("old", "192.168.1.220", "192.168.1.220")

	r.settings("pool: 192.168.1.200, pool.public: 192.168.1.220-192.168.1.223")
	r.has("old", "192.168.1.220")
	r.has("new", "192.168.1.221")
	r.awaitText("", r.problems)
	r.put("restored", lb{annotations: "metallb.io/ip-allocated-from-pool: public"})
	r.has("restored", "192.168.1.222")
	r.put("any", lb{})
	r.has("any", "192.168.1.200")
	r.put("late", lb{})
	r.reports("late", "waits for an address, because the pool has no free one")
	r.put("late", lb{spec: "loadBalancerIP: 192.168.1.223"})
	r.has("late", "192.168.1.223")
}

func TestOtherControllers(t *testing.T) {
	r := newBalancers(t, tenAddresses)
	const class = "loadBalancerClass: metallb.io/metallb"
	r.put("inside", lb{spec: class, status: "192.168.1.205"})
	r.put("outside", lb{spec: class, status: "192.168.1.220"})
	r.put("new", lb{spec: class})
	r.put("named", lb{status: "{hostname: lb.example.com}"})
	r.sync()
	r.has("inside", "192.168.1.205")
	r.reports("outside", "has the address 192.168.1.220 from outside the pool, so no node answers ARP for it: unless the "+
		"controller of its loadBalancerClass metallb.io/metallb still runs, add it to the pool")
	r.reports("new", "gets no address from nodenet, because its loadBalancerClass is metallb.io/metallb")
	r.reports("named", "gets no address from the pool, because another controller wrote lb.example.com")
	r.wants("new", "", "")
	r.wants("named", "hostname:lb.example.com", "")
}
