package node

import (
	"net/netip"
	"testing"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// TestWhatRefersToAWorkload: a port and a backend that were added by command
// lead to the workload that had the address then, and never to the next one.
func TestWhatRefersToAWorkload(t *testing.T) {
	addr := netip.MustParseAddr("10.244.0.9")
	attach := func(t *testing.T, n *Node, id string) {
		t.Helper()
		eth0 := spec.Interface{Network: "pods", Mode: spec.ModeIPAM, Addrs: []spec.InterfaceAddr{spec.Wanted(addr)}}
		r := api.AttachRequest{Attachment: spec.Attachment{ID: id, Name: id, Interfaces: []spec.Interface{eth0}}}
		if _, err := n.attachments.Attach(t.Context(), r); err != nil {
			t.Fatal(err)
		}
	}
	for name, tt := range map[string]struct {
		before, after func(*testing.T, *Node)
		want          bool // whether port and backend are in use afterwards
	}{
		"no workload": {func(*testing.T, *Node) {}, func(t *testing.T, n *Node) { attach(t, n, "next") }, true},
		"attachment": {func(t *testing.T, n *Node) { attach(t, n, "db") }, func(t *testing.T, n *Node) {
			if err := n.attachments.Detach(t.Context(), api.DetachRequest{ID: "db"}); err != nil {
				t.Fatal(err)
			}
			attach(t, n, "next")
		}, false},
		"lease": {func(t *testing.T, n *Node) { lease(t, n, "02:00:00:00:00:01", addr.String(), 1) }, func(t *testing.T, n *Node) {
			lease(t, n, "02:00:00:00:00:02", addr.String(), 2)
		}, false},
		"renewed lease": {func(t *testing.T, n *Node) { lease(t, n, "02:00:00:00:00:01", addr.String(), 1) }, func(t *testing.T, n *Node) {
			lease(t, n, "02:00:00:00:00:01", addr.String(), 1)
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			svc := fake.Web("10.96.0.20")
			if _, err := n.services.Add(t.Context(), svc); err != nil {
				t.Fatal(err)
			}
			tt.before(t, n)
			publish := func() error {
				_, err := n.ports.Add(t.Context(), spec.Publish{HostPort: 8099, Target: addr, Port: 80})
				return err
			}
			if err := publish(); err != nil {
				t.Fatal(err)
			}
			if _, err := n.services.ChangeBackend(t.Context(), api.BackendChange{Service: "web.apps", Backend: spec.Backend{Addr: addr}}); err != nil {
				t.Fatal(err)
			}
			use := func() [2]bool {
				v := n.Store.Snapshot().View()
				b := v.Service("apps/web").Backends
				return [2]bool{len(v.Publishes) == 1, len(b) == 1 && b[0].Ready}
			}
			if got := use(); got != [2]bool{true, true} {
				t.Errorf("port and backend in use at first: %v", got)
			}
			tt.after(t, n)
			if got := use(); got != [2]bool{tt.want, tt.want} {
				t.Errorf("port and backend in use afterwards: %v, want %v", got, tt.want)
			}
			if err := publish(); (err == nil) == tt.want {
				t.Errorf("publishing the port again: %v", err)
			}
		})
	}
}

// lease is what the DHCP server writes when a client of that MAC gets addr.
func lease(t *testing.T, n *Node, mac, addr string, granted int64) {
	t.Helper()
	n.put(t, state.Put(state.Lease, state.KindLease, "pods/"+addr, state.LeaseValue{
		Network: "pods", Addr: netip.MustParseAddr(addr), MAC: mac, Hostname: "localhost", Server: n.Self, Granted: granted, Expires: 1 << 40}))
}
