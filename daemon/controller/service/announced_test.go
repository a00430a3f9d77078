package service

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/state"
	"nodenet/test/harness/fake"
)

func TestLeasedAddressIsNotAnnounced(t *testing.T) {
	env, ss := newServices(t)
	cfg, err := config.Parse("", strings.NewReader("network home 192.168.1.0/24 {\n overlay lan\n bridge br0\n"+
		" range 192.168.1.64-192.168.1.191\n dhcp\n}\n"), config.Env{Hostname: "node1"})
	if err != nil {
		t.Fatal(err)
	}
	env.Declare(cfg)
	lease := func(addr, mac, name string) {
		l := state.LeaseValue{Network: "home", Addr: netip.MustParseAddr(addr), MAC: mac, Hostname: name, Server: env.Self,
			Granted: time.Now().Unix(), Expires: time.Now().Add(time.Hour).Unix()}
		env.Put(state.Put(state.Lease, state.KindLease, l.Key(), l))
	}
	announce := func(addr string) error {
		s := fake.Web("")
		s.Announce, s.Addresses = true, []netip.Addr{netip.MustParseAddr(addr)}
		_, err := ss.Add(t.Context(), s)
		return err
	}
	lease("192.168.1.100", "02:00:00:00:00:0a", "laptop")
	if err := announce("192.168.1.100"); fake.Code(err) != api.CodeExists || !strings.Contains(err.Error(), "leased to laptop") {
		t.Errorf("a leased address: %v", err)
	}
	if err := announce("192.168.1.101"); err != nil {
		t.Errorf("a free address: %v", err)
	}
	lease("192.168.1.101", "02:00:00:00:00:0b", "phone") // as by a server that was cut off
	if err := announce("192.168.1.101"); err != nil {
		t.Errorf("the same command again: %v", err)
	}
}
