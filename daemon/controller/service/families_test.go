package service

import (
	"net/netip"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// newDualServices is a node whose services have an IPv6 range.
func newDualServices(t *testing.T) (*fake.Env, *Services) {
	t.Helper()
	env, ss := newServices(t)
	env.Config.ServiceRange.Prefix6 = netip.MustParsePrefix("fd00:10:96::/108")
	env.Declare(env.Config)
	return env, ss
}

func TestServiceOfOneFamily(t *testing.T) {
	env, ss := newDualServices(t)
	add := func(name string, change func(*spec.Service)) *api.Service {
		t.Helper()
		svc := fake.Web("")
		svc.Name = name
		change(&svc)
		s, err := ss.Add(t.Context(), svc)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		return s
	}
	both := add("both", func(s *spec.Service) { s.Families = []string{"ipv4", "ipv6"} })
	if !both.VIP.IsValid() || both.VIP6 != spec.Twin(env.Config.ServiceRange.Prefix, env.Config.ServiceRange.Prefix6, both.VIP) || len(both.Families) != 2 {
		t.Errorf("both: %v %v %v", both.VIP, both.VIP6, both.Families)
	}
	six := add("six", func(s *spec.Service) { s.Families = []string{"ipv6"} })
	if six.VIP.IsValid() || six.VIP6 != both.VIP6.Next() || len(six.Families) != 1 {
		t.Errorf("six: %v %v %v, want the IPv6 address after %s alone", six.VIP, six.VIP6, six.Families, both.VIP6)
	}
	four := add("four", func(s *spec.Service) { s.Families = []string{"ipv4"} })
	if four.VIP != both.VIP.Next().Next() || four.VIP6.IsValid() {
		t.Errorf("four: %v %v, want an offset that nobody has", four.VIP, four.VIP6)
	}
	named := add("named", func(s *spec.Service) { s.VIP6 = netip.MustParseAddr("fd00:10:96::77") })
	if named.VIP != netip.MustParseAddr("10.96.0.119") {
		t.Errorf("named: %v %v", named.VIP, named.VIP6)
	}
	if err := ss.assignVIPs(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, ok := state.Lookup[state.VIP](env.Store.Snapshot(), state.ID{Class: state.Cluster, Kind: state.KindVIP, Key: "apps/named"}); ok {
		t.Error("an address was allocated for a service that names one")
	}
	if _, err := ss.ChangeBackend(t.Context(), api.BackendChange{Service: "six.apps", Backend: backend("192.0.2.1")}); fake.Code(err) != api.CodeInvalid {
		t.Errorf("an IPv4 backend of an IPv6 service: %v", err)
	}
	if s, err := ss.ChangeBackend(t.Context(), api.BackendChange{Service: "six.apps", Backend: backend("2001:db8::1")}); err != nil || len(s.Backends) != 1 {
		t.Errorf("an IPv6 backend: %+v, %v", s, err)
	}

	six6 := six.VIP6
	for name, tt := range map[string]struct {
		change func(*spec.Service)
		code   string
		text   string
	}{
		"taken":         {func(s *spec.Service) { s.VIP6 = netip.MustParseAddr("fd00:10:96::77") }, api.CodeExists, "belongs to service named.apps"},
		"taken as twin": {func(s *spec.Service) { s.VIP = netip.MustParseAddr("10.96.0.119") }, api.CodeExists, "belongs to service named.apps"},
		"allocated":     {func(s *spec.Service) { s.VIP6, s.Families = six6, []string{"ipv6"} }, api.CodeExists, "allocated to service apps/six"},
		"outside":       {func(s *spec.Service) { s.VIP6 = netip.MustParseAddr("2001:db8::1") }, api.CodeInvalid, "not a host address of services fd00:10:96::/108"},
		"resolver":      {func(s *spec.Service) { s.VIP6 = netip.MustParseAddr("fd00:10:96::a") }, api.CodeInvalid, "the resolver"},
		"IPv4 in vip6":  {func(s *spec.Service) { s.VIP6 = netip.MustParseAddr("10.96.0.50") }, api.CodeInvalid, "not one IPv4 and one IPv6"},
		"IPv6 in vip":   {func(s *spec.Service) { s.VIP = netip.MustParseAddr("fd00:10:96::50") }, api.CodeInvalid, "not one IPv4 and one IPv6"},
		"other family":  {func(s *spec.Service) { s.VIP, s.Families = netip.MustParseAddr("10.96.0.50"), []string{"ipv6"} }, api.CodeInvalid, "the service has ipv6 alone"},
		"no family":     {func(s *spec.Service) { s.Families = []string{"ipx"} }, api.CodeInvalid, "ipx: unknown value"},
	} {
		t.Run(name, func(t *testing.T) {
			s := fake.Web("")
			tt.change(&s)
			if _, err := ss.Add(t.Context(), s); fake.Code(err) != tt.code || !strings.Contains(err.Error(), tt.text) {
				t.Errorf("got %v, want code %s and %q", err, tt.code, tt.text)
			}
		})
	}
	t.Run("no IPv6 range", func(t *testing.T) {
		_, ss := newServices(t)
		s := fake.Web("")
		s.Families = []string{"ipv6"}
		if _, err := ss.Add(t.Context(), s); fake.Code(err) != api.CodeInvalid || !strings.Contains(err.Error(), "no IPv6 range") {
			t.Errorf("got %v", err)
		}
		labels := map[string]string{"nodenet.io/service": "web", "nodenet.io/service-port": "80", "nodenet.io/service-families": "ipv6"}
		if err := ss.CheckLabels("apps", labels); err == nil || !strings.Contains(err.Error(), "no IPv6 range") {
			t.Errorf("by labels: %v", err)
		}
	})
}
