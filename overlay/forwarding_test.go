package overlay

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"

	"nodenet/spec"
)

func TestConfigured(t *testing.T) {
	for name, c := range map[string]struct {
		files map[string]string
		want  string
	}{
		"nothing":       {files: map[string]string{"etc/sysctl.conf": "#net.ipv4.ip_forward=1\n"}},
		"sysctl.conf":   {files: map[string]string{"etc/sysctl.conf": " net.ipv4.ip_forward = 1\r\n"}, want: "1"},
		"other name":    {files: map[string]string{"run/sysctl.d/a.conf": "-net/ipv4/conf/all/forwarding=1"}, want: "1"},
		"the last file": {files: map[string]string{"etc/sysctl.d/a.conf": "net.ipv4.ip_forward=1", "usr/lib/sysctl.d/b.conf": "net.ipv4.ip_forward=0"}, want: "0"},
		"a masked file": {files: map[string]string{"etc/sysctl.d/a.conf": "", "usr/lib/sysctl.d/a.conf": "net.ipv4.ip_forward=1"}},
	} {
		root := t.TempDir()
		for path, text := range c.files {
			path = filepath.Join(root, path)
			if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if got := configuredBelow(root, forwarding4); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

// A cleanup turns forwarding off only if nodenet has turned it on in this boot, and nobody else needs it.
func TestForwardingAfterCleanup(t *testing.T) {
	for name, c := range map[string]struct {
		bridge, boot string // an address of docker0; the boot that the record names
		without      []string
		want         string
	}{
		"alone":                     {boot: systemBoot(), want: "0"},
		"by an earlier release":     {want: "0"},
		"beside Docker":             {boot: systemBoot(), bridge: "172.17.0.1/16", want: "1"},
		"beside an older bridge":    {boot: systemBoot(), bridge: "172.17.0.1/16", without: []string{"docker0"}, want: "0"},
		"beside a bridge with IPv6": {boot: systemBoot(), bridge: "fd17::1/64", want: "0"},
		"in an earlier boot":        {boot: "another", want: "1"},
	} {
		t.Run(name, func(t *testing.T) {
			cl, dir := newCluster(t, spec.OverlayAuto, 1), t.TempDir()
			n := cl.nodes[0]
			n.start(dir)
			n.set(cl.plan(0))
			n.stop()
			changes, err := sysctlsIn(dir).load()
			if err != nil || changes[forwarding4].Boot != systemBoot() {
				t.Fatalf("record %v, %v", changes, err)
			}
			changes[forwarding4] = sysctlChange{Before: "0", Set: "1", Boot: c.boot, Without: c.without}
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
				if now, _ := os.ReadFile(sysctlFile(forwarding4)); strings.TrimSpace(string(now)) != c.want {
					t.Errorf("ip_forward is %s, want %s, after:\n%s", now, c.want, strings.Join(ops, "\n"))
				}
				return err
			})
		})
	}
}
