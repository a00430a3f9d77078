package install

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/api"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

// TestSystemPackage: the .deb makes a bare Debian a running node. Its upgrade keeps
// workloads and the configuration, and after its purge the system is as before.
func TestSystemPackage(t *testing.T) {
	deb := servers.Package(t)
	s := scenario.New(t)
	lan := servers.BootBare(s)
	lan.Put("nodenet.deb", deb)
	c := &container{Server: lan.Servers[0], s: s, t: t}
	before := c.traces()

	c.Run("dpkg -i /share/nodenet.deb")
	c.healthy()
	// The cluster that the daemon has made at the installation can still be another one.
	if out := c.Run("systemctl stop nodenet; nodectl init --cluster prod; systemctl start nodenet; nodectl status"); !strings.Contains(out, "cluster prod") {
		t.Errorf("after init: %s", out)
	}
	c.Run(`touch /run/workload; unshare --net=/run/workload true
		nodectl attach --netns /run/workload --name web
		for file in ` + strings.Join(settings, " ") + `; do echo '# mine' >>$file; done`)
	c.answers("web")
	c.roles()

	pid := c.Run("systemctl show -p MainPID --value nodenet")
	c.Run("dpkg -i /share/nodenet.deb")
	c.healthy()
	c.answers("web")
	if c.Run("systemctl show -p MainPID --value nodenet") == pid {
		t.Error("upgrade: the old daemon still runs")
	}
	for _, file := range settings {
		c.Run("grep -q '# mine' " + file)
	}

	c.Run("umount /run/workload; rm /run/workload; dpkg --remove nodenet")
	c.leaves("removal", map[string][]string{"kernel": before["kernel"]})
	c.Run("test -e /etc/nodenet/Nodefile -a -e /var/lib/nodenet/state.db; dpkg -i /share/nodenet.deb")
	c.healthy()

	c.Run("dpkg --purge nodenet")
	c.leaves("purge", before)
}

// roles checks what users of the node may do, and that its log names them.
func (c *container) roles() {
	c.t.Helper()
	c.Run(`useradd -G nodenet-workloads ann; useradd bob
		touch /run/ann; unshare --net=/run/ann true
		runuser -u ann -- nodectl attach --netns /run/ann --name ann
		runuser -u bob -- nodectl endpoints | grep -q '^ann'
		runuser -u bob -- test ! -r /etc/nodenet/Nodefile`)
	for _, cmd := range []string{"ann -- nodectl service add x --port 80", "bob -- nodectl detach ann"} {
		if out, err := c.Try("runuser -u " + cmd); err == nil || !strings.Contains(out, "not allowed") && !strings.Contains(out, "read-only") {
			c.t.Errorf("%s: %v: %s", cmd, err, out)
		}
	}
	c.Run(`journalctl -u nodenet | grep 'msg=audit user=ann request="POST /v1/attach"' | grep -q /run/ann
		runuser -u ann -- nodectl detach ann
		umount /run/ann; rm /run/ann; userdel ann; userdel bob; rm -rf /home/ann /home/bob /var/mail/ann /var/mail/bob /etc/subuid- /etc/subgid-`)
}

// TestSystemArchives: the packages and the tarball of an architecture install the same
// files and links, and the program in the tarball runs. Only the files below /etc have other places in the tarball.
func TestSystemArchives(t *testing.T) {
	bsdtar := needs.Program(t, "bsdtar")
	// files lists modes, checksums and paths.
	files := func(script, file string) []string {
		t.Helper()
		out, err := exec.Command("sh", "-ec", script+" | sed -E -n -e 's/ mode=[0-7]+ type=link/ type=link/' -e '/type=(file|link)/p'", "sh", bsdtar, file).CombinedOutput()
		if err != nil || len(out) == 0 {
			t.Fatalf("%s: %v\n%s", file, err, out)
		}
		return slices.Sorted(strings.Lines(string(out)))
	}
	const list = `"$1" -cf - --format=mtree --options='!all,mode,type,link,sha256' `
	const toEtc = `-e '\|/tmpfiles.d/nodenet.conf|d' -e 's|Nodefile.example|Nodefile|' ` +
		`-e 's|usr/share/nodenet/rt_protos|etc/iproute2/rt_protos.d/nodenet|' -e 's,usr/lib/(systemd/networkd|NetworkManager),etc/\1,'`
	for _, arch := range [][2]string{{"amd64", "x86_64"}, {"arm64", "aarch64"}, {"armhf", ""}} {
		tarball := built(t, "nodenet-*-linux-"+arch[0]+".tar.gz")
		deb := files(`dpkg-deb --fsys-tarfile "$2" | `+list+"@-", built(t, "nodenet_*_"+arch[0]+".deb"))
		template := slices.IndexFunc(deb, func(f string) bool { return strings.HasPrefix(f, "./usr/share/nodenet/Nodefile ") })
		deb = append(deb, strings.Replace(deb[template], "usr/share", "etc", 1)) // as postinstall copies it
		slices.Sort(deb)
		if arch[1] != "" {
			if d := cmp.Diff(deb, files(list+`"@$2"`, built(t, "nodenet-*."+arch[1]+".rpm"))); d != "" {
				t.Errorf("%s (-deb +rpm):\n%s", arch[0], d)
			}
		}
		if d := cmp.Diff(deb, files(list+`"@$2" | sed -E -e 's|^./[^/]*|.|' `+toEtc, tarball)); d != "" {
			t.Errorf("%s (-deb +tarball):\n%s", arch[0], d)
		}
		if arch[0] == runtime.GOARCH {
			dir := t.TempDir()
			must(t, exec.Command("tar", "-C", dir, "--strip-components=1", "-xzf", tarball).Run())
			out, err := exec.Command(dir+"/usr/bin/nodectl", "version").CombinedOutput()
			if err != nil || !strings.HasPrefix(string(out), "nodectl 0.") {
				t.Errorf("nodectl version: %v\n%s", err, out)
			}
		}
	}
}

// built is a file that `make packages` made.
func built(t *testing.T, pattern string) string {
	t.Helper()
	files, err := filepath.Glob("../../../dist/" + pattern)
	must(t, err)
	if len(files) != 1 {
		needs.Missing(t, fmt.Sprintf("one file dist/%s, not %d: run make packages", pattern, len(files)))
	}
	return files[0]
}

// healthy waits until the daemon runs, starts at boot and is all green.
func (c *container) healthy() {
	c.t.Helper()
	c.Until("systemctl is-active nodenet && systemctl is-enabled nodenet")
	c.s.Eventually("all is green", servers.Soon, func() error {
		var st api.Status
		out, err := c.Try("nodectl status -o json")
		if err == nil {
			err = json.Unmarshal([]byte(out), &st)
		}
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		for _, s := range st.Subsystems {
			if !s.OK {
				err = errors.Join(err, fmt.Errorf("%s: %s %s", s.Name, s.Detail, s.Error))
			}
		}
		return err
	})
}

// answers waits until a workload's name resolves and its address answers.
func (c *container) answers(name string) {
	c.t.Helper()
	c.s.Eventually(name+" answers", servers.Soon, func() error {
		out, err := c.TryTools("ping -c 1 -W 2 $(dig +short +tries=1 +time=2 @10.96.0.10 " + name + ".default.pod.cluster.local)")
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
}

// leaves waits until the traces in before are as they were.
func (c *container) leaves(what string, before map[string][]string) {
	c.t.Helper()
	c.s.Eventually(what+" leaves nothing", servers.Soon, func() error {
		now := c.traces()
		maps.DeleteFunc(now, func(kind string, _ []string) bool { return before[kind] == nil })
		if d := cmp.Diff(before, now); d != "" {
			return fmt.Errorf("-before +after:\n%s", d)
		}
		return nil
	})
}

// traces is what a package could leave behind: files, units and groups, and the
// network's state in the kernel.
func (c *container) traces() map[string][]string {
	c.t.Helper()
	lines := func(s string) []string { return strings.Split(strings.TrimSpace(s), "\n") }
	return map[string][]string{
		// dpkg and systemd keep notes of their own.
		"files": lines(c.Run(`find / -xdev \( -path /var/log -o -path /var/lib/dpkg -o -path /tmp \) -prune -o -print | sort`)),
		"run":   lines(c.Run(`ls /run | grep -v agetty; cat /etc/group; systemctl list-unit-files --no-legend`)),
		// The kernel adds link-local addresses and routes for multicast by itself, a second later.
		"kernel": lines(c.RunTools(`{ ip -o link show | cut -d: -f2; ip -o address; ip route show table all; } | grep -v 'fe80:\|^multicast ff00:'
			nft list ruleset; sysctl -a 2>/dev/null | grep '[.]\(forwarding\|ip_forward\|rp_filter\|arp_.*\) ='`)),
	}
}
