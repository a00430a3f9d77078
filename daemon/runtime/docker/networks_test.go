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
	"nodenet/test/harness/fake"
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

	stopped map[string]string // containers that do not run, by ID: what inspect says of them
	noList  bool              // the list of containers fails
	asked   []string          // starts and connections of containers
	made    int               // networks so far
}

// startDocker gives a node a Docker that has these networks already.
func (n *node) startDocker(networks ...dockerNetwork) *dockerd {
	n.t.Helper()
	return n.startRuntime(apiSocket(n.env.Config.Node.Socket), "26.1", networks...)
}

func (n *node) startRuntime(socket, version string, networks ...dockerNetwork) *dockerd {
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
	reply("GET /version", func(*http.Request) (any, int) { return map[string]string{"Version": version}, 200 })
	reply("GET /networks", func(*http.Request) (any, int) { return d.networks, 200 })
	reply("POST /networks/create", func(r *http.Request) (any, int) {
		var nw dockerNetwork
		if err := json.NewDecoder(r.Body).Decode(&nw); err != nil {
			return map[string]string{"message": err.Error()}, 400
		}
		d.made++
		nw.ID = fmt.Sprint("made", d.made)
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
	l, err := net.Listen("unix", socket)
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

	// Made and removed with Docker. What the Nodefile has comes back.
	nw := n.makeWith(d, dockerNetwork{Name: "shop_default"})
	if nw.Prefix.Bits() != 16 || nw.Namespace != "shop-default" || !nw.Masquerade {
		t.Errorf("network of the cluster: %+v", nw)
	}
	d.has("bridge", "cut", "pods", "shop_default")
	n.removeWith(d, "pods", "shop_default")
	d.has("bridge", "cut", "pods")
}

// makeWith makes a network as `docker network create` does, and returns that of the cluster.
func (n *node) makeWith(d *dockerd, nw dockerNetwork) (made *spec.Network) {
	n.t.Helper()
	n.statusHas("networks: cut")
	got := n.call("IpamDriver.RequestPool", `{}`)
	var p pool
	if err := json.Unmarshal([]byte(got), &p); err != nil {
		n.t.Fatalf("pool %s: %v", got, err)
	}
	nw.ID, nw.Driver, nw.IPAM.Config = "by-hand-"+nw.Name, Driver, []ipamPool{{p.Pool}}
	options, _ := json.Marshal(nw.Options)
	if got := n.call("NetworkDriver.CreateNetwork", fmt.Sprintf(`{"NetworkID": %q, "Options": {"com.docker.network.generic": %s},
		"IPv4Data": [{"AddressSpace": "nodenet", "Pool": %q}]}`, nw.ID, options, p.Pool)); got != "{}" {
		n.t.Fatal(got)
	}
	d.with(func() { d.networks = append(d.networks, nw) })
	d.happens("create", nw.ID, nw.Name)
	eventually(n.t, func() error {
		if made, _ = n.Network(n.Store.Snapshot(), nw.Name); made == nil || made.Prefix.String() != p.Pool {
			return fmt.Errorf("network of the cluster: %+v, want %s", made, p.Pool)
		}
		return nil
	})
	return made
}

// removeWith removes networks as `docker network rm` and a prune do, and waits until the node has decided on them.
func (n *node) removeWith(d *dockerd, names ...string) {
	n.t.Helper()
	for _, name := range names {
		id := d.network(name).ID
		n.call("NetworkDriver.DeleteNetwork", `{"NetworkID": "`+id+`"}`)
		d.with(func() { d.networks = slices.DeleteFunc(d.networks, func(nw dockerNetwork) bool { return nw.ID == id }) })
		d.happens("destroy", id, name)
	}
	n.awaitRemovals(n.t.Context())
}

// network waits until Docker has a network.
func (d *dockerd) network(name string) (found dockerNetwork) {
	d.t.Helper()
	eventually(d.t, func() error {
		d.mu.Lock()
		defer d.mu.Unlock()
		i := slices.IndexFunc(d.networks, func(nw dockerNetwork) bool { return nw.Name == name })
		if i < 0 {
			return errors.New("Docker has no network " + name)
		}
		found = d.networks[i]
		return nil
	})
	return found
}

// The options of a network are those of the Nodefile. Those of Docker's bridge get a notice.
func TestDriverOptions(t *testing.T) {
	n := newNode(t)
	n.follow()
	nw := n.makeWith(n.startDocker(), dockerNetwork{Name: "vpn", Options: map[string]string{
		"com.docker.network.driver.mtu": "1300", "trusted": "true", "masquerade": "false", "namespace": "office",
		"com.docker.network.bridge.name": "br-vpn"}})
	if nw.MTU != 1300 || nw.Masquerade || nw.Namespace != "office" {
		t.Errorf("network of the cluster: %+v", nw)
	}
	n.statusHas("network vpn ignores these options of Docker's bridge: com.docker.network.bridge.name")

	n.start(&run{name: "in-vpn", pool: nw.Prefix.String()})
	n.start(&run{name: "plain"})
	n.start(&run{name: "router", options: `"trusted": "true"`})
	if want := []string{"in-vpn", "router"}; !slices.Equal(n.links.trusted, want) {
		t.Errorf("trusted: %q, want %q", n.links.trusted, want)
	}
}

// What Docker has in the way is left alone, and status says so.
func TestNetworkInTheWay(t *testing.T) {
	n := newNode(t)
	n.follow()
	d := n.startDocker(dockerNetwork{ID: "b", Name: "pods", Driver: "bridge"})
	d.has("cut", "pods")
	eventually(t, func() error {
		if s, ok := n.Status(); !ok || !s.Line().OK || !strings.Contains(s.Line().Detail, "Docker has a network pods of its own") {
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
