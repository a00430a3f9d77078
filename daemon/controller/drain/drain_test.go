package drain

import (
	"net/netip"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/lb/announce"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// conns are those of every service, by backend.
type conns map[string]int

func (c conns) ConnsHere(*state.View, string) (map[string]int, error) { return c, nil }
func (conns) EachTCP(func(_ netip.Addr, _, _ netip.AddrPort)) error   { return nil }

func newDrains(e *fake.Env, open conns) *Drains {
	return New(Options{Env: e.Env, Conns: open, Announced: func() []announce.AddressStatus { return nil },
		Relies: func(state.NodeID) (bool, bool) { return false, false }})
}

// calmly returns what this node waits for and keeps, once the change is old enough.
func calmly(t *testing.T, d *Drains) (lines []string) {
	t.Helper()
	c := d.calms[d.Self]
	c.since = time.Now().Add(-calmTime)
	d.calms[d.Self] = c
	st, err := d.Show(t.Context(), url.Values{})
	if err != nil || st.Done != (len(st.Waiting) == 0) {
		t.Fatalf("%+v, %v", st, err)
	}
	for _, duty := range st.Waiting {
		lines = append(lines, "waits "+duty.String())
	}
	for _, duty := range st.Kept {
		lines = append(lines, "keeps "+duty.String())
	}
	return lines
}

func TestDrainAndUndo(t *testing.T) {
	e, open := fake.New(t), conns{"192.168.1.11": 2, "192.0.2.7": 5}
	d := newDrains(e, open)
	self := e.View().NodeByID(e.Self).Node
	self.Addrs = []netip.Addr{netip.MustParseAddr("192.168.1.11")}
	web := fake.Web("10.96.0.9")
	web.Ports[0].Protocol = "tcp"
	web.Explicit = []spec.Backend{{Addr: self.Addrs[0]}}
	e.Put(state.Put(state.Owner, state.KindNode, "self", self), state.Put(state.Cluster, state.KindService, web.Key(), web))
	want := func(lines ...string) {
		t.Helper()
		if diff := cmp.Diff(lines, calmly(t, d)); diff != "" {
			t.Errorf("-want +got:\n%s", diff)
		}
	}
	set := func(undo bool) {
		t.Helper()
		if st, err := d.Set(t.Context(), api.DrainRequest{Undo: undo}); err != nil || (st.Drained == 0) != undo {
			t.Fatalf("%+v, %v", st, err)
		}
	}
	set(false)
	want("keeps backend 192.168.1.11 of web.apps: no ready backend on another node can take its place")
	id := state.ID{Class: state.Cluster, Kind: state.KindDrain, Key: string(e.Self)}
	first, _ := e.Store.Snapshot().Get(id)
	set(false)
	if second, _ := e.Store.Snapshot().Get(id); string(second.Value) != string(first.Value) ||
		second.Version.HLC <= first.Version.HLC {
		t.Errorf("a second drain must renew the same value: %+v, then %+v", first, second)
	}

	web.Explicit = append(web.Explicit, spec.Backend{Addr: netip.MustParseAddr("192.0.2.7")})
	e.Put(state.Put(state.Cluster, state.KindService, web.Key(), web))
	want("waits backend 192.168.1.11 of web.apps: 2 connections left")
	delete(open, "192.168.1.11")
	want()

	set(true)
	want()
	if ready := e.View().Service(web.Key()).Ready(); ready != 2 {
		t.Errorf("%d backends are ready after the undo, want 2", ready)
	}
}

func TestRefusals(t *testing.T) {
	e := fake.New(t)
	d := newDrains(e, nil)
	if _, err := d.Set(t.Context(), api.DrainRequest{Node: "node9"}); api.CodeOf(err) != api.CodeNotFound {
		t.Errorf("an unknown node: %v", err)
	}
	e.Other("old")
	st, err := d.Set(t.Context(), api.DrainRequest{Node: "old", Undo: true})
	if err != nil || st.Done || !strings.Contains(st.Waiting[len(st.Waiting)-1].String(), "old: it is dead") {
		t.Errorf("undo for a dead node: %+v, %v", st, err)
	}
}

func TestAnswersTogether(t *testing.T) {
	waiting, kept := duties(map[string]answer{
		"a": {Conns: map[string]int{"w of web.apps": 1, "192.0.2.200": 1}, Relayed: true},
		"b": {Conns: map[string]int{"w of web.apps": 2}, Behind: true, Taking: []netip.Addr{netip.MustParseAddr("192.0.2.201")}},
		"c": {Behind: true, Relayed: true, NoSpare: true},
	})
	var got []string
	for _, duty := range append(sorted(waiting), kept...) {
		got = append(got, duty.String())
	}
	if diff := cmp.Diff([]string{
		"address 192.0.2.200: 1 connection left", "address 192.0.2.201: moves to b",
		"backend w of web.apps: 3 connections left", "node c: the change is being applied",
		"relay for a: another one is being connected", "relay for c: no other node can be reached from outside",
	}, got); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}

func TestDrainComesAfterThoseOfFasterClocks(t *testing.T) {
	now := time.Now()
	ahead := spec.TimeOf(now.Add(time.Hour))
	v := &state.View{Nodes: []state.NodeView{{}, {Drain: &state.Drain{At: ahead}}}}
	if at := nextTime(v, now); at != ahead+1 {
		t.Errorf("drained at %d, want just after %d", at, ahead)
	}
}

func TestKeptBackendNamesWhoComesBack(t *testing.T) {
	e := fake.New(t)
	s := &state.ServiceView{Backends: []state.BackendOf{{OnDrained: "x", Ready: true}, {OnDrained: e.Self, Draining: true}}}
	got := whyKept(e.View(), s, &state.NodeView{ID: "x"})
	if !strings.HasSuffix(got, "go back to the drained "+e.View().NodeName(e.Self)) {
		t.Error(got)
	}
}

// A node that counts as dead here may still serve clients.
func TestDeadNodeMayBeInUse(t *testing.T) {
	e := fake.New(t)
	addr := netip.MustParseAddr("192.168.1.12")
	dead := e.Peer(state.Node{Name: "node2", Advertise: addr, Features: state.Features()}, e.Config)
	third := e.Peer(state.Node{Name: "node3", Features: state.Features()}, e.Config)
	web := fake.Web("10.96.0.9")
	web.Ports[0].Protocol, web.Explicit = "tcp", []spec.Backend{{Addr: addr}}
	e.Put(state.Put(state.Cluster, state.KindService, web.Key(), web))
	for want, live := range map[string]map[state.NodeID]state.Live{
		"":        {dead: {State: state.Dead}, third: {State: state.Alive, Serving: true}},
		"backend": {dead: {State: state.Dead, Serving: true, LastResort: true}, third: {State: state.Alive, Serving: true}},
		"node":    {dead: {State: state.Dead}, third: {State: state.Dead}},
	} {
		e.Store.SetLiveness(live)
		st, err := newDrains(e, conns{}).Set(t.Context(), api.DrainRequest{Node: "node2"})
		if err != nil {
			t.Fatal(err)
		}
		if got := append(st.Kept, api.Duty{})[0].Kind; got != want {
			t.Errorf("keeps %v, want kind %q", st.Kept, want)
		}
	}
}
