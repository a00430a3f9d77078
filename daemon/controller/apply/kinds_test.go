package apply_test

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

func (c *cluster) workload(id, name, addr string) {
	c.Endpoint(state.Endpoint{ID: id, Name: name, Namespace: "default", Network: "pods", Kind: state.EndpointCNI,
		Ready: true, Addrs: []netip.Addr{netip.MustParseAddr(addr)}, Labels: map[string]string{"app": "web"}})
}

func key(b byte) []byte { return bytes.Repeat([]byte{b}, 32) }

func keyText(b byte) string { return base64.StdEncoding.EncodeToString(key(b)) }

func deviceBlock(name string, b byte, network string) string {
	return fmt.Sprintf("device %s {\npublic_key %s\nnetwork %s\n}\n", name, keyText(b), network)
}

func (c *cluster) encrypt() {
	c.Put(state.Put(state.Cluster, state.KindEncryption, "cluster",
		state.Encryption{Wanted: true, Phase: state.PhaseOn, Range: state.DefaultTunnelRange}),
		state.Put(state.Owner, state.KindWireGuard, "self", state.WireGuard{PublicKey: key(99), Port: 7947,
			Addr:  state.TunnelAddrs(c.View().Self, state.DefaultTunnelRange)[0],
			Local: []netip.Addr{netip.MustParseAddr("203.0.113.2")}}))
}

func (c *cluster) published(want ...string) {
	c.t.Helper()
	var got []string
	for _, p := range c.View().Publishes {
		got = append(got, p.Key()+" "+p.To())
	}
	if !slices.Equal(got, want) {
		c.t.Errorf("published %q, want %q", got, want)
	}
}

func (c *cluster) weighs(want uint16) {
	c.t.Helper()
	if b := c.View().Service("default/web").Backends; len(b) != 1 || b[0].Weight != want {
		c.t.Errorf("backends %+v, want the weight %d", b, want)
	}
}

func TestOlderFilePrunesNoNewKinds(t *testing.T) {
	c := open(t)
	c.encrypt()
	c.workload("1", "a", "10.244.0.2")
	old := svc("web", "select app=web")
	c.apply("f", "", old, "add service web.default")
	_, err := c.services.Administer(t.Context(), api.AdminRequest{Service: "web", Backend: "a", Weight: new(3)})
	c.must(err)
	_, err = c.ports.Add(t.Context(), spec.Publish{HostPort: 8080, Target: netip.MustParseAddr("10.244.0.2"), Port: 80})
	c.must(err)
	_, err = c.devices.Add(t.Context(), api.DeviceRequest{Name: "phone", PublicKey: keyText(1)})
	c.must(err)

	exports := func(want int) { // a plain export must still apply to another cluster
		t.Helper()
		e, err := c.Export(t.Context(), nil)
		c.must(err)
		if got := len(config.ObjectBlocks(&e.Objects)); got != want || len(e.Omitted) != 4-want {
			t.Errorf("%d objects in a plain export, want %d; omitted: %q", got, want, e.Omitted)
		}
	}
	exports(1)
	text, rev := c.export(), c.rev()
	c.apply("f", "prune adopt force", old)
	c.apply("f", "prune", text)
	c.apply("", "", text)
	if c.rev() != rev ||
		!strings.Contains(text, "weight web.default a 3\npublish node1 8080/tcp a.default:80\ndevice phone") {
		t.Errorf("%d writes after the export\n%s", c.rev()-rev, text)
	}
	c.apply("f", "adopt", text, "adopt weight web.default/a", "adopt publish node1:8080/tcp", "adopt device phone")
	exports(4)
	c.weighs(3)
	c.published("8080/tcp 10.244.0.2:80")
	trail := api.Trail{Target: "phone"}
	if err := c.Explain(&trail, "device"); err != nil || trail.Summary != "device phone belongs to file f" {
		t.Errorf("%+v, %v", trail, err)
	}
	c.apply("f", "prune", old, "remove weight web.default/a", "remove publish node1:8080/tcp", "remove device phone")
	c.weighs(1)
	c.published()
}

func TestWeights(t *testing.T) {
	c := open(t)
	file := svc("web", "select app=web") + "weight web a 3\n"
	c.warns(c.apply("f", "", file, "add service web.default", "add weight web.default/a"), "has no such backend")
	c.notInForce("object-target-missing weight web.default/a")
	c.workload("1", "a", "10.244.0.2")
	c.weighs(3)
	_, err := c.services.Administer(t.Context(),
		api.AdminRequest{Service: "web", Backend: "a", Weight: new(5), Drain: new(true)})
	c.must(err)
	c.weighs(5)
	c.apply("f", "", file, "change weight web.default/a")
	c.weighs(3)
	if !c.View().Service("default/web").Backends[0].Draining {
		t.Error("the file has ended the drain")
	}
	c.Put(state.Del(state.Owner, state.KindEndpoint, "1"))
	c.workload("2", "a", "10.244.0.3")
	c.weighs(3)
	c.notInForce()
	c.warns(c.apply("g", "", "weight web 10.244.0.3 4\n", "add weight web.default/10.244.0.3"), "is not in force")
}

// kubernetes/kubernetes#111304: of one port number with two protocols, apply added none and removed both.
func TestPortWithTwoProtocols(t *testing.T) {
	c := open(t)
	const udp, tcp = "publish node1 2345/udp 10.244.0.2:53\n", "publish node1 2345 10.244.0.2:53\n"
	c.apply("f", "prune", udp, "add publish node1:2345/udp")
	c.apply("f", "prune", udp+tcp, "add publish node1:2345/tcp")
	c.apply("f", "prune", udp, "remove publish node1:2345/tcp")
	c.published("2345/udp 10.244.0.2:53")
}

func TestPorts(t *testing.T) {
	c := open(t)
	c.nodefile("publish 81 10.244.0.9:80\n")
	c.ports.Sockets = &fake.Sockets{List: []string{"tcp 0.0.0.0:22 sshd"}}
	for text, want := range map[string]string{
		"publish node9 80 a:80":                           "no node node9",
		"publish node1 81 a:80":                           "from: nodefile",
		"publish node1 22 a:80":                           "sshd",
		"publish node1 7946 a:80":                         "among themselves",
		"publish node1 90-95 a:80\npublish node1 92 a:80": "overlaps",
	} {
		c.refused("f", "", text, want)
	}
	c.nodefile("")
	c.warns(c.apply("f", "", "publish node1 80 a:80", "add publish node1:80/tcp"), "there is no workload a")
	c.published()
	c.workload("1", "a", "10.244.0.2")
	c.apply("f", "", "publish node1 80 a:81", "change publish node1:80/tcp")
	c.published("80/tcp 10.244.0.2:81")
	c.apply("f", "prune", "publish node1 80-81 a:80", "add publish node1:80-81/tcp", "remove publish node1:80/tcp")
	c.published("80-81/tcp 10.244.0.2:80-81")
	c.must(c.ports.Remove(t.Context(), "80-81/tcp"))
	if c.published(); c.export() != "" {
		t.Error(c.export())
	}

	// Another node cannot see this one's programs.
	p := c.request("", "", "publish node1 22 a:80").Objects.Publishes[0]
	c.Put(state.Put(state.Cluster, state.KindNodePublish, p.Key(), p))
	c.apply("f", "", "publish node1 80 a:80", "add publish node1:80/tcp")
	c.published("80/tcp 10.244.0.2:80")
	c.notInForce("file-port-blocked publish node1:22/tcp")
}

func TestDevices(t *testing.T) {
	c := open(t)
	c.refused("f", "", deviceBlock("a", 1, "pods"), "need an encrypted cluster")
	c.encrypt()
	c.refused("f", "", deviceBlock("a", 1, "pods")+deviceBlock("b", 1, "pods"), "device a has this key")
	file := deviceBlock("a", 1, "shop pods") + deviceBlock("b", 2, "pods") + "network shop\n"
	c.warns(c.apply("f", "", file, "add network shop", "add device a", "add device b"),
		"nodectl device add b --public-key")
	addr, rev := c.View().Device("a").Addr, c.rev()
	if c.apply("f", "prune", file); c.rev() != rev {
		t.Error("an unchanged file was written")
	}
	_, err := c.devices.Add(t.Context(), api.DeviceRequest{Name: "b", PublicKey: keyText(2), Networks: []string{"pods"}})
	c.must(err)
	c.apply("f", "prune", deviceBlock("a", 1, "pods"), "change device a", "remove network shop", "remove device b")
	if now := c.View().Device("a").Addr; now != addr {
		t.Errorf("address %s, was %s", now, addr)
	}
	c.apply("f", "", deviceBlock("a", 3, "pods"), "change device a")
	if d := c.View().Device("a"); !bytes.Equal(d.PublicKey, key(3)) {
		t.Errorf("the old key still counts: %+v", d)
	}
}
