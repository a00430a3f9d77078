package dnsproxy

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/plugintest"
	"nodenet/dns/precedence"
	"nodenet/test/harness/bubble"
)

// oneContainer implements Containers.
type oneContainer struct {
	facts *Facts
	stale bool
	left  atomic.Bool
}

var ofContainer = netip.MustParseAddr("10.244.0.2")

func (c *oneContainer) Facts(string) (*Facts, <-chan struct{}) { return c.facts, nil }
func (c *oneContainer) Policed(string) []netip.Addr            { return nil }
func (c *oneContainer) HasReplicas() bool                      { return false }
func (c *oneContainer) IsCurrent() bool                        { return !c.stale }

func (c *oneContainer) Address(string) netip.Addr {
	if c.left.Load() {
		return netip.Addr{}
	}
	return ofContainer
}

// The records of those who may have a name.
const (
	ofCluster  = "5 A 10.96.0.11"
	ofDocker   = "600 A 172.18.0.2"
	ofJoined   = "600 A 10.244.0.7" // Docker's, for a container on a network of the cluster
	ofUpstream = "60 A 192.0.2.1"

	forwards = "forwards"
	silent   = "silent"
)

// reply takes a record or a code.
func reply(q *wire.Msg, with string) *wire.Msg {
	code, isCode := wire.StringToRcode[with]
	m := new(wire.Msg).SetRcode(q, code)
	if !isCode {
		m.Answer = []wire.RR{plugintest.RR(q.Question[0].Name + " " + with)}
	}
	return m
}

// oneName implements Cluster, with the same decision and response for all names.
type oneName struct {
	decision precedence.Decision
	response string
	flushes  uint64
	failures int
}

func (*oneName) ClientAt(a netip.Addr) *precedence.Client {
	if netip.MustParsePrefix("10.244.0.0/16").Contains(a) {
		return &precedence.Client{Node: "here", Attached: []string{"shop"}}
	}
	return new(precedence.Client)
}

func (*oneName) Wait(context.Context, uint64) error { return nil }
func (*oneName) Changed() <-chan struct{}           { return nil }
func (n *oneName) Flushes() uint64                  { return n.flushes }
func (n *oneName) NoteFailure(precedence.Query)     { n.failures++ }

func (n *oneName) Decide(context.Context, precedence.Query) precedence.Decision { return n.decision }

func (n *oneName) QueryFor(ctx context.Context, q *wire.Msg, _ netip.AddrPort, _ bool,
	own *plugin.ClientResolver) (*wire.Msg, error) {
	if n.response == forwards {
		return own.Exchange(ctx, q), nil
	}
	return reply(q, n.response), nil
}

// docker implements network.
type docker struct {
	response string
	queries  atomic.Int32
	passed   atomic.Int32 // those that it has forwarded
	proxied  bool
}

func (*docker) sourceTo(netip.Addr) netip.Addr { return ofContainer }
func (d *docker) isDirect() bool               { return !d.proxied }

func (d *docker) dialDocker(context.Context, bool) (net.Conn, error) {
	d.queries.Add(1)
	ours, dockers := net.Pipe()
	go func() {
		conn := wire.Conn{Conn: dockers}
		q, _ := conn.ReadMsg() // a signed one comes with an error
		switch {
		case q == nil, d.response == silent:
		case d.response == ofDocker, d.response == ofJoined:
			_ = conn.WriteMsg(reply(q, d.response))
		case q.IsTsig() != nil:
			_ = conn.WriteMsg(reply(q, "SERVFAIL"))
		default:
			d.passed.Add(1)
			_ = conn.WriteMsg(reply(q, d.response))
		}
	}()
	return ours, nil
}

func (r *resolver) lookUp(t *testing.T, name string) *wire.Msg {
	return r.resolve(t.Context(), request{Msg: new(wire.Msg).SetQuestion(name, wire.TypeA)})
}

// owned returns a decision for a container of this host, which runs if it has an address.
func owned(d precedence.Decision, address string) precedence.Decision {
	h := &precedence.Holder{Node: "here"}
	d.Name = "db"
	d.Owner = []*precedence.Holder{h}
	if address != "" {
		h.Addrs = []netip.Addr{netip.MustParseAddr(address)}
		d.Serving = d.Owner
	}
	return d
}

func TestOwnerResponds(t *testing.T) {
	var world precedence.Decision
	cluster := precedence.Decision{Row: precedence.Networks, Name: "db", Namespace: "shop", Service: true}
	project := precedence.Decision{Row: precedence.Project, Name: "db", Namespace: "shop", Service: true}
	bridge := precedence.Decision{Row: precedence.Host, Network: "blog_default"}
	shared := precedence.Decision{Row: precedence.Project, Network: "proxy", Shared: true}
	swarm := &Facts{Unlisted: []string{"old"}}
	known := &Facts{Names: []map[string]bool{{"db": true}}}
	current := func(f *Facts) *oneContainer { return &oneContainer{facts: f} }
	stale := func() *oneContainer { return &oneContainer{facts: &Facts{}, stale: true} }
	for name, tt := range map[string]struct {
		container          *oneContainer
		decision           precedence.Decision
		node, docker, want string
		dockerQueries      int32
	}{
		"cluster before upstream":     {current(&Facts{}), cluster, ofCluster, ofUpstream, ofCluster, 0},
		"cluster before --dns":        {current(&Facts{OwnServers: true}), cluster, ofCluster, ofUpstream, ofCluster, 0},
		"replica on this host":        {current(known), owned(cluster, "10.244.0.9"), ofCluster, ofDocker, "10.244.0.9", 0},
		"neighbour":                   {current(known), owned(bridge, "172.18.0.2"), ofCluster, silent, ofDocker, 0},
		"stopped neighbour":           {current(&Facts{}), owned(bridge, ""), ofCluster, ofUpstream, "NXDOMAIN", 0},
		"neighbour that has started":  {stale(), owned(bridge, ""), ofCluster, ofDocker, ofDocker, 1},
		"neighbour that has stopped":  {stale(), owned(bridge, "172.18.0.2"), ofCluster, ofUpstream, "NXDOMAIN", 1},
		"upstream with Docker's TTL":  {stale(), owned(bridge, ""), ofCluster, "600 A 192.0.2.1", "NXDOMAIN", 1},
		"another project's neighbour": {stale(), owned(shared, "172.18.0.9"), ofCluster, ofDocker, "NXDOMAIN", 1},
		"dockerd hangs":               {stale(), owned(bridge, "172.18.0.2"), ofCluster, silent, "SERVFAIL", 1},
		"name that only Docker has":   {current(known), world, "NXDOMAIN", ofDocker, ofDocker, 1},
		"public name":                 {current(&Facts{}), world, forwards, ofUpstream, ofUpstream, 1},
		"node without forward":        {current(&Facts{}), world, "REFUSED", ofUpstream, ofUpstream, 1},
		"service of Swarm":            {current(swarm), cluster, ofCluster, ofDocker, ofDocker, 1},
		"Swarm, and Docker's TTL":     {current(swarm), cluster, ofCluster, "600 A 192.0.2.1", ofCluster, 1},
		"project before Swarm":        {current(swarm), project, ofCluster, ofDocker, ofCluster, 0},
		"at boot, another project's":  {current(nil), cluster, ofCluster, ofJoined, ofCluster, 1},
		"at boot, Docker's name":      {current(nil), cluster, ofCluster, ofDocker, ofDocker, 1},
		"at boot, the upstream's":     {current(nil), cluster, ofCluster, ofUpstream, ofCluster, 1},
		"at boot, a dead upstream":    {current(nil), cluster, ofCluster, silent, ofCluster, 1},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				d := &docker{response: tt.docker}
				node := Node{Cluster: &oneName{decision: tt.decision, response: tt.node}}
				r := resolver{Proxies: New(node, tt.container, nil), network: d}
				got := plugintest.Data(r.lookUp(t, "Db."))
				if !strings.HasSuffix(tt.want, got) || d.queries.Load() != tt.dockerQueries {
					t.Errorf("%s after %d queries to Docker, want %s after %d", got, d.queries.Load(), tt.want, tt.dockerQueries)
				}
				if tt.decision.Row != precedence.World && d.passed.Load() > 0 {
					t.Error("Docker has forwarded a name of the cluster")
				}
			})
		})
	}
}

// TestUnforwardedQueriesAreRare guards Docker's log, which gets a line for each.
func TestUnforwardedQueriesAreRare(t *testing.T) {
	for name, tt := range map[string]struct {
		cluster oneName
		want    int32
	}{
		"example.com.": {oneName{response: forwards}, 0},
		"db.shop.":     {oneName{decision: precedence.Decision{Row: precedence.Cluster}, response: ofCluster}, 2},
	} {
		bubble.Test(t, func(t *testing.T) {
			d := &docker{response: ofUpstream}
			r := resolver{Proxies: New(Node{Cluster: &tt.cluster}, &oneContainer{facts: &Facts{Unlisted: []string{"old"}}}, nil), network: d}
			for range 2 * replicaTTL {
				r.lookUp(t, name)
				time.Sleep(time.Second) // the clock is virtual
			}
			if got := d.queries.Load() - d.passed.Load(); got != tt.want {
				t.Errorf("%s: %d such queries, want %d", name, got, tt.want)
			}
		})
	}
}

func TestSilentDockerKeepsItsNames(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cluster := &oneName{decision: precedence.Decision{Row: precedence.Networks}, response: ofCluster}
		r := resolver{Proxies: New(Node{Cluster: cluster}, &oneContainer{facts: &Facts{Unlisted: []string{"old"}}}, nil)}
		for _, step := range []struct{ docker, name, want string }{
			{ofDocker, "db.", "172.18.0.2"},
			{silent, "db.", "SERVFAIL"},
			{silent, "web.", "10.96.0.11"},
			{ofDocker, "db.", "172.18.0.2"},
			{ofUpstream, "db.", "10.96.0.11"},
		} {
			r.network = &docker{response: step.docker}
			if got := plugintest.Data(r.lookUp(t, step.name)); got != step.want {
				t.Errorf("%+v: %s", step, got)
			}
		}
	})
}

func TestUnusualQueriesLeaveOnlyForPublicNames(t *testing.T) {
	for _, question := range []wire.Question{
		{Name: "db.lan.", Qtype: wire.TypeANY, Qclass: wire.ClassINET},
		{Name: "db.lan.", Qtype: wire.TypeTXT, Qclass: wire.ClassCHAOS},
	} {
		for node, want := range map[string]int32{ofCluster: 0, forwards: 1} {
			d := &docker{response: ofUpstream}
			r := resolver{Proxies: New(Node{Cluster: &oneName{response: node}}, &oneContainer{facts: &Facts{}}, nil), network: d}
			r.resolve(t.Context(), request{Msg: &wire.Msg{Question: []wire.Question{question}}})
			if got := d.passed.Load(); got != want {
				t.Errorf("%v, for which the node has %q: %d queries to the upstream, want %d", question, node, got, want)
			}
		}
	}
}

func TestStopInAnOutageEndsTheSearch(t *testing.T) {
	cluster := &oneName{decision: owned(precedence.Decision{Row: precedence.Host, Network: "edge"}, "172.18.0.2")}
	r := resolver{Proxies: New(Node{Cluster: cluster}, &oneContainer{facts: &Facts{}, stale: true}, nil),
		network: &docker{response: ofUpstream}}
	r.lookUp(t, "db.")
	if cluster.failures != 1 {
		t.Errorf("%d failures are noted, want 1", cluster.failures)
	}
}

func TestDeadUpstreamLeavesRoomForDockersNames(t *testing.T) {
	container := &oneContainer{facts: &Facts{Names: []map[string]bool{{"db": true}}}}
	r := resolver{Proxies: New(Node{Cluster: &oneName{response: forwards}}, container, nil), network: &docker{response: ofDocker}}
	r.forwarded.Store(maxForwarded)
	for name, want := range map[string]string{"db.": "172.18.0.2", "example.com.": "SERVFAIL"} {
		if got := plugintest.Data(r.lookUp(t, name)); got != want {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
}

func TestCache(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		d := &docker{response: ofUpstream}
		cluster := &oneName{response: forwards}
		r := resolver{Proxies: New(Node{Cluster: cluster}, &oneContainer{facts: &Facts{}}, nil), network: d}
		var ttls []uint32
		for _, before := range []func(){
			func() {},
			func() { time.Sleep(10 * time.Second) }, // the clock is virtual
			func() { time.Sleep(cacheTime) },
			func() { time.Sleep(time.Second); cluster.flushes++ },
			func() { time.Sleep(time.Second); d.proxied = true },
		} {
			before()
			ttls = append(ttls, r.lookUp(t, "example.com.").Answer[0].Header().Ttl)
		}
		if want := []uint32{60, 50, 60, 60, 60}; !slices.Equal(ttls, want) || d.queries.Load() != 4 {
			t.Errorf("TTLs %v after %d queries to Docker, want %v after 4", ttls, d.queries.Load(), want)
		}
		d.response = "NXDOMAIN"
		d.proxied = false
		r.lookUp(t, "none.example.com.")
		r.lookUp(t, "none.example.com.")
		if d.queries.Load() != 6 {
			t.Error("a denial without a SOA was cached")
		}
	})
}
