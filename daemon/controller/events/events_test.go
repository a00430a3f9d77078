package events

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
	"nodenet/test/harness/report"
)

func newHistory(t *testing.T) *History {
	return New(Options{Env: fake.New(t).Env, File: filepath.Join(t.TempDir(), "events")})
}

func list(t *testing.T, h *History, query string) *api.Events {
	t.Helper()
	q, _ := url.ParseQuery(query)
	got, err := h.List(t.Context(), q)
	if err != nil {
		t.Fatal(err)
	}
	return got
}

func wantTexts(t *testing.T, got []api.Event, want ...string) {
	t.Helper()
	var texts []string
	for _, e := range got {
		texts = append(texts, e.Text)
	}
	if diff := cmp.Diff(want, texts); diff != "" {
		t.Errorf("events (-want +got):\n%s", diff)
	}
}

func TestQueries(t *testing.T) {
	h := newHistory(t)
	now := time.Date(2026, 1, 31, 12, 0, 0, 0, time.UTC)
	h.Now = func() time.Time { now = now.Add(time.Hour); return now }
	h.Record(api.Event{Kind: api.EventChange, Text: "a", User: "Alice"})
	h.Record(api.Event{Kind: api.EventBackend, Text: "b", Subject: "web"})
	cursor := list(t, h, "").Cursor
	h.Record(api.Event{Kind: api.EventChange, Text: "c"})
	for query, want := range map[string][]string{
		"": {"a", "b", "c"}, "kind=change": {"a", "c"}, "limit=2": {"b", "c"}, "about=ALICE": {"a"}, "about=web": {"b"},
		"since=2026-01-31T14:00:00Z": {"b", "c"}, "wait=20s&after=" + cursor: {"c"}, "about=x&wait=1ms&after=0": nil,
	} {
		t.Run(query, func(t *testing.T) { wantTexts(t, list(t, h, query).Events, want...) })
	}
	for _, name := range []string{"kind", "since", "limit", "wait", "after"} {
		if _, err := h.List(t.Context(), url.Values{name: {"x"}}); fake.Code(err) != api.CodeInvalid {
			t.Errorf("%s=x: %v", name, err)
		}
	}
}

// One flapping backend hides neither another service nor its own last state.
func TestStorm(t *testing.T) {
	h := newHistory(t)
	for i := range 5000 {
		h.Record(api.Event{Kind: api.EventBackend, Subject: "web", Text: fmt.Sprint("flap ", i)})
	}
	h.Record(api.Event{Kind: api.EventBackend, Subject: "db", Text: "db fails"})
	h.summarize()
	wantTexts(t, list(t, h, "").Events[maxOfSubject-1:], "flap 19", "db fails",
		"4980 events left out in a minute; the last: flap 4999")
	for i := range 5000 {
		h.Record(api.Event{Kind: api.EventWay, Subject: fmt.Sprint(i)})
	}
	h.summarize()
	if n := len(list(t, h, "kind=way").Events); n != maxOfKind+1 {
		t.Errorf("%d events about ways", n)
	}
}

func numbered(kind string, n int) api.Event {
	return api.Event{ID: idAt(int64(n)), Time: 1, Kind: kind, Text: fmt.Sprint(n)}
}

func TestBounds(t *testing.T) {
	h := newHistory(t)
	h.journal.add(numbered(api.EventChange, 0))
	for n := 1; n <= 5*perKind; n++ {
		if h.journal.add(numbered(api.EventWay, n)); n%500 == 0 {
			h.save()
		}
	}
	if got := list(t, h, "").Events; len(got) != perKind+1 || got[0].Kind != api.EventChange || got[1].Text != "8001" {
		t.Errorf("%d events, the first are %v", len(got), got[:2])
	}
	if b, err := os.ReadFile(h.File); err != nil || strings.Count(string(b), "\n") > 3*perKind+2 {
		t.Errorf("the file has %d lines: %v", strings.Count(string(b), "\n"), err)
	}
	cursor := list(t, h, "").Cursor
	future, large := numbered(api.EventNode, 0), numbered(api.EventNode, 1)
	future.ID = idAt(1 << 55)
	large.Text = strings.Repeat("ä", 1000)
	h.take([]api.Event{numbered(api.EventWay, 1), numbered(api.EventWay, 9000), future, {}, large})
	wantTexts(t, list(t, h, "after="+cursor).Events, strings.Repeat("ä", 248)+"…")
}

func TestRestart(t *testing.T) {
	h := newHistory(t)
	for _, text := range []string{"a", "b"} {
		h.Record(api.Event{Kind: api.EventChange, Text: text})
		h.save()
	}
	cursor := list(t, h, "").Cursor
	if err := appendTo(h.File, []byte(`{"seq":1,"id":"cut by a power fai`)); err != nil {
		t.Fatal(err)
	}
	h = New(h.Options)
	h.Record(api.Event{Kind: api.EventChange, Text: "c"})
	h.save()
	if err := os.Remove(h.File); err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{"d", "e"} { // the first write fails
		h.Record(api.Event{Kind: api.EventChange, Text: text})
		h.save()
	}
	h = New(h.Options)
	wantTexts(t, list(t, h, "").Events, "a", "b", "c", "d", "e")
	wantTexts(t, list(t, h, "after="+cursor).Events, "c", "d", "e")
}

func TestUnreadableFileIsKept(t *testing.T) {
	o := newHistory(t).Options
	if err := os.Symlink(t.TempDir(), o.File); err != nil { // even root cannot read a directory as a file
		t.Fatal(err)
	}
	h := New(o)
	h.Record(api.Event{Kind: api.EventChange, Text: "a"})
	h.save()
	if _, err := os.Readlink(o.File + ".unread"); err != nil {
		t.Errorf("the file that could not be read is lost: %v", err)
	}
	wantTexts(t, list(t, New(o), "").Events, "a")
}

// cluster has the nodes that answer calls.
type cluster map[state.NodeID]*History

func (cluster) Synced() <-chan struct{} { return nil }

func (c cluster) Call(ctx context.Context, to state.NodeID, method string, req []byte) ([]byte, error) {
	if c[to] == nil {
		return nil, errors.New("no answer")
	}
	return c[to].Handlers()[method](ctx, "", req)
}

// kill makes all nodes see some as dead, and the others as alive.
func (c cluster) kill(ids ...state.NodeID) {
	live := map[state.NodeID]state.Live{}
	for _, id := range ids {
		delete(c, id)
		live[id] = state.Live{State: state.Dead, Since: time.Now()}
	}
	for id := range c {
		live[id] = state.Live{State: state.Alive, Since: time.Now()}
	}
	for _, h := range c {
		h.Store.SetLiveness(live)
	}
}

// newCluster returns living nodes, and their order as keepers.
func newCluster(t *testing.T, nodes int) (cluster, []*state.NodeView) {
	c := cluster{}
	var some *History
	for i := range nodes {
		env := fake.New(t)
		node := state.Node{Name: fmt.Sprint("node", i), Advertise: netip.AddrFrom4([4]byte{192, 0, 2, byte(i + 1)})}
		env.Put(state.Put(state.Owner, state.KindNode, "self", node))
		env.Peers = c
		some = New(Options{Env: env.Env})
		c[env.Self] = some
	}
	for _, h := range c {
		for id, o := range c {
			if id == h.Self {
				continue
			}
			if _, err := h.Store.MergeDelta(o.Store.Snapshot().Delta(id, state.Mark{}, 0)); err != nil {
				t.Fatal(err)
			}
		}
	}
	c.kill()
	return c, some.Store.Snapshot().View().Ranked(election, (*state.NodeView).Available)
}

func TestCutBetweenTwoNodes(t *testing.T) {
	c, ranked := newCluster(t, 4)
	keeper, far, dead, h := ranked[0], ranked[1], ranked[2], c[ranked[3].ID]
	known := map[state.NodeID]missed{}
	c.kill(dead.ID)
	h.Store.SetLiveness(map[state.NodeID]state.Live{keeper.ID: {State: state.Alive, Since: time.Now()},
		far.ID: {State: state.Suspect, Since: time.Now()}, dead.ID: {State: state.Dead, Since: time.Now()}})
	h.findCuts(t.Context(), known)
	wantTexts(t, list(t, h, "kind=way").Events)
	wantCut(t, h, "")
	for range cutLooks {
		h.findCuts(t.Context(), known)
	}
	cut := far.Name + " does not respond here, but " + keeper.Name + " sees it alive"
	wantTexts(t, list(t, h, "kind=way").Events, cut)
	wantCut(t, h, "no response from "+far.Name+", which "+keeper.Name+" sees alive")
	c.kill()
	wantCut(t, h, "")
	h.findCuts(t.Context(), known)
	wantTexts(t, list(t, h, "kind=way").Events, cut, "packets to "+far.Name+" arrive again")
}

// The cut is there when this node starts, and ends with the death of the other one.
func TestCutFromStartToDeath(t *testing.T) {
	c, ranked := newCluster(t, 3)
	keeper, far, h := ranked[0], ranked[1], c[ranked[2].ID]
	known := map[state.NodeID]missed{}
	h.Store.SetLiveness(map[state.NodeID]state.Live{keeper.ID: {State: state.Alive, Since: time.Now()},
		far.ID: {State: state.Unknown, Since: time.Now()}})
	for range 2 * cutLooks {
		h.findCuts(t.Context(), known)
	}
	wantCut(t, h, "no response from "+far.Name+", which "+keeper.Name+" sees alive")
	c.kill(far.ID)
	h.findCuts(t.Context(), known)
	wantCut(t, h, "")
}

func wantCut(t *testing.T, h *History, want string) {
	t.Helper()
	if s, shown := report.Shown(h.CutStatus(h.Store.Snapshot().View())); s.Error != want || s.OK == shown || shown != (want != "") {
		t.Errorf("status %+v, shown %t; want %q", s, shown, want)
	}
}

func TestHistoryOutlivesItsNodes(t *testing.T) {
	c, ranked := newCluster(t, 9)
	source, asker, cutOff := c[ranked[8].ID], c[ranked[7].ID], c[ranked[6].ID]
	for n := range batchSize + 1 {
		source.journal.add(numbered(api.EventChange, n))
	}
	source.push(t.Context())
	c.kill(source.Self, ranked[0].ID, ranked[1].ID)
	c[ranked[2].ID].push(t.Context())
	c.kill(source.Self, ranked[0].ID, ranked[1].ID, ranked[2].ID)
	if got := list(t, asker, ""); len(got.Events) != batchSize+1 || got.Partial {
		t.Errorf("after the end of the source and of all first keepers: %d events, partial %t", len(got.Events), got.Partial)
	}
	clear(c)
	if got := list(t, cutOff, ""); !got.Partial {
		t.Error("no keeper answers, and the answer does not say so")
	}
}

func TestWatcher(t *testing.T) {
	view := func(other state.Liveness, backends ...state.BackendOf) *state.View {
		return state.NewView(state.View{Self: "a", Nodes: []state.NodeView{
			{ID: "a", Self: true, Node: state.Node{Name: "a"}},
			{ID: "b", State: other, Node: state.Node{Name: "older"}},
		}}, nil, []*state.ServiceView{{Service: spec.Service{Name: "web", Namespace: "apps"}, Backends: backends}})
	}
	starting := state.BackendOf{Key: "k", Addr: netip.MustParseAddr("192.0.2.1"), Node: "a"}
	ready, failed, draining, remote := starting, starting, starting, starting
	ready.Ready, draining.Draining, failed.Failed, failed.Why = true, true, true, "refused"
	remote.Ready, remote.Node = true, "b"
	const backend = "backend 192.0.2.1 of web.apps "
	var got []api.Event
	w, old := newWatcher(func(e api.Event) { got = append(got, e) }), view(state.Alive, starting)
	for i, step := range []struct {
		view *state.View
		want []string
	}{
		{view(state.Alive, ready), nil},
		{view(state.Alive, failed), []string{backend + "is not ready: refused", "web.apps has no ready backend"}},
		{view(state.Suspect, failed), nil},
		{view(state.Dead, ready), []string{"older is dead: it does not respond", backend + "is ready again",
			"web.apps has a ready backend again"}},
		{view(state.Alive, draining), []string{"older is alive again"}},
		{view(state.Alive, ready), nil},
		{view(state.Alive), []string{backend + "is gone", "web.apps has no ready backend"}},
		{view(state.Alive, remote), []string{"web.apps has a ready backend again"}},
		{view(state.Alive), []string{"web.apps has no ready backend"}},
	} {
		got, step.view.Rev = nil, uint64(i+1)
		w.compare(old, step.view)
		old = step.view
		wantTexts(t, got, step.want...)
	}

	got = nil
	for _, ok := range []bool{false, true, false, false, false, true, true} {
		p := api.Problem{Part: "lb", Severity: api.SeverityFail, Text: "no rules"}
		if ok {
			p.Severity = api.SeverityWarn
		}
		w.status([]api.Problem{p, p})
	}
	wantTexts(t, got, "lb: no rules", "lb works again")
}
