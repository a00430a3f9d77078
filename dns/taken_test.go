package dns

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
)

// Another name server on an address is a problem only if a client expects nodenet there.
func TestTakenAddress(t *testing.T) {
	resolver, advertised, gateway := addr("127.0.0.1"), addr("127.0.0.2"), addr("127.0.1.1")
	for name, c := range map[string]struct {
		taken      netip.Addr
		bind, code string
		change     func(*state.View)
	}{
		"the node's address":      {taken: advertised},
		"named by bind":           {taken: advertised, bind: "bind 127.0.0.3 127.0.0.2", code: "dns-failed"},
		"the resolver's address":  {taken: resolver, code: "dns-failed"},
		"a single node's gateway": {taken: gateway},
		"a fallback resolver": {taken: gateway, code: "dns-notice", change: func(v *state.View) {
			v.Nodes = testView().Nodes
		}},
		"named by DHCP": {taken: advertised, code: "dns-failed", change: func(v *state.View) {
			v.Networks[0].DHCP = true
			v.Networks[0].Relays = []netip.Addr{addr("127.0.1.254")}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			v := testView()
			v.Nodes = v.Nodes[:1]
			v.Nodes[0].Advertise = advertised
			v.Networks = []state.NetworkView{{Network: spec.Network{Name: "pods", Prefix: netip.MustParsePrefix("127.0.1.0/24")}}}
			if c.change != nil {
				c.change(v)
			}
			s, err := New(Options{
				Servers: servers(t, fmt.Sprintf(".:%d {\n whoami\n %s\n}\n", freePort(t), c.bind)),
				Claim: func(at netip.AddrPort, open func() error) error {
					if at.Addr() == c.taken {
						return errors.New("kept for named")
					}
					return open()
				},
			})
			if err != nil {
				t.Fatal(err)
			}
			launch(t, s, v, addr("127.0.0.3"))
			setAddrs(s, resolver, advertised, gateway)
			waitFor(t, "the status to name the other program", func() bool {
				if c.code != "" {
					return hasProblem(s, c.code, "kept for named")
				}
				st := s.Status()
				return len(st.Problems) == 0 && strings.Contains(st.Summary, "kept for named")
			})
		})
	}
}
