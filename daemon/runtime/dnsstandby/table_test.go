package dnsstandby

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	wire "github.com/miekg/dns"

	"nodenet/config"
	"nodenet/dns"
	"nodenet/dns/plugin"
	"nodenet/internal/state"
)

// newServer returns a node's DNS server, without sockets.
func newServer(t *testing.T) *dns.Server {
	env := config.Env{Hostname: "node1", LookupEnv: func(string) (string, bool) { return "", false }}
	c, err := config.Parse("Nodefile", strings.NewReader(". {\n cluster cluster.local\n forward . 127.0.0.1:1\n}\n"), env)
	if err != nil {
		t.Fatal(err)
	}
	s, err := dns.New(dns.Options{Servers: c.Servers})
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error)
	go func() { done <- s.Run(t.Context()) }()
	t.Cleanup(func() { <-done })
	return s
}

// resolver is dns.Server or lastView.
type resolver interface {
	QueryFor(context.Context, *wire.Msg, netip.AddrPort, bool, *plugin.ClientResolver) (*wire.Msg, error)
}

// ask returns the addresses or the code of a response. The world has all names, and a leak to it counts as its answer.
func ask(t *testing.T, r resolver, from netip.Addr, name string) string {
	leaked := false
	world := &plugin.ClientResolver{Exclusive: true, Exchange: func(_ context.Context, q *wire.Msg) *wire.Msg {
		leaked = true
		m := new(wire.Msg).SetReply(q)
		m.Answer = plugin.Addresses(q.Question[0].Name, q.Question[0].Qtype, []netip.Addr{netip.MustParseAddr(ofWorld)}, 60)
		return m
	}}
	m, err := r.QueryFor(t.Context(), new(wire.Msg).SetQuestion(name+".", wire.TypeA), netip.AddrPortFrom(from, 4000), true, world)
	if err != nil {
		t.Fatal(err)
	}
	if leaked {
		return ofWorld
	}
	var addrs []string
	for _, a := range union(nil, m) {
		addrs = append(addrs, a.String())
	}
	slices.Sort(addrs)
	return cmp.Or(strings.Join(addrs, " "), wire.RcodeToString[m.Rcode])
}

// TestTable compares the server, a fallback resolver that has given up the client's node, and a standby without a peer
// with the model, after each of many random changes.
func TestTable(t *testing.T) {
	var names []string
	for _, name := range shortNames {
		names = append(names, name, name+".shop", name+".com", name+".default.pod.cluster.local")
	}
	for seed := range uint64(12) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 0))
			server := newServer(t)
			fallback := newServer(t)
			standby := new(lastView)
			var m model
			var sent *state.View
			for rev := 1; rev <= 40; rev++ {
				m = m.change(r, rev)
				v := m.view(rev, "n1", false)
				server.Set(v, nil)
				fallback.Set(m.view(rev, "n2", true), nil)
				if err := cmp.Or(server.Wait(t.Context(), v.Rev), fallback.Wait(t.Context(), v.Rev)); err != nil {
					t.Fatal(err)
				}
				standby.apply(namesSince(sent, v))
				standby.Outline = server.Outline()
				standby.Clients, _ = ClientsOf(v, server)
				sent = v
				for _, client := range m.running().where(func(c container) bool { return c.node == "n1" && c.namespace != "" }) {
					for _, name := range names {
						judge(t, m, client, name, server, fallback, standby)
					}
				}
			}
		})
	}
}

func judge(t *testing.T, m model, client container, name string, server, fallback, standby resolver) {
	t.Helper()
	want := func(who string, r resolver, name string, allowed ...string) {
		t.Helper()
		if got := ask(t, r, client.addr(), name); !slices.Contains(allowed, got) {
			t.Fatalf("%s: %s is %s, want one of %q\nclient %+v\nin %+v", who, name, got, allowed, client, m)
		}
	}
	meant, found := m.resolve(client, name)
	all := cmp.Or(strings.Join(meant.addrs(""), " "), fails)
	local := strings.Join(meant.addrs(client.node), " ")
	switch {
	case !found && strings.HasSuffix(name, ".local"):
		want("server", server, name, fails)
		want("standby", standby, name, fails, "SERVFAIL")
		return
	case !found:
		all = ofWorld
		local = ofWorld
	}
	want("server", server, name, all)
	first := name + "." + client.namespace + ".svc.cluster.local" // of a search path
	if found && strings.Count(name, ".") == 1 {
		want("server", server, first, all)
	}
	if short, ok := strings.CutSuffix(name, ".com"); ok && slices.ContainsFunc(m, func(c container) bool {
		return c.namespace == "com" && c.has(short)
	}) {
		want("server", server, first, ofWorld)
		want("standby", standby, first, ofWorld)
	}
	switch {
	case meant.onBridge && client.runtime == "docker": // its proxy asks Docker, which forwards only a stopped name
		want("fallback resolver", fallback, name, fails)
		want("standby", standby, name, fails)
	case local != "":
		want("fallback resolver", fallback, name, all)
		want("standby", standby, name, local)
	case all == fails:
		want("fallback resolver", fallback, name, fails)
		want("standby", standby, name, fails)
	default:
		want("fallback resolver", fallback, name, all)
		want("standby", standby, name, "SERVFAIL")
	}
}
