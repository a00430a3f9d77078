package doctor

import (
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/lb/hostfw"
)

func TestExplainIsolation(t *testing.T) {
	ports := []hostfw.Port{{Proto: "tcp", Number: 7947}}
	ufw := func(family string) hostfw.InputDrop {
		return hostfw.InputDrop{Ports: ports,
			ForeignChain: hostfw.ForeignChain{Family: family, Table: "filter", Chain: "INPUT", Firewall: hostfw.UFW}}
	}
	red := api.Problem{Text: "not synced", Fix: "start another node"}
	for name, c := range map[string]struct {
		drops []hostfw.InputDrop
		want  api.Problem
	}{
		"no firewall":              {want: red},
		"one for the other family": {drops: []hostfw.InputDrop{ufw("ip6")}, want: red},
		"ufw": {drops: []hostfw.InputDrop{ufw("ip6"), ufw("ip")}, want: api.Problem{
			Text: "not synced; chain ip filter INPUT of this host drops unknown packets, and has no rule for 7947/tcp",
			Fix: "ufw allow proto tcp from 192.168.1.0/24 to any port 7947; " +
				"ufw allow proto tcp from 198.51.100.7 to any port 7947 (other nodes need such rules too); or start another node",
		}},
	} {
		from := peerSources(&state.View{}, []string{"192.168.1.12", "192.168.1.13:7947", "seed.example.com", "198.51.100.7"},
			[]netip.Prefix{netip.MustParsePrefix("192.168.1.11/24")})
		got := red
		explainIsolation(&fakeHost{drops: c.drops}, &got, ports, from)
		if diff := cmp.Diff(c.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}
