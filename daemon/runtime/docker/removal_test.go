package docker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// serveStopped notes what is asked for containers that do not run. They are gone from the list then.
func (d *dockerd) serveStopped(reply func(string, func(*http.Request) (any, int))) {
	reply("POST /containers/{id}/start", func(r *http.Request) (any, int) {
		d.asked = append(d.asked, "start "+r.PathValue("id"))
		delete(d.stopped, r.PathValue("id"))
		return nil, 200
	})
	reply("POST /networks/{id}/connect", func(r *http.Request) (any, int) {
		body, _ := io.ReadAll(r.Body)
		d.asked = append(d.asked, fmt.Sprintf("connect %s %s", r.PathValue("id"), body))
		d.stopped = nil
		return nil, 200
	})
}

func (d *dockerd) listStopped() (list []summary) {
	for _, id := range slices.Sorted(maps.Keys(d.stopped)) {
		var c struct {
			summary
			State struct{} // a word in the list
		}
		if err := json.Unmarshal([]byte(d.stopped[id]), &c); err != nil {
			d.t.Error(err)
		}
		c.ID, c.Names, c.summary.State = id, []string{"/" + id}, "exited"
		list = append(list, c.summary)
	}
	return list
}

// jobOn is a stopped container that has a network.
func jobOn(network string) map[string]string {
	return map[string]string{"job": `{"NetworkSettings": {"Networks": {"` + network + `": {}}}}`}
}

// peer is a cluster whose other node is a second Docker of the test; nil: it has an older nodenet.
type peer struct {
	fake.NoPeers
	other *node
}

func (p *peer) Call(ctx context.Context, _ state.NodeID, method string, req []byte) ([]byte, error) {
	if p.other == nil {
		return nil, errors.New("unknown method " + method)
	}
	return p.other.Handlers()[method](ctx, "", req)
}

// twoServers is a node whose Docker has made the network shop, and another node.
type twoServers struct {
	*node
	here, there *dockerd
	peer        *peer
	otherID     state.NodeID
}

func (s *twoServers) otherIs(l state.Liveness) {
	s.Store.SetLiveness(map[state.NodeID]state.Live{s.otherID: {State: l, Since: time.Now()}})
}

func withPodman(n *node) { n.Podman = NewPodman(PodmanOptions{Env: n.Env}) }

func newTwoServers(t *testing.T) *twoServers {
	s := &twoServers{peer: &peer{other: newNode(t, withPodman)}}
	s.node = newNode(t, withPodman, func(n *node) { n.Peers = s.peer })
	s.follow()
	s.here, s.there = s.startDocker(), s.peer.other.startDocker()
	s.makeWith(s.here, dockerNetwork{Name: "shop", Labels: map[string]string{"com.docker.compose.network": "default"}})
	for _, nw := range []spec.Network{
		{Name: "by-command"}, {Name: "by-podman", Source: spec.FromPodman}, {Name: "elsewhere", Source: spec.FromDocker},
	} {
		if _, err := s.Networks.Add(t.Context(), nw); err != nil {
			t.Fatal(err)
		}
	}
	s.otherID = s.env.Other("node2")
	s.otherIs(state.Alive)
	return s
}

// A prune takes from the cluster only what was made with that Docker, and no container has.
func TestPrune(t *testing.T) {
	for name, c := range map[string]struct {
		before func(*twoServers)
		stays  string // why
	}{
		"nobody has it": {before: func(*twoServers) {}},
		"a stopped container here": {func(s *twoServers) { s.here.with(func() { s.here.stopped = jobOn("shop") }) },
			"node1: container job has it"},
		"a stopped container there": {func(s *twoServers) { s.there.with(func() { s.there.stopped = jobOn("shop") }) },
			"node2: container job has it"},
		"a container there on another network": {before: func(s *twoServers) {
			s.there.with(func() { s.there.stopped = jobOn("pods") })
		}},
		"a stopped container of Podman": {func(s *twoServers) {
			podman := s.startRuntime(s.peer.other.Podman.client.socket, "5.4")
			podman.with(func() { podman.stopped = jobOn("shop") })
		}, "node2: container job has it"},
		"Podman has used it, and has no socket": {func(s *twoServers) {
			s.env.Put(state.Put(state.Owner, state.KindEndpoint, "c1", state.Endpoint{ID: "c1", Namespace: "default", Network: "shop",
				Kind: state.EndpointPodman, Addrs: []netip.Addr{s.env.View().Network("shop").Prefix.Addr().Next().Next()}}))
			eventually(s.t, func() error {
				if !s.note(s.Store.Snapshot(), state.EndpointPodman, "shop").Used {
					return errors.New("the use is not noted")
				}
				return nil
			})
			s.env.Put(state.Del(state.Owner, state.KindEndpoint, "c1"))
		}, "a container of podman has used it"},
		"a list fails":  {func(s *twoServers) { s.there.with(func() { s.there.noList = true }) }, "no list"},
		"an older node": {func(s *twoServers) { s.peer.other = nil }, "has an older nodenet"},
		"a dead node":   {func(s *twoServers) { s.otherIs(state.Dead) }, "node2 is down"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTwoServers(t)
			c.before(s)
			if err := s.unused(t.Context(), "shop"); (err == nil) != (c.stays == "") || !strings.Contains(fmt.Sprint(err), c.stays) {
				t.Errorf("%v, want %q", err, c.stays)
			}
			want := []string{"by-command", "by-podman", "cut", "elsewhere", "pods", "shop"}
			s.removeWith(s.here, want...)
			if c.stays == "" {
				want = want[:5]
			}
			s.here.has(want...)
			for _, name := range want {
				if _, ok := s.Network(s.Store.Snapshot(), name); !ok {
					t.Errorf("the cluster has lost the network %s", name)
				}
			}
		})
	}
}

// A network that came back is still Compose's, its containers can start, and it goes once they are gone.
func TestNetworkComesBack(t *testing.T) {
	s := newTwoServers(t)
	s.here.with(func() {
		s.here.stopped = map[string]string{"job": `{"NetworkSettings": {"Networks": {"shop": {
			"NetworkID": "by-hand-shop", "Aliases": ["db"], "IPAMConfig": {"IPv4Address": "10.245.0.7"}}}}}`}
	})
	s.removeWith(s.here, "shop")
	back := s.here.network("shop")
	if back.Labels["com.docker.compose.network"] != "default" {
		t.Errorf("labels: %v", back.Labels)
	}
	want := []string{"connect " + back.ID + ` {"Container":"job","EndpointConfig":{"IPAMConfig":{"IPv4Address":"10.245.0.7"},` +
		`"Aliases":["db"]}}`}
	eventually(t, func() (err error) {
		s.here.with(func() {
			if !slices.Equal(s.here.asked, want) {
				err = fmt.Errorf("asked %q, want %q", s.here.asked, want)
			}
		})
		return err
	})
	s.removeWith(s.here, "shop")
	if _, ok := s.Network(s.Store.Snapshot(), "shop"); ok {
		t.Error("the network stays without containers")
	}
	eventually(t, func() error {
		for n := range state.Of[state.RuntimeNetwork](s.Store.Snapshot(), s.Self) {
			return fmt.Errorf("left: %+v", n)
		}
		return nil
	})
}

// A comparison may find a network gone before dockerd has told the driver.
func TestGoneBeforeTheCall(t *testing.T) {
	s := newTwoServers(t)
	s.statusHas("elsewhere, pods, shop")
	s.here.with(func() {
		s.here.networks = slices.DeleteFunc(s.here.networks, func(nw dockerNetwork) bool { return nw.Name == "shop" })
	})
	s.here.happens("disconnect", "another", "pods")
	eventually(t, func() error {
		if _, ok := s.Network(s.Store.Snapshot(), "shop"); ok {
			return errors.New("the cluster still has the network")
		}
		return nil
	})
}
