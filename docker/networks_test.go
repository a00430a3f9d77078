package docker

import (
	"encoding/json"
	"errors"

	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"nodenet/spec"
	"nodenet/test/fake"
)

// dockerd is the API of a Docker with networks and one container.
type dockerd struct {
	t        *testing.T
	mu       sync.Mutex
	networks []dockerNetwork
	busy     string     // the network that a container uses
	web      *container // nil: there is no container
	broken   bool       // inspect fails
	events   chan event
}

// startDocker gives a node a Docker that has these networks already.
func (n *node) startDocker(networks ...dockerNetwork) *dockerd {
	n.t.Helper()
	d := &dockerd{t: n.t, networks: networks, events: make(chan event)}
	mux := http.NewServeMux()
	reply := func(pattern string, f func(*http.Request) (any, int)) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			d.mu.Lock()
			defer d.mu.Unlock()
			v, status := f(r)
			w.WriteHeader(status)
			_ = json.NewEncoder(w).Encode(v)
		})
	}
	reply("GET /version", func(*http.Request) (any, int) { return map[string]string{"Version": "26.1"}, 200 })
	reply("GET /networks", func(*http.Request) (any, int) { return d.networks, 200 })
	reply("POST /networks/create", func(r *http.Request) (any, int) {
		var nw dockerNetwork
		if err := json.NewDecoder(r.Body).Decode(&nw); err != nil {
			return map[string]string{"message": err.Error()}, 400
		}
		nw.ID = "made-" + nw.Name
		d.networks = append(d.networks, nw)
		return nw, 201
	})
	reply("DELETE /networks/{id}", func(r *http.Request) (any, int) {
		i := slices.IndexFunc(d.networks, func(nw dockerNetwork) bool { return nw.ID == r.PathValue("id") })
		if i < 0 {
			return map[string]string{"message": "no such network"}, 404
		}
		if d.networks[i].Name == d.busy {
			return map[string]string{"message": "has active endpoints"}, 403
		}
		d.networks = slices.Delete(d.networks, i, i+1)
		return nil, 200
	})
	d.serveContainers(reply)
	mux.HandleFunc("GET /events", func(w http.ResponseWriter, r *http.Request) {
		_ = http.NewResponseController(w).Flush()
		for {
			select {
			case e := <-d.events:
				_ = json.NewEncoder(w).Encode(e)
				_ = http.NewResponseController(w).Flush()
			case <-r.Context().Done():
				return
			}
		}
	})
	l, err := net.Listen("unix", apiSocket(n.env.Config.Node.Socket))
	if err != nil {
		n.t.Fatal(err)
	}
	srv := &http.Server{Handler: mux}
	go srv.Serve(l) //nolint:errcheck // ends with the test
	n.t.Cleanup(func() { srv.Close() })
	return d
}

// happens is an event of the network protocol.
func (d *dockerd) happens(action, id, name string) {
	e := event{Type: "network", Action: action}
	e.Actor.ID, e.Actor.Attributes = id, map[string]string{"name": name, "type": Driver}
	d.events <- e
}

// has waits until Docker has exactly these networks.
func (d *dockerd) has(want ...string) {
	d.t.Helper()
	eventually(d.t, func() error {
		d.mu.Lock()
		defer d.mu.Unlock()
		var names []string
		for _, nw := range d.networks {
			names = append(names, nw.Name)
		}
		if slices.Sort(names); !slices.Equal(names, want) {
			return fmt.Errorf("Docker has %v, want %v", names, want)
		}
		return nil
	})
}

func eventually(t *testing.T, f func() error) {
	t.Helper()
	for deadline := time.Now().Add(20 * time.Second); ; time.Sleep(time.Millisecond) {
		err := f()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatal(err)
		}
	}
}

// follow gives the networks each new view, as the daemon does.
func (n *node) follow() {
	feed := n.Store.Subscribe()
	n.Set(n.env.View())
	go func() {
		defer feed.Close()
		for {
			select {
			case <-feed.C():
				_, _, sn := feed.Take()
				n.Set(sn.View())
			case <-n.t.Context().Done():
				return
			}
		}
	}()
}

func TestNetworks(t *testing.T) {
	n := newNode(t)
	n.follow()
	d := n.startDocker(dockerNetwork{ID: "b", Name: "bridge", Driver: "bridge"}, dockerNetwork{ID: "old", Name: "pods", Driver: Driver})
	eventually(t, func() error {
		d.mu.Lock()
		defer d.mu.Unlock()
		if slices.ContainsFunc(d.networks, func(nw dockerNetwork) bool { return nw.ID == "old" }) {
			return errors.New("network pods is not made again, but it has no subnet")
		}
		return nil
	})
	d.has("bridge", "cut", "pods")

	// Made with a command.
	if _, err := n.Networks.Add(t.Context(), spec.Network{Name: "apps"}); err != nil {
		t.Fatal(err)
	}
	d.has("apps", "bridge", "cut", "pods")
	if err := n.Networks.Remove(t.Context(), "apps"); err != nil {
		t.Fatal(err)
	}
	d.has("bridge", "cut", "pods")

	// Made with Docker, as dockerd does it.
	got := n.call("IpamDriver.RequestPool", `{}`)
	var p pool
	if err := json.Unmarshal([]byte(got), &p); err != nil || !strings.HasSuffix(p.Pool, "/16") {
		t.Fatalf("pool %s: %v", got, err)
	}
	n.call("NetworkDriver.CreateNetwork", `{"NetworkID": "n1", "IPv4Data": [{"AddressSpace": "nodenet", "Pool": "`+p.Pool+`"}]}`)
	d.mu.Lock()
	d.networks = append(d.networks, dockerNetwork{ID: "n1", Name: "shop_default", Driver: Driver, IPAM: ipamConfig{Config: []ipamPool{{p.Pool}}}})
	d.mu.Unlock()
	d.happens("create", "n1", "shop_default")
	eventually(t, func() error {
		nw, ok := n.Network(n.Store.Snapshot(), "shop_default")
		if !ok || nw.Prefix.String() != p.Pool || nw.Namespace != "shop-default" || !nw.Masquerade {
			return fmt.Errorf("network of the cluster: %+v", nw)
		}
		return nil
	})
	d.has("bridge", "cut", "pods", "shop_default")

	// Removed with Docker. What the Nodefile has comes back.
	for _, name := range []string{"pods", "shop_default"} {
		d.mu.Lock()
		d.networks = slices.DeleteFunc(d.networks, func(nw dockerNetwork) bool { return nw.Name == name })
		d.mu.Unlock()
		d.happens("destroy", "gone-"+name, name)
	}
	eventually(t, func() error {
		if _, ok := n.Network(n.Store.Snapshot(), "shop_default"); ok {
			return errors.New("the cluster still has the network shop_default")
		}
		return nil
	})
	d.has("bridge", "cut", "pods")
}

// What Docker has in the way is left alone, and status says so.
func TestNetworkInTheWay(t *testing.T) {
	n := newNode(t)
	n.follow()
	d := n.startDocker(dockerNetwork{ID: "b", Name: "pods", Driver: "bridge"})
	d.has("cut", "pods")
	eventually(t, func() error {
		if s, ok := n.Status(); !ok || !s.OK || !strings.Contains(s.Detail, "Docker has a network pods of its own") {
			return fmt.Errorf("status %+v", s)
		}
		return nil
	})
}

// TestCleanup: only our networks go, and the driver answers meanwhile.
func TestCleanup(t *testing.T) {
	n := &node{t: t, env: fake.New(t)}
	n.env.Config.Node.Socket = filepath.Join(t.TempDir(), "nodectl.sock")
	if got, err := Cleanup(t.Context(), n.env.Config.Node.Socket); err != nil || got != nil {
		t.Errorf("without Docker: %q, %v", got, err)
	}
	d := n.startDocker(dockerNetwork{ID: "1", Name: "bridge", Driver: "bridge"}, dockerNetwork{ID: "2", Name: "apps", Driver: Driver},
		dockerNetwork{ID: "3", Name: "busy", Driver: Driver})
	d.busy = "busy"
	got, err := Cleanup(t.Context(), n.env.Config.Node.Socket)
	want := []string{"network apps of Docker", "not the network busy of Docker: Docker: has active endpoints"}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("%q, %v, want %q", got, err, want)
	}
	d.has("bridge", "busy")
}
