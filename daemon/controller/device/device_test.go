package device_test

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/daemon/controller/device"
	"nodenet/daemon/controller/network"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

type bed struct {
	*fake.Env
	*device.Devices
	t *testing.T
}

func keyOf(name string) []byte { sum := sha256.Sum256([]byte(name)); return sum[:] }

func request(name string, networks ...string) api.DeviceRequest {
	return api.DeviceRequest{Name: name, PublicKey: base64.StdEncoding.EncodeToString(keyOf(name)), Networks: networks}
}

// open returns an encrypted cluster of one node.
func open(t *testing.T) bed {
	env := fake.New(t)
	b := bed{env, device.New(device.Options{Env: env.Env, Ranges: network.New(env.Env),
		AwaitEndpoints: func(context.Context) {},
		Session:        func([32]byte) device.Session { return device.Session{Handshake: 5, Sent: 7} },
		Resolver:       func(ns string) api.DNSConfig { return api.DNSConfig{Search: []string{ns}} }}), t}
	b.encrypt(state.PhaseOn)
	b.place(false)
	return b
}

func (b bed) encrypt(p state.Phase) {
	b.Put(state.Put(state.Cluster, state.KindEncryption, "cluster",
		state.Encryption{Wanted: p != state.PhaseOff, Phase: p, Range: state.DefaultTunnelRange}))
}

func (b bed) place(nat bool) {
	b.Put(state.Put(state.Owner, state.KindWireGuard, "self", state.WireGuard{PublicKey: keyOf("node1"), Port: 7947, NAT: nat,
		Addr:  state.TunnelAddrs(b.Self, state.DefaultTunnelRange)[0],
		Local: []netip.Addr{netip.MustParseAddr("192.168.1.2"), netip.MustParseAddr("2001:db8::2"), netip.MustParseAddr("203.0.113.2")}}))
}

func (b bed) network(n spec.Network, prefix string) {
	b.t.Helper()
	n.Prefix, n.TunnelID = netip.MustParsePrefix(prefix), 77
	n.Complete()
	b.Put(state.Put(state.Owner, state.KindNetwork, n.Name, n))
}

func (b bed) add(q api.DeviceRequest) *api.DeviceAccess {
	b.t.Helper()
	a, err := b.Add(b.t.Context(), q)
	if err != nil {
		b.t.Fatal(err)
	}
	return a
}

func (b bed) refused(q api.DeviceRequest, want string) {
	b.t.Helper()
	if _, err := b.Add(b.t.Context(), q); err == nil || !strings.Contains(err.Error(), want) || fake.Code(err) == "" {
		b.t.Errorf("%+v: %v, want an error with a code and %q", q, err, want)
	}
}

// problems lists the devices, and compares the view with one from scratch.
func (b bed) problems() map[string]string {
	b.t.Helper()
	list, err := b.List(b.t.Context())
	if err == nil {
		err = b.Store.CheckView()
	}
	if err != nil {
		b.t.Fatal(err)
	}
	out := map[string]string{}
	for _, d := range list {
		out[d.Name] = d.Problem
	}
	return out
}

// After a restart with a new `endpoint`, the record has the former one for a moment.
func TestAddWaitsForTheEndpoint(t *testing.T) {
	b := open(t)
	b.AwaitEndpoints = func(context.Context) {
		w := *b.View().NodeByID(b.Self).WireGuard
		w.Names = []string{"vps.example.com:7947"}
		b.Put(state.Put(state.Owner, state.KindWireGuard, "self", w))
	}
	if got := b.add(request("phone")).EndpointName; got != "vps.example.com:7947" {
		t.Errorf("the device dials %q, want the new name", got)
	}
}

func TestAddAndRemove(t *testing.T) {
	b := open(t)
	q := request("laptop")
	q.Labels = map[string]string{"app": "web"}
	web := fake.Web("")
	web.Namespace, web.Selector, web.Ports[0].Protocol = "default", q.Labels, "tcp"
	b.Put(state.Put(state.Cluster, state.KindService, web.Key(), web))
	a := b.add(q)
	if got, want := fmt.Sprint(a.Endpoint, a.AllowedIPs, a.Networks, a.DNS.Search, a.Replaced),
		fmt.Sprintf("203.0.113.2:7947 [10.244.0.0/16 %s] [pods] [default] false", b.Config.ServiceRange.Prefix); got != want ||
		!netip.MustParsePrefix("10.95.0.0/20").Contains(a.Addr) {
		t.Errorf("%s at %s, want %s", got, a.Addr, want)
	}
	if e := b.View().WorkloadAt(a.Addr); e == nil || e.Labels["app"] != "web" || !e.Serving {
		t.Errorf("its endpoint: %+v", e)
	}
	if s := b.View().Service(web.Key()); len(s.Backends) > 0 {
		t.Errorf("a service selects it: %+v", s.Backends)
	}
	if list, err := b.List(t.Context()); err != nil || len(list) != 1 || list[0].Handshake != 5 || list[0].Sent != 7 {
		t.Errorf("list: %+v, %v", list, err)
	}

	q.Labels["app"] = "admin"
	if again := b.add(q); again.Addr != a.Addr || !again.Replaced || b.View().WorkloadAt(a.Addr).Labels["app"] != "admin" {
		t.Errorf("with the same key: %+v", again)
	}
	if err := b.Remove(t.Context(), "labtop"); fake.Code(err) != api.CodeNotFound || !strings.Contains(err.Error(), "mean laptop") {
		t.Errorf("a wrong name: %v", err)
	}
	if err := b.Remove(t.Context(), "laptop"); err != nil || len(b.problems()) > 0 || b.View().WorkloadAt(a.Addr) != nil {
		t.Errorf("removed: %v, %v", err, b.problems())
	}
	if !b.View().DeviceRange.IsValid() {
		t.Error("the range went with the last device")
	}
}

func TestRefused(t *testing.T) {
	b := open(t)
	b.add(request("laptop"))
	b.network(spec.Network{Name: "db", Internal: true}, "10.60.0.0/16")
	b.network(spec.Network{Name: "apps"}, "10.61.0.0/16")
	key := func(b []byte) string { return base64.StdEncoding.EncodeToString(b) }
	for want, change := range map[string]func(*api.DeviceRequest){
		"there are apps, pods":       func(q *api.DeviceRequest) { q.Networks = nil },
		`no network "pod"`:           func(q *api.DeviceRequest) { q.Networks = []string{"pods", "pod"} },
		"because it is internal":     func(q *api.DeviceRequest) { q.Networks = []string{"db"} },
		"want a DNS label":           func(q *api.DeviceRequest) { q.Name = "My Phone" },
		"device laptop exists":       func(q *api.DeviceRequest) { q.Name = "laptop" },
		"not a public key":           func(q *api.DeviceRequest) { q.PublicKey = key(make([]byte, 32)) },
		"44 characters":              func(q *api.DeviceRequest) { q.PublicKey = "abc" },
		"node node1 has this key":    func(q *api.DeviceRequest) { q.PublicKey = key(keyOf("node1")) },
		"device laptop has this key": func(q *api.DeviceRequest) { q.PublicKey = key(keyOf("laptop")) },
		`no node "node9"`:            func(q *api.DeviceRequest) { q.Node = "node9" },
		"it is for workloads":        func(q *api.DeviceRequest) { q.Labels = map[string]string{state.LabelService: "web"} },
		"remove them all first":      func(q *api.DeviceRequest) { q.Range = netip.MustParsePrefix("10.70.0.0/24") },
		"network pods":               func(q *api.DeviceRequest) { q.Range = netip.MustParsePrefix("10.244.3.0/24") },
		"want a private IPv4 range":  func(q *api.DeviceRequest) { q.Range = netip.MustParsePrefix("203.0.113.0/24") },
	} {
		q := request("phone", "pods")
		change(&q)
		b.refused(q, want)
	}
	b.place(true)
	b.refused(request("phone", "pods"), "node1 is behind NAT")
	b.encrypt(state.PhaseOff)
	b.refused(request("phone", "pods"), "nodectl encryption on")
	if got := b.problems(); len(got) != 1 || !strings.Contains(got["laptop"], "encryption is off") || b.View().NumEndpoints() > 0 {
		t.Errorf("without encryption: %v, %d endpoints", got, b.View().NumEndpoints())
	}
}

func TestRange(t *testing.T) {
	b := open(t)
	b.network(spec.Network{Name: "apps"}, "10.95.0.0/16")
	if a := b.add(request("laptop", "pods")); !netip.MustParsePrefix("10.245.0.0/20").Contains(a.Addr) {
		t.Errorf("with the default range taken: %s", a.Addr)
	}
	if free := network.New(b.Env.Env).Free(); free != netip.MustParsePrefix("10.246.0.0/16") {
		t.Errorf("a new network would get %s", free)
	}
	b.network(spec.Network{Name: "apps"}, "10.245.0.0/16")
	if got := b.problems()["laptop"]; !strings.Contains(got, "overlaps network apps") {
		t.Errorf("after a Nodefile took its range: %q", got)
	}
	if err := b.Remove(t.Context(), "laptop"); err != nil {
		t.Fatal(err)
	}
	given := map[netip.Addr]bool{}
	for i := range 6 {
		q := request(fmt.Sprint("d", i), "pods")
		q.Range = netip.MustParsePrefix("10.70.0.0/29")
		a := b.add(q).Addr
		if given[a] || !spec.Usable(a, q.Range) {
			t.Errorf("%s, after %v", a, given)
		}
		given[a] = true
	}
	b.refused(request("more", "pods"), "no address of 10.70.0.0/29 is free")
}

// TestRecordsOfOthers: a device never takes the key or the address of somebody else, whatever another node wrote.
func TestRecordsOfOthers(t *testing.T) {
	b := open(t)
	a := b.add(request("laptop"))
	free := a.Addr.Next()
	for want, change := range map[string]func(*state.Device){
		"device laptop has the same address": func(d *state.Device) { d.Addr = a.Addr },
		"device laptop has the same key":     func(d *state.Device) { d.PublicKey = keyOf("laptop") },
		"node node1 has the same key":        func(d *state.Device) { d.PublicKey = keyOf("node1") },
		"outside the range":                  func(d *state.Device) { d.Addr = netip.MustParseAddr("240.0.0.1") },
		"no member":                          func(d *state.Device) { d.Node = "aaaaaaaaaaaaaaaaaaaaaaaaaa" },
	} {
		d := state.Device{Name: "a", Namespace: "default", Node: b.Self, PublicKey: keyOf("a"), Addr: free,
			Networks: []string{"pods"}, Created: a.Created + 1}
		change(&d)
		b.Put(state.Put(state.Cluster, state.KindDevice, d.Name, d))
		if got := b.problems(); !strings.Contains(got["a"], want) || got["laptop"] != "" || b.View().NumEndpoints() != 1 {
			t.Errorf("%v with %d endpoints, want %q", got, b.View().NumEndpoints(), want)
		}
	}
}

// TestNodeDoesNotAnswer: the device is removed, and the command says that it may not be cut off yet.
func TestNodeDoesNotAnswer(t *testing.T) {
	b := open(t)
	a := b.add(request("laptop"))
	b.Put(state.Put(state.Cluster, state.KindDevice, "phone", state.Device{Name: "phone", Namespace: "default",
		Node: b.Other("node2"), PublicKey: keyOf("phone"), Addr: a.Addr.Next(), Networks: []string{"pods"}}))
	err := b.Remove(t.Context(), "phone")
	if fake.Code(err) != api.CodeNotReady || !strings.Contains(err.Error(), "node2 has not confirmed") || len(b.problems()) != 1 {
		t.Errorf("%v, with %v left", err, b.problems())
	}
}

// The configuration on the device has the range of one network, so the nodes' addresses must stay in it.
func TestHostPortsOutlastOtherNetworks(t *testing.T) {
	b := open(t)
	q := request("phone")
	q.HostPorts = []spec.PolicyPort{{Protocol: "tcp", First: 22, Last: 22}}
	first := b.add(q)
	b.network(spec.Network{Name: "edge"}, "10.245.0.0/16")
	if by := b.View().NetworkOf(b.View().Device("phone").Device); by.Name != "pods" || b.problems()["phone"] != "" {
		t.Errorf("after a new network: it uses %s; %q", by.Name, b.problems()["phone"])
	}
	if again := b.add(q); fmt.Sprint(again.AllowedIPs) != fmt.Sprint(first.AllowedIPs) {
		t.Errorf("added again: %v, want %v", again.AllowedIPs, first.AllowedIPs)
	}
	b.Put(state.Del(state.Owner, state.KindNetwork, "pods"))
	if got := b.problems()["phone"]; !strings.Contains(got, "network pods, which is gone") {
		t.Errorf("without its network: %q", got)
	}
}

func TestWarningsOfGrants(t *testing.T) {
	b := open(t)
	self := b.View().NodeByID(b.Self).Node
	self.Advertise = netip.MustParseAddr("192.168.1.2")
	b.Put(state.Put(state.Owner, state.KindNode, "self", self))
	q := request("phone")
	q.LANs = []spec.SitePrefix{{Prefix: netip.PrefixFrom(self.Advertise, 32), Via: self.Name}}
	if got := fmt.Sprint(b.add(q).Warnings); !strings.Contains(got, "need --host-port") {
		t.Errorf("a LAN that is only a node: %s", got)
	}
	q.HostPorts = []spec.PolicyPort{{Protocol: "tcp", First: 7947, Last: 7947}}
	if got := fmt.Sprint(b.add(q).Warnings); got != "[host port 7947/tcp stays closed: nodes use it among themselves]" {
		t.Errorf("a port of the cluster: %s", got)
	}
}
