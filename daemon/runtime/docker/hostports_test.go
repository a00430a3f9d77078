package docker

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/internal/state"
	"nodenet/spec"
)

func TestHostPortsOfAContainer(t *testing.T) {
	const own, foreign = 1, 2
	bridge, lan := netip.MustParseAddr("10.244.0.1"), netip.MustParseAddr("192.0.2.1")
	for name, c := range map[string]struct {
		listeners map[uint32]string
		published uint16
		want      string // the address, or a part of the error
	}{
		"all addresses":       {listeners: map[uint32]string{own: "0.0.0.0:80"}, want: "at 10.244.0.1"},
		"the LAN's address":   {listeners: map[uint32]string{own: "192.0.2.1:80"}, want: "at 192.0.2.1"},
		"loopback":            {listeners: map[uint32]string{own: "127.0.0.1:80"}, want: "only on 127.0.0.1:80"},
		"IPv6 only":           {listeners: map[uint32]string{own: "[::]:80"}, want: "only on [::]:80"},
		"another port":        {listeners: map[uint32]string{own: "0.0.0.0:81"}, want: "does not listen on port 80"},
		"another process":     {listeners: map[uint32]string{foreign: "0.0.0.0:80"}, want: "outside the container"},
		"SO_REUSEPORT":        {listeners: map[uint32]string{own: "0.0.0.0:80", foreign: "0.0.0.0:80"}, want: "outside"},
		"a decoy on loopback": {listeners: map[uint32]string{own: "127.0.0.1:80", foreign: "10.244.0.1:80"}, want: "outside"},
		"split by address":    {listeners: map[uint32]string{own: "192.0.2.1:80", foreign: "10.244.0.1:80"}, want: "at 192.0.2.1"},
		"published":           {listeners: map[uint32]string{own: "0.0.0.0:80"}, published: 80, want: "is published"},
	} {
		t.Run(name, func(t *testing.T) {
			store, err := state.NewStore(state.Options{Self: state.NodeIDFromKey(make([]byte, 32))})
			if err != nil {
				t.Fatal(err)
			}
			defer store.Close()
			view := *store.Snapshot().View()
			view.Publishes = []spec.Publish{{Protocol: "tcp", HostPort: c.published}}
			ports := &hostPorts{view: &view, addrs: []netip.Addr{bridge, lan}, listeners: map[uint32][]netip.AddrPort{},
				owns: func(_ string, inode uint32) bool { return inode == own }}
			for inode, at := range c.listeners {
				ports.listeners[inode] = []netip.AddrPort{netip.MustParseAddrPort(at)}
			}
			claim := &hostClaim{ports: ports, id: "app"}
			err = claim.add("web", []uint16{80})
			got := "at " + claim.address().String()
			if err != nil {
				got = err.Error()
			}
			if !strings.Contains(got, c.want) {
				t.Errorf("got %q, want %q", got, c.want)
			}
			e := hostEndpoint{addr: claim.address(), labels: map[string]string{state.LabelService + "-check-port.web": "80"}}
			if holds := ports.holds("app", e); holds != (err == nil) {
				t.Errorf("an endpoint with that port stays: %v", holds)
			}
		})
	}
}

func TestSharersKeepTheirRoutesApart(t *testing.T) {
	owner := new(container)
	owner.Config.Labels = map[string]string{state.LabelIngressClosed: "vpn.test/"}
	var got map[string]string
	for _, id := range []string{"a", "b"} {
		got = withSharer(got, owner, id, map[string]string{
			state.LabelIngress + ".traefik-1": id + ".test/", state.LabelIngressClosed: fmt.Sprint(id, ".test/admin")})
	}
	want := map[string]string{state.LabelIngress + ".traefik-1-a": "a.test/", state.LabelIngress + ".traefik-1-b": "b.test/",
		state.LabelIngressClosed: "vpn.test/,a.test/admin,b.test/admin"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}
