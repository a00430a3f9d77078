package dnssettings

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"nodenet/config"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

func TestVacancy(t *testing.T) {
	addr := netip.MustParseAddr
	env := fake.New(t)
	cfg, err := config.Parse("", strings.NewReader(`network pods 192.168.1.0/24 {
		uplink eth0
		gateway 192.168.1.1
		dhcp {
			reserve 192.168.1.20 printer
			dns_address 192.168.1.53
		}
	}`), config.Env{Hostname: "node1"})
	if err != nil {
		t.Fatal(err)
	}
	env.Declare(cfg)
	env.Endpoint(state.Endpoint{ID: "web", Name: "web", Namespace: "default", Addrs: []netip.Addr{addr("192.168.1.30")}})
	held := spec.DNSOptions{Addresses6: []netip.Addr{addr("fd00::53")}}
	env.Put(state.Put(state.Cluster, state.KindDNSOptions, held.Key(), held))
	nas := spec.Machine{ID: "nas", Addrs: []netip.Addr{addr("192.168.1.6")}}
	env.Put(state.Put(state.Cluster, state.KindMachine, nas.Key(), nas))
	c := &Vacancy{Env: env.Env, Occupant: func(_ context.Context, a netip.Addr) (string, error) {
		switch a.String() {
		case "192.168.1.2", "fd00::2", "192.168.1.53", "fd00::53":
			return "a machine", nil
		case "192.168.1.3":
			return "", errors.New("no socket")
		}
		return "", nil
	}}
	for a, want := range map[string]string{
		"192.168.1.1":  "the gateway of network pods",
		"192.168.1.2":  "a machine has it",
		"fd00::2":      "a machine has it",
		"192.168.1.3":  "no socket",
		"192.168.1.6":  `static address of machine "nas"`,
		"192.168.1.20": "reserved for printer",
		"192.168.1.30": "workload web has it",
		"fe80::53":     "unique local or global",
		"fd00::":       "unique local or global",
		"192.168.1.53": "<nil>",
		"fd00::53":     "<nil>",
		"192.168.1.54": "<nil>",
	} {
		err := c.Check(t.Context(), spec.DNSOptions{Addresses: []netip.Addr{addr(a)}})
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v, want %s", a, err, want)
		}
	}
}
