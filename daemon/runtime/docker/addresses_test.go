package docker

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
)

// run is a container as the driver meets it.
type run struct {
	name    string // also the ID of its endpoint and its sandbox
	pool    string // default: that of pods
	ip, mac string // --ip, --mac-address
	options string // --driver-opt
	named   bool   // Docker says which container asks, as version 29 does

	addr string // that it got
}

// start makes the calls by which dockerd connects a container, and returns its address.
func (n *node) start(c *run) string {
	n.t.Helper()
	c.pool = cmp.Or(c.pool, "10.244.0.0/16")
	options := map[string]string{optionMAC: c.mac}
	if c.named {
		options[optionName] = c.name
	}
	request, _ := json.Marshal(addressRequest{PoolID: c.pool, Address: c.ip, Options: options})
	got := n.call("IpamDriver.RequestAddress", string(request))
	var a address
	if err := json.Unmarshal([]byte(got), &a); err != nil || a.Address == "" {
		n.t.Fatalf("address of %s: %s", c.name, got)
	}
	n.call("NetworkDriver.CreateEndpoint", fmt.Sprintf(`{"EndpointID": %q, "Interface": {"Address": %q}, "Options": {%s}}`,
		c.name, a.Address, c.options))
	if got := n.call("NetworkDriver.Join", fmt.Sprintf(`{"EndpointID": %q, "SandboxKey": "/s/%s"}`, c.name, c.name)); strings.Contains(got, "Err") {
		n.t.Fatal(got)
	}
	if err := n.Attachments.Describe(n.t.Context(), c.name, api.Description{Name: c.name}); err != nil {
		n.t.Fatal(err)
	}
	c.addr, _, _ = strings.Cut(a.Address, "/")
	return c.addr
}

func (n *node) stop(list ...*run) {
	for _, c := range list {
		n.call("NetworkDriver.DeleteEndpoint", `{"EndpointID": "`+c.name+`"}`)
		n.call("IpamDriver.ReleaseAddress", fmt.Sprintf(`{"PoolID": %q, "Address": %q}`, c.pool, c.addr))
	}
}

// gets starts a container and checks the last number of its address.
func (n *node) gets(what string, c *run, want int) {
	n.t.Helper()
	if got := n.start(c); got != fmt.Sprint("10.244.0.", want) {
		n.t.Errorf("%s: %s has %s, want .%d", what, c.name, got, want)
	}
}

// clock stands still until a test moves it.
type clock struct{ passed atomic.Int64 }

func (c *clock) of(n *node) {
	began := time.Now()
	n.Now = func() time.Time { return began.Add(time.Duration(c.passed.Load())) }
}

func (c *clock) pass(d time.Duration) { c.passed.Add(int64(d)) }

func TestAddressAgain(t *testing.T) {
	var clk clock
	n := newNode(t, clk.of)
	happens := func(action, name string) {
		e := event{Type: "container", Action: action}
		e.Actor.ID, e.Actor.Attributes = name, map[string]string{"name": name}
		n.addresses.event(e, n.Now())
	}
	startNew := func(what, name string, want int) {
		t.Helper()
		happens("create", name)
		n.gets(what, &run{name: name}, want)
		happens("start", name)
	}
	db, web, job := &run{name: "db"}, &run{name: "web"}, &run{name: "job"}
	n.gets("first", db, 2)
	n.gets("second", web, 3)
	n.gets("third", job, 4)
	n.stop(web)
	n.gets("a restart", web, 3)

	n.stop(db)
	clk.pass(time.Hour)
	n.stop(job, web)
	n.gets("stopped together", web, 3)
	n.gets("stopped together", job, 4)
	startNew("beside a stopped container", "new", 5)
	n.gets("an hour later", db, 2)

	n.stop(web)
	happens("destroy", "web")
	startNew("in the place of a removed container", "web2", 3)

	n.stop(db, job)
	db.named, job.named = true, true
	n.gets("Docker 29, a new container", &run{name: "other", named: true}, 6)
	n.gets("Docker 29, in any order", job, 4)
	n.gets("Docker 29, in any order", db, 2)

	n.env.Put(state.Put(state.Owner, state.KindShadow, "default/db/"+db.addr,
		state.Shadow{Network: "pods", Addr: netip.MustParseAddr(db.addr)}))
	n.stop(db)
	n.gets("a backend restarts", db, 2)
	n.stop(db)
	happens("destroy", "db")
	startNew("while the address of a removed backend leads to its service", "backup", 7)
}

// Backends of two services that start in another order do not get each other's addresses.
func TestBackendsDoNotSwapAddresses(t *testing.T) {
	n := newNode(t)
	wiki, crm := &run{name: "wiki"}, &run{name: "crm"}
	for i, c := range []*run{wiki, crm} {
		n.gets("at first", c, 2+i)
		n.env.Put(state.Put(state.Owner, state.KindShadow, "default/"+c.name+"/"+c.addr,
			state.Shadow{Network: "pods", Addr: netip.MustParseAddr(c.addr)}))
	}
	n.stop(wiki, crm)
	n.gets("Docker does not say which one asks", crm, 4)
	wiki.named = true
	n.gets("it says so", wiki, 2)
}

// A container without --ip keeps away from addresses that somebody has chosen.
func TestChosenAddresses(t *testing.T) {
	n := newNode(t)
	fixed, web := &run{name: "fixed", ip: "10.244.0.248"}, &run{name: "web"}
	n.gets("--ip", fixed, 248)
	n.gets("after --ip", web, 2)
	n.stop(fixed)
	n.gets("while that with --ip is stopped", &run{name: "job"}, 3)

	r := spec.Reservation{Network: "pods", MAC: "02:00:00:00:00:07", Addr: netip.MustParseAddr("10.244.0.77")}
	n.env.Put(state.Put(state.Cluster, state.KindReservation, r.Key(), r))
	n.stop(web)
	n.gets("a reserved address", &run{name: "printer", mac: r.MAC}, 77)
}

// An endpoint whose end dockerd could not tell gives up its address and its ports. That of a container
// which runs or starts does not.
func TestStaleEndpoint(t *testing.T) {
	var clk clock
	var onNode atomic.Bool // the interfaces of containers are
	n := newNode(t, clk.of, func(n *node) { n.HasLink = func(string) bool { return onNode.Load() } })
	n.start(&run{name: "ip", ip: "10.244.0.9"})
	n.start(&run{name: "port"})
	n.publishFor("port", port(8080))
	n.start(&run{name: "new"})
	check := func(when string, refusals int) {
		t.Helper()
		got := n.publishFor("new", port(8080)) +
			n.call("IpamDriver.RequestAddress", `{"PoolID": "10.244.0.0/16", "Address": "10.244.0.9"}`)
		if strings.Count(got, `"Err"`) != refusals {
			t.Errorf("%s: %s, want %d refusals", when, got, refusals)
		}
	}
	onNode.Store(true)
	check("while they start", 2)
	onNode.Store(false)
	clk.pass(time.Hour)
	check("while they run", 2)
	onNode.Store(true)
	check("after their end", 0)
	if n.connected("ip") != nil || n.connected("port") != nil || n.connected("new") == nil {
		t.Errorf("endpoints: %v, want that of the new container", n.containers.attached())
	}
}
