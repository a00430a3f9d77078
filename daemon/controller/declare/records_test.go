package declare_test

import (
	"net/netip"
	"strings"
	"testing"

	"nodenet/config"
	"nodenet/daemon/controller/declare"
	"nodenet/internal/state"
	"nodenet/test/harness/fake"
)

// An older node cannot read a route with conditions. Its requests must not reach the open route there.
func TestProtectedConditionsBesideOlderNode(t *testing.T) {
	const nodefile = "ingress a.test web\ningress a.test@x web {\n match_path secret\n client 192.0.2.1\n}\n"
	cfg, err := config.Parse("Nodefile", strings.NewReader(nodefile), config.Env{Hostname: "node1"})
	if err != nil {
		t.Fatal(err)
	}
	env := fake.New(t)
	routes := declare.Records{state.KindIngress: declare.RecordsOf(cfg, state.Node{})[state.KindIngress]}
	old := state.Node{Name: "old", Advertise: netip.MustParseAddr("192.0.2.2")}
	for _, want := range []string{"web.default", state.ClosedService} {
		for _, op := range routes.Ops(env.Store.Snapshot(), env.Self) {
			if op.Kind == state.KindIngress {
				env.Put(op)
			}
		}
		if got := env.View().Ingress; len(got) != 2 || got[0].Key() != "a.test" || got[0].Service != want {
			t.Errorf("routes %+v, want a.test to %s", got, want)
		}
		env.Peer(old, env.Config)
	}
}
