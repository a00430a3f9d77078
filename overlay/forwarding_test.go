package overlay

import (
	"context"
	"os"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"

	"nodenet/overlay/host"
	"nodenet/spec"
)

// A cleanup turns forwarding off only if nodenet has turned it on in this boot, and nobody else needs it.
func TestForwardingAfterCleanup(t *testing.T) {
	for name, c := range map[string]struct {
		bridge, boot string // an address of docker0; the boot that the record names
		without      []string
		want         string
	}{
		"alone":                     {boot: host.Boot(), want: "0"},
		"by an earlier release":     {want: "0"},
		"beside Docker":             {boot: host.Boot(), bridge: "172.17.0.1/16", want: "1"},
		"beside an older bridge":    {boot: host.Boot(), bridge: "172.17.0.1/16", without: []string{"docker0"}, want: "0"},
		"beside a bridge with IPv6": {boot: host.Boot(), bridge: "fd17::1/64", want: "0"},
		"in an earlier boot":        {boot: "another", want: "1"},
	} {
		t.Run(name, func(t *testing.T) {
			cl, dir := newCluster(t, spec.OverlayAuto, 1), t.TempDir()
			n := cl.nodes[0]
			n.start(dir)
			n.set(cl.plan(0))
			n.stop()
			changes, err := sysctlsIn(dir).load()
			if err != nil || changes[host.DefaultForwarding4].Boot != host.Boot() {
				t.Fatalf("record %v, %v", changes, err)
			}
			// As on an upgraded host with Docker.
			n.do(func() error { return writeSysctl(Sysctl{Path: host.Forwarding4, Value: "1"}) })
			delete(changes, host.DefaultForwarding4)
			changes[host.Forwarding4] = sysctlChange{Before: "0", Set: "1", Boot: c.boot, Without: c.without}
			n.do(func() error { return sysctlsIn(dir).save(changes) })
			n.do(func() error {
				if v4, _, err := ForwardingOf(dir); err != nil || v4.TurnedOn != (c.boot != "another") {
					t.Errorf("forwarding %+v, %v", v4, err)
				}
				return nil
			})
			if c.bridge != "" {
				n.do(func() error { return netlink.LinkAdd(&netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: "docker0"}}) })
				n.do(up("docker0", c.bridge))
			}
			n.do(func() error {
				ops, err := Cleanup(context.Background(), dir, nil)
				if now, _ := os.ReadFile(sysctlFile(host.Forwarding4)); strings.TrimSpace(string(now)) != c.want {
					t.Errorf("ip_forward is %s, want %s, after:\n%s", now, c.want, strings.Join(ops, "\n"))
				}
				return err
			})
		})
	}
}
