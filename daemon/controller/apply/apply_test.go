package apply_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/api"
	"nodenet/config"
	"nodenet/daemon/controller/apply"
	"nodenet/daemon/controller/device"
	"nodenet/daemon/controller/dnssettings"
	"nodenet/daemon/controller/leases"
	"nodenet/daemon/controller/names"
	"nodenet/daemon/controller/network"
	"nodenet/daemon/controller/policy"
	"nodenet/daemon/controller/publish"
	"nodenet/daemon/controller/service"
	"nodenet/ingress/webroutes"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// cluster is one node with the real controllers.
type cluster struct {
	*fake.Env
	*apply.Applier
	t        *testing.T
	services *service.Services
	networks *network.Networks
	leases   *leases.Leases
	policies *policy.Policies
	names    *names.Names
	ports    *publish.Ports
	devices  *device.Devices
	routes   *webroutes.Routes
	cutOff   bool   // some members may differ
	minority string // the warning of a node that reaches few
}

func open(t *testing.T, features ...state.Feature) *cluster {
	env := fake.New(t, features...)
	ports := publish.New(publish.Options{Env: env.Env})
	c := &cluster{Env: env, t: t, networks: network.New(env.Env), leases: &leases.Leases{Env: env.Env},
		policies: policy.New(policy.Options{Env: env.Env}), names: names.New(names.Options{Env: env.Env}),
		services: service.New(service.Options{Env: env.Env, Space: env.Store, Ports: ports})}
	c.ports, c.devices = ports, device.New(device.Options{Env: env.Env, Ranges: c.networks,
		AwaitEndpoints: func(context.Context) {},
		Resolver:       func(string) api.DNSConfig { return api.DNSConfig{} }})
	c.routes = webroutes.New(env.Env)
	c.Applier = apply.New(apply.Options{Env: env.Env, Space: env.Store, Networks: c.networks,
		Compare: func(context.Context) (bool, string) { return !c.cutOff, c.minority },
		Kinds: []apply.Kind{apply.Of(c.networks.Kind()), apply.Of(c.leases.Kind()), apply.Of(c.services.Kind()),
			apply.Of(c.routes.Kind()), apply.Of(c.policies.Kind()), apply.Of(c.names.Kind()),
			apply.Of(service.WeightKind()), apply.Of(ports.Kind()), apply.Of(c.devices.Kind()),
			apply.Of(dnssettings.Upstreams()), apply.Of(dnssettings.Groups()), apply.Of(dnssettings.Blocklists()),
			apply.Of(dnssettings.Rules()), apply.Of(dnssettings.QueryLogs()), apply.Of(dnssettings.Options()),
		}})
	return c
}

func (c *cluster) rev() uint64 { return c.Store.Snapshot().Rev() }

// request reads a file. flags are those of the command.
func (c *cluster) request(owner, flags, text string) api.ApplyRequest {
	c.t.Helper()
	f, err := config.ParseObjects(owner, strings.NewReader(text), config.Env{})
	if err != nil {
		c.t.Fatal(err)
	}
	return api.ApplyRequest{Owner: owner, Objects: f.Objects, Prune: strings.Contains(flags, "prune"),
		Adopt: strings.Contains(flags, "adopt"), Force: strings.Contains(flags, "force")}
}

// apply wants a file to make these changes, and Diff to predict them without making any.
func (c *cluster) apply(owner, flags, text string, want ...string) *api.Applied {
	c.t.Helper()
	q, rev := c.request(owner, flags, text), c.rev()
	predicted, err := c.Diff(c.t.Context(), q)
	if err != nil || c.rev() != rev {
		c.t.Fatalf("diff: %v, %d writes", err, c.rev()-rev)
	}
	done, err := c.Apply(c.t.Context(), q)
	if err != nil {
		c.t.Fatal(err)
	}
	if d := cmp.Diff(predicted, done); d != "" {
		c.t.Errorf("diff and apply differ:\n%s", d)
	}
	var got []string
	for _, ch := range done.Changes {
		got = append(got, ch.Action+" "+ch.Kind+" "+ch.Name)
	}
	if d := cmp.Diff(want, got); d != "" {
		c.t.Errorf("changes (-want +got):\n%s", d)
	}
	if err := c.Store.CheckView(); err != nil {
		c.t.Error(err)
	}
	return done
}

// refused wants an error of both requests, and no write.
func (c *cluster) refused(owner, flags, text, want string) {
	c.t.Helper()
	q, rev := c.request(owner, flags, text), c.rev()
	_, dry := c.Diff(c.t.Context(), q)
	_, err := c.Apply(c.t.Context(), q)
	if err == nil || dry == nil || !strings.Contains(err.Error(), want) || fake.Code(err) == "" || c.rev() != rev {
		c.t.Errorf("%s\ndiff: %v\napply: %v, %d writes, want %q", text, dry, err, c.rev()-rev, want)
	}
}

func (c *cluster) export() (text string) {
	c.t.Helper()
	e, err := c.Export(c.t.Context(), map[string][]string{"all": {"true"}})
	c.must(err)
	for _, b := range config.ObjectBlocks(&e.Objects) {
		c.must(b.Readable())
		text += b.Text
	}
	return text
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) warns(a *api.Applied, want string) {
	c.t.Helper()
	if !strings.Contains(strings.Join(a.Warnings, "\n"), want) {
		c.t.Errorf("warnings %q, want %q", a.Warnings, want)
	}
}

const hash = "$2y$05$abcdefghijklmnopqrstuvABCDEFGHIJKLMNOPQRSTUVWXYZ01234"

// shop names each object before what it refers to.
const shop = `
ingress shop.example web.shop {
	user ann:` + hash + `
}
reserve 10.245.0.9 printer
service web.shop {
	port 80
	nodeport
	backend 192.0.2.9 192.0.2.8
	check http /up
}
policy web.shop {
	ingress {
		from node
	}
}
name db.example 192.0.2.2
name db.example 192.0.2.1
network front {
	peer back
}
network back 10.245.0.0/24 {
	peer front
	dhcp {
		reserve 10.245.0.8 52:54:00:00:00:01
	}
}
`

var shopObjects = []string{"network back", "network front", "reserve back/10.245.0.8", "reserve back/10.245.0.9",
	"service web.shop", "ingress shop.example", "policy web.shop", "name db.example"}

func all(action string) (changes []string) {
	for _, o := range shopObjects {
		changes = append(changes, action+" "+o)
	}
	return changes
}

func svc(name string, lines ...string) string {
	return "service " + name + " {\nport 80\n" + strings.Join(lines, "\n") + "\n}\n"
}

func TestOneTransaction(t *testing.T) {
	c := open(t)
	rev := c.rev()
	done := c.apply("shop", "", shop, all("add")...)
	if c.rev() != rev+1 {
		t.Errorf("%d writes", c.rev()-rev)
	}
	if text := fmt.Sprint(done); strings.Contains(text, hash[7:]) {
		t.Errorf("the answer has a hash: %s", text)
	}
	if n := c.View().Network("front"); n == nil || n.Prefix.String() != "10.246.0.0/16" || len(n.Peers) != 1 {
		t.Errorf("network front: %+v", n)
	}
	if a := c.apply("shop", "prune", shop); c.rev() != rev+1 || a.Unchanged != len(shopObjects) {
		t.Errorf("applied again: %d writes, %+v", c.rev()-rev-1, a)
	}
	c.apply("shop", "", strings.Replace(shop, "01234", "43210", 1), "change ingress shop.example")
	c.apply("shop", "prune force", "", all("remove")...)
	for rec := range state.All[state.Applied](c.Store.Snapshot()) {
		t.Errorf("%s is left", rec.ID)
	}
	if text := c.export(); text != "" || c.View().Network("front") != nil {
		t.Errorf("left: %s", text)
	}
}

func TestExport(t *testing.T) {
	c := open(t)
	c.apply("shop", "", shop, all("add")...)
	_, err := c.services.ChangeBackend(t.Context(), api.BackendChange{Service: "web.shop",
		Backend: spec.Backend{Addr: netip.MustParseAddr("192.0.2.10"), Weight: 3}})
	c.must(err)
	for _, n := range []spec.Network{{Name: "By_hand_and_long", Overlay: spec.OverlayNone}, {Name: "d", Source: spec.FromDocker},
		{Name: "lan", Prefix: netip.MustParsePrefix("192.168.9.0/24"), Uplinks: []string{"eth9"},
			First: netip.MustParseAddr("192.168.9.64"), Last: netip.MustParseAddr("192.168.9.127")}} {
		_, err = c.networks.Add(t.Context(), n)
		c.must(err)
	}
	text, rev := c.export(), c.rev()
	if !strings.Contains(text, "backend 192.0.2.10 weight 3") || !strings.Contains(text, hash) || strings.Contains(text, "network d ") {
		t.Error(text)
	}
	if c.apply("export", "prune", text); c.rev() != rev {
		t.Error("the export changed something")
	}
	fresh := open(t)
	_, err = fresh.Apply(t.Context(), fresh.request("export", "", text))
	c.must(err)
	if d := cmp.Diff(text, fresh.export()); d != "" {
		t.Errorf("in a new cluster:\n%s", d)
	}
}

func TestAllOrNothing(t *testing.T) {
	c := open(t)
	cfg, err := config.Parse("", strings.NewReader(svc("own")+"ingress own.example own\npolicy own {\ndeny ingress\n}\n"),
		config.Env{Hostname: "node1"})
	c.must(err)
	c.Declare(cfg)
	for text, want := range map[string]string{
		svc("own"):                       "service own.default is declared in the Nodefile of node1",
		"ingress own.example web\n":      "ingress own.example is declared in the Nodefile",
		"policy own {\ndeny egress\n}\n": "policy own.default is declared in the Nodefile",
		"network pods\n":                 "network pods is declared",
		"network x 10.245.0.0/16\n":      "overlaps",
		"network x {\npeer y\n}\n":       `peer "y" is not another network`,
		svc("a", "vip 10.96.0.50") + svc("b", "vip 10.96.0.50"): "service a.default: VIP 10.96.0.50 belongs to service b",
		svc("a", "address 10.245.0.20"):                         "lies in network back",
		"reserve 192.0.2.1 x\n":                                 "no host address of any network",
		"reserve back/10.245.0.9 x\n":                           "given twice",
		"name db.example other.example\n":                       "a name with a CNAME can have no other record",
	} {
		c.refused("shop", "", shop+text, want)
	}
}

func TestOlderNode(t *testing.T) {
	c := open(t, state.NewFeature("next", "`odd_paths`", func(r *spec.IngressRoute) bool { return r.OddPaths }))
	c.Other("old")
	rev := c.rev()
	_, err := c.Diff(t.Context(), c.request("shop", "", shop+"ingress a.example web {\nodd_paths\n}\n"))
	if _, ok := errors.AsType[*state.Unsupported](err); !ok || c.rev() != rev {
		t.Errorf("a setting that a node would ignore: %v", err)
	}
	c.apply("shop", "", shop, all("add")...)
}

func TestAllocationsStay(t *testing.T) {
	c := open(t)
	c.apply("f", "", svc("web", "nodeport"), "add service web.default")
	was := c.View().Service("default/web")
	next := was.VIP.Next().String() // what b would get, if the file were not read to its end first
	c.apply("f", "prune", svc("b", "nodeport")+svc("web", "nodeport", "select app=web")+svc("z", "vip "+next),
		"add service b.default", "change service web.default", "add service z.default")
	now, b := c.View().Service("default/web"), c.View().Service("default/b")
	if !was.VIP.IsValid() || was.Ports[0].NodePort == 0 || now.VIP != was.VIP || now.Ports[0] != was.Ports[0] {
		t.Errorf("web was %+v, and is %+v", was, now.Service)
	}
	if b.VIP == was.VIP || b.VIP.String() == next || b.Ports[0].NodePort == was.Ports[0].NodePort {
		t.Errorf("b has %s and %v", b.VIP, b.Ports)
	}
}

// kubernetes/kubernetes#69879: the successor of a pruned service could not have its address.
func TestAddressesMove(t *testing.T) {
	c := open(t)
	c.apply("f", "", svc("a", "vip 10.96.0.50")+svc("b", "vip 10.96.0.51"), "add service a.default", "add service b.default")
	c.apply("f", "", svc("a", "vip 10.96.0.51")+svc("b", "vip 10.96.0.50"), "change service a.default", "change service b.default")
	c.refused("f", "", svc("c", "vip 10.96.0.50"), "belongs to service b")
	c.apply("f", "prune", svc("c", "vip 10.96.0.50"), "add service c.default", "remove service a.default", "remove service b.default")
	if s := c.View().Service("default/c"); s.VIP.String() != "10.96.0.50" {
		t.Errorf("VIP %s", s.VIP)
	}
}

func TestPruneRemovesOnlyItsOwn(t *testing.T) {
	c := open(t)
	byHand := func(name string, port uint16) {
		_, err := c.services.Add(t.Context(), spec.Service{Name: name, Ports: []spec.ServicePort{{Port: port}}})
		c.must(err)
	}
	byHand("hand", 80)
	c.apply("other", "", svc("other"), "add service other.default")
	c.apply("f", "", svc("again")+svc("gone")+svc("hand")+svc("kept")+svc("other")+svc("replaced"),
		"add service again.default", "add service gone.default", "add service kept.default", "add service replaced.default")
	c.apply("f", "", svc("gone", "select a=b"), "change service gone.default")
	byHand("replaced", 81)
	c.must(c.services.Remove(t.Context(), "again"))
	byHand("again", 80)
	c.warns(c.apply("f", "", svc("kept")), "service gone.default: no longer in the file")
	c.warns(c.apply("f", "prune", svc("kept"), "remove service gone.default"), "service replaced.default: not pruned")
	if got := strings.Count(c.export(), "service "); got != 5 {
		t.Error(c.export())
	}
}

func TestTwoFiles(t *testing.T) {
	c := open(t)
	c.apply("a", "", svc("web")+svc("db"), "add service db.default", "add service web.default")
	c.warns(c.apply("b", "", svc("web")), "service web.default: created by a")
	c.refused("b", "", svc("web", "select a=b"), "service web.default belongs to a")
	c.refused("", "", svc("web", "select a=b"), "belongs to a")
	c.refused("", "prune", svc("x"), "need an owner")
	c.apply("b", "adopt", svc("web"), "adopt service web.default")
	c.apply("a", "prune", svc("db"))
	c.apply("b", "prune", svc("x"), "add service x.default", "remove service web.default")
}

func TestPruneRefuses(t *testing.T) {
	c := open(t)
	var many string
	for i := range 30 {
		many += svc(fmt.Sprint("s", i))
	}
	_, err := c.Apply(t.Context(), c.request("many", "", many))
	c.must(err)
	c.refused("many", "prune", svc("s0"), "would remove 29 of the 30 objects")

	c.apply("f", "", "network a 10.60.0.0/16\n", "add network a")
	c.refused("f", "prune", "# nothing\n", "would remove 1 of the 1 objects")
	_, err = c.leases.Reserve(t.Context(), spec.Reservation{Addr: netip.MustParseAddr("10.60.0.9"), Name: "x"})
	c.must(err)
	c.refused("f", "prune", svc("x"), "reserve a/10.60.0.9 would be removed with its network")
	c.Put(state.Put(state.Owner, state.KindEndpoint, "e", state.Endpoint{ID: "e", Network: "a", Namespace: "apps", Name: "db",
		Addrs: []netip.Addr{netip.MustParseAddr("10.60.0.2")}, Kind: state.EndpointCNI}))
	c.refused("f", "prune", svc("x"), "network a has workloads")
}

func TestChanges(t *testing.T) {
	c := open(t)
	c.apply("shop", "", shop, all("add")...)
	c.apply("shop", "", "name db.example other.example\n", "change name db.example")
	if text := c.export(); strings.Count(text, "name db.example") != 1 {
		t.Error(text)
	}
	c.apply("shop", "", "network front {\nmasquerade\n}\n", "change network front")
	if n := c.View().Network("front"); !n.Masquerade || len(n.Peers) > 0 {
		t.Errorf("%+v", n)
	}
	c.refused("shop", "", "network front 10.70.0.0/16\n", "exists with other settings (range")
	c.warns(c.apply("shop", "", "ingress shop.example web.shop\n", "change ingress shop.example"), "no longer protected by user")
	c.warns(c.apply("shop", "", "ingress b.example typo\n", "add ingress b.example"), "there is no service typo.default")
}

// guest is a node that is not the founder.
type guest struct{ *network.Networks }

func (guest) Founds(*state.Snapshot) bool { return false }

type fullDisk struct{}

func (fullDisk) Write(context.Context, func(*state.Snapshot) ([]state.Op, error)) (uint64, error) {
	return 0, errors.New("no space left")
}

func TestNetworksOfTheFounder(t *testing.T) {
	c := open(t)
	c.Networks, c.Space = guest{c.networks}, fullDisk{}
	_, err := c.Apply(t.Context(), c.request("shop", "", shop))
	if err == nil || err.Error() != "nothing was changed: no space left" || c.export() != "" {
		t.Errorf("%v; left: %s", err, c.export())
	}
	c.Space = c.Store
	c.apply("shop", "", shop, all("add")...)
	c.apply("shop", "prune force", "", all("remove")...)
}
