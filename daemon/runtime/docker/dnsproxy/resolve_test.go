package dnsproxy

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/plugintest"
	"nodenet/test/harness/bubble"
)

// oneContainer implements Containers.
type oneContainer struct {
	facts *Facts
	left  atomic.Bool
}

func (c *oneContainer) Facts(string) (*Facts, <-chan struct{}) { return c.facts, nil }

func (c *oneContainer) Address(string) netip.Addr {
	if c.left.Load() {
		return netip.Addr{}
	}
	return netip.MustParseAddr("10.244.0.2")
}

// The records of those who may have a name.
const (
	ofCluster  = "5 A 10.96.0.11"
	ofDocker   = "600 A 172.18.0.2"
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

func nodeWith(response string) Node {
	return Node{Query: func(ctx context.Context, q *wire.Msg, _ netip.AddrPort, _ bool, own *plugin.ClientResolver) (*wire.Msg, error) {
		if response == forwards {
			return own.Exchange(ctx, q), nil
		}
		return reply(q, response), nil
	}}
}

func dockerWith(response string) net.Conn {
	ours, dockers := net.Pipe()
	go func() {
		conn := wire.Conn{Conn: dockers}
		if q, err := conn.ReadMsg(); err == nil && response != silent {
			_ = conn.WriteMsg(reply(q, response))
		}
	}()
	return ours
}

func TestPrecedence(t *testing.T) {
	known := &Facts{Names: []map[string]bool{{"db.": true}}, Foreign: []string{"db."}}
	restarting := &Facts{Names: known.Names, Foreign: known.Foreign, Restarting: true}
	for name, tt := range map[string]struct {
		facts              *Facts
		node, docker, want string
		dockerQueries      int32
	}{
		"cluster before upstream":      {&Facts{}, ofCluster, ofUpstream, ofCluster, 0},
		"Docker before cluster":        {known, ofCluster, ofDocker, ofDocker, 1},
		"dockerd hangs":                {known, ofCluster, silent, "SERVFAIL", 1},
		"dockerd restores its names":   {restarting, ofCluster, "NXDOMAIN", "NXDOMAIN", 1},
		"public name":                  {&Facts{}, forwards, ofUpstream, ofUpstream, 1},
		"node without forward":         {&Facts{}, "REFUSED", ofUpstream, ofUpstream, 1},
		"neighbour that has stopped":   {known, ofCluster, "NXDOMAIN", ofCluster, 1},
		"neighbour that has started":   {&Facts{}, "NXDOMAIN", ofDocker, ofDocker, 1},
		"denied by the cluster":        {&Facts{}, "NXDOMAIN", ofUpstream, "NXDOMAIN", 1},
		"--dns before cluster":         {&Facts{OwnServers: true}, ofCluster, ofUpstream, ofUpstream, 1},
		"--dns lacks the name":         {&Facts{OwnServers: true}, ofCluster, "NXDOMAIN", ofCluster, 1},
		"service of Swarm":             {&Facts{Incomplete: true}, ofCluster, ofDocker, ofDocker, 1},
		"at boot, Docker's name":       {nil, ofCluster, ofDocker, ofDocker, 1},
		"at boot, the upstream's name": {nil, ofCluster, ofUpstream, ofCluster, 1},
		"at boot, a dead upstream":     {nil, ofCluster, silent, ofCluster, 1},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				var queries atomic.Int32
				r := resolver{Proxies: New(nodeWith(tt.node), &oneContainer{facts: tt.facts}, nil)}
				r.dial = func(context.Context, bool) (net.Conn, error) {
					queries.Add(1)
					return dockerWith(tt.docker), nil
				}
				got := plugintest.Data(r.resolve(t.Context(), request{Msg: new(wire.Msg).SetQuestion("Db.", wire.TypeA)}))
				if !strings.HasSuffix(tt.want, got) || queries.Load() != tt.dockerQueries {
					t.Errorf("%s after %d queries to Docker, want %s after %d", got, queries.Load(), tt.want, tt.dockerQueries)
				}
			})
		})
	}
}

func TestDeadUpstreamLeavesRoomForDockersNames(t *testing.T) {
	r := resolver{Proxies: New(nodeWith(forwards), &oneContainer{facts: &Facts{Names: []map[string]bool{{"db.": true}}}}, nil)}
	r.dial = func(context.Context, bool) (net.Conn, error) { return dockerWith(ofDocker), nil }
	r.forwarded.Store(maxForwarded)
	for name, want := range map[string]string{"db.": "172.18.0.2", "example.com.": "SERVFAIL"} {
		if got := plugintest.Data(r.resolve(t.Context(), request{Msg: new(wire.Msg).SetQuestion(name, wire.TypeA)})); got != want {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
}
