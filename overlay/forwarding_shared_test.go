package overlay

import (
	"os"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"nodenet/internal/base/reconcile"
	"nodenet/overlay/host"
	"nodenet/spec"
)

// bootedHost is one boot of a host whose state directory outlasts it.
type bootedHost struct {
	t   *testing.T
	dir string
	do  func(func() error)
	// runDaemon applies a plan that forwards both IP versions.
	runDaemon func()
}

func bootHost(t *testing.T, dir string) *bootedHost {
	changes, err := sysctlsIn(dir).load()
	for path, ch := range changes {
		ch.Boot = "an earlier one"
		changes[path] = ch
	}
	if err != nil || sysctlsIn(dir).save(changes) != nil {
		t.Fatalf("sysctl.json not rewritten: %v", err)
	}
	cl := newCluster(t, spec.OverlayVXLAN, 1)
	n := cl.nodes[0]
	h := &bootedHost{t: t, dir: dir, do: n.do, runDaemon: func() {
		p := cl.plan(0)
		p.Sysctls = append(p.Sysctls, Sysctl{Path: host.Forwarding6, Value: "1"})
		n.start(dir)
		n.set(p)
		n.stop()
	}}
	h.set("0", host.Forwarding4, host.Forwarding6)
	return h
}

func (h *bootedHost) set(value string, paths ...string) {
	for _, path := range paths {
		h.do(func() error { return os.WriteFile(sysctlFile(path), []byte(value), 0) })
	}
}

func (h *bootedHost) has(want string, paths ...string) {
	h.t.Helper()
	for _, path := range paths {
		var got string
		h.do(func() error { got = readSysctl(path); return nil })
		if got != want {
			h.t.Errorf("%s is %q, want %s", path, got, want)
		}
	}
}

func (h *bootedHost) isRouter(want bool) {
	h.t.Helper()
	var v4, v6 bool
	h.do(func() error {
		r4, r6, err := RouterOf(h.dir)
		v4, v6 = r4.Forwards, r6.Forwards
		return err
	})
	if v4 != want || v6 != want {
		h.t.Errorf("router for IPv4: %t, for IPv6: %t, want %t", v4, v6, want)
	}
}

func (h *bootedHost) cleanup() {
	h.do(func() error { _, err := Cleanup(h.t.Context(), h.dir, nil); return err })
}

func TestForwardingIsLeftToItsOwner(t *testing.T) {
	const nic = "net/ipv4/conf/eth0/forwarding"
	h := bootHost(t, t.TempDir())

	t.Log("nodenet forwards, but Docker still finds its sysctls off")
	for range 2 {
		h.runDaemon()
		h.has("1", nic, "net/ipv4/conf/nn-pods/forwarding", host.Forwarding6, "net/ipv6/conf/nv-pods/forwarding")
		h.has("0", host.Forwarding4, host.DefaultForwarding6)
		h.isRouter(false)
		h.do(func() error { return netlink.LinkDel(&netlink.Vxlan{LinkAttrs: netlink.LinkAttrs{Name: "nv-pods"}}) })
	}
	h.set("1", host.Forwarding4, host.DefaultForwarding6)
	h.isRouter(true)
	h.runDaemon()
	h.isRouter(true)
	h.cleanup()
	h.has("1", nic, host.Forwarding4, host.Forwarding6)

	t.Log("without that program, a cleanup ends all forwarding")
	h = bootHost(t, h.dir)
	h.runDaemon()
	h.cleanup()
	h.has("0", nic, host.Forwarding4, host.DefaultForwarding4, host.Forwarding6)
}

func TestCleanupOpensNothingAfterReboot(t *testing.T) {
	startVPN := func(h *bootedHost) {
		h.do(func() error { return netlink.LinkAdd(&netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: "vpn0"}}) })
		h.do(up("vpn0", "172.17.0.1/16"))
	}
	h := bootHost(t, t.TempDir())
	startVPN(h)
	h.runDaemon()

	h = bootHost(t, h.dir)
	h.set("0", acceptRedirects)
	h.runDaemon()
	h.has("1", host.DefaultForwarding4)
	startVPN(h)
	h.cleanup()
	h.has("0", host.Forwarding4, host.DefaultForwarding4, acceptRedirects)
}

// An upgraded host keeps ip_forward until its next boot.
func TestForwardingAfterUpgrade(t *testing.T) {
	h := bootHost(t, t.TempDir())
	h.set("1", host.Forwarding4)
	turnedOn := map[string]sysctlChange{host.Forwarding4: {Before: "0", Set: "1", Boot: host.Boot()}}
	if err := sysctlsIn(h.dir).save(turnedOn); err != nil {
		t.Fatal(err)
	}
	h.runDaemon()
	h.has("1", host.Forwarding4)
	h.isRouter(false)

	h = bootHost(t, h.dir)
	h.runDaemon()
	h.has("0", host.Forwarding4)
	h.has("1", "net/ipv4/conf/eth0/forwarding")
}

// On a router, links that the administrator has excluded stay so.
func TestLinksOfRouterStay(t *testing.T) {
	h := bootHost(t, t.TempDir())
	h.set("1", host.Forwarding4, host.Forwarding6)
	excluded := []string{host.DefaultForwarding4, "net/ipv4/conf/lo/forwarding", "net/ipv6/conf/lo/forwarding"}
	h.set("0", excluded...)
	h.runDaemon()
	h.has("0", excluded...)
}

func TestForwardingFollowsOtherPrograms(t *testing.T) {
	for _, found := range []string{"0", "1"} {
		t.Run("found "+found, func(t *testing.T) {
			cl := newCluster(t, spec.OverlayVXLAN, 1)
			n := cl.nodes[0]
			h := &bootedHost{t: t, dir: t.TempDir(), do: n.do}
			h.set(found, host.Forwarding4)
			changed := make(chan struct{}, 1)
			n.hostChanged = func() { reconcile.Wake(changed) }
			n.start(h.dir)
			n.set(cl.plan(0))
			h.has(found, host.Forwarding4)

			switchTo := func(value string) {
				h.set(value, host.Forwarding4)
				for seen := false; !seen; {
					select {
					case <-changed:
					case <-time.After(time.Minute):
						t.Fatalf("HostChanged not called for the value %s", value)
					}
					n.ov.mu.Lock()
					seen = n.ov.observed.Switches.IPv4 == (value == "1")
					n.ov.mu.Unlock()
				}
				var router Router
				h.do(func() (err error) { router, _, err = RouterOf(h.dir); return err })
				if router.Forwards != (value == "1") || router.Hidden {
					t.Errorf("router: %+v, with ip_forward %s", router, value)
				}
				h.has(value, host.Forwarding4)
				h.has("1", "net/ipv4/conf/eth0/forwarding", "net/ipv4/conf/nn-pods/forwarding")
			}
			if found == "0" {
				switchTo("1")
			}
			switchTo("0")
			switchTo("1")
		})
	}
}
