package leases_test

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"nodenet/config"
	"nodenet/daemon/controller/leases"
	"nodenet/dhcp"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/test/harness/fake"
)

// This node's block is full. The other server has an empty one, and a narrower range.
func TestRoomOfTwoServers(t *testing.T) {
	home := func(last string) *config.Config {
		cfg, err := config.Parse("", strings.NewReader("network home 192.168.1.0/24 {\nbridge br0\n"+
			"range 192.168.1.100-"+last+"\ndhcp\n}\n"), config.Env{Hostname: "node1"})
		if err != nil {
			t.Fatal(err)
		}
		return cfg
	}
	block := func(s string) state.Op {
		return state.Put(state.Owner, state.KindBlock, "home/"+s,
			state.Block{Network: "home", Prefix: netip.MustParsePrefix(s)})
	}
	env := fake.New(t)
	env.Declare(home("192.168.1.199"))
	env.Put(block("192.168.1.100/30"))
	for a := range byte(4) {
		l := state.LeaseValue{Network: "home", Addr: netip.AddrFrom4([4]byte{192, 168, 1, 100 + a}), Server: env.Self,
			MAC: "02:00:00:00:00:01", Expires: time.Now().Add(time.Hour).Unix()}
		env.Put(state.Put(state.Lease, state.KindLease, l.Key(), l))
	}
	cfg := home("192.168.1.107")
	peer := env.Peer(state.Node{Name: "node2", Advertise: netip.MustParseAddr("192.0.2.2")}, cfg, block("192.168.1.104/30"))
	if _, err := ipam.ServeAsk(t.Context(), env.Store, env.Self, env.RingID(), ipam.Ask{RingID: env.RingID(), To: peer,
		Spec: ipam.NetworkSpec(cfg.Networks[0]), Want: netip.MustParsePrefix("192.168.1.104/30")}); err != nil {
		t.Fatal(err)
	}
	table := (&leases.Pool{Env: env.Env, Alloc: new(ipam.Allocator)}).Table()
	node2 := []string{"node2"}
	for st, want := range map[state.Liveness]*dhcp.Room{
		state.Alive: {All: .5, Divided: true, Narrower: node2},
		state.Dead:  {Divided: true, Narrower: node2, Missing: node2},
	} {
		env.Store.SetLiveness(map[state.NodeID]state.Live{peer: {State: st, Since: time.Now()}})
		if diff := cmp.Diff(want, table.Room("home")); diff != "" {
			t.Errorf("node2 is %s (-want +got):\n%s", st, diff)
		}
	}
}
