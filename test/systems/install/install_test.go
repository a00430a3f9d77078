package install

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

// settings are the files that an administrator may change, and that no upgrade may replace.
var settings = []string{
	"/etc/NetworkManager/conf.d/nodenet.conf",
	"/etc/iproute2/rt_protos.d/nodenet.conf",
	"/etc/nodenet/Nodefile",
	"/etc/systemd/networkd.conf.d/nodenet.conf",
}

// TestSystemTarball: the commands of docs/operations/install.md make a bare Debian a running node, and upgrade it. The upgrade
// keeps the settings, also where their directory is a symbolic link.
func TestSystemTarball(t *testing.T) {
	tarball := built(t, "nodenet-*-linux-"+runtime.GOARCH+".tar.gz")
	s := scenario.New(t)
	lan := servers.BootBare(s)
	lan.Put("nodenet.tar.gz", tarball)
	c := &container{Server: lan.Servers[0], s: s, t: t}
	const (
		unpack   = "tar -C / --no-overwrite-dir --strip-components=1 -xzf /share/nodenet.tar.gz; systemd-sysusers; systemctl daemon-reload\n"
		defaults = "systemd-tmpfiles --create nodenet.conf\n"
	)

	c.Run(unpack + "systemctl enable --now nodenet") // it needs no Nodefile
	c.healthy()
	c.Run("touch /run/workload; unshare --net=/run/workload true; nodectl attach --netns /run/workload --name web")
	c.answers("web")
	s.Want(c.Run("systemd-analyze cat-config systemd/networkd.conf"), "^ManageForeignRoutes=no$")
	c.Run("test -x /usr/lib/netavark/nodenet")

	c.Run(defaults + "cmp /etc/nodenet/Nodefile /etc/nodenet/Nodefile.example; ip route show proto nodenet; systemctl reload nodenet")
	c.Run("runuser -u nobody -- test ! -r /etc/nodenet/Nodefile")

	c.Run("mv /etc/nodenet /srv; ln -s /srv/nodenet /etc/nodenet")
	for _, file := range settings {
		c.Run("mkdir -p " + filepath.Dir(file) + "; echo '# mine' >>" + file)
	}
	const sums = "sha256sum "
	before := c.Run(sums + strings.Join(settings, " "))
	c.Run("tar -xzf /share/nodenet.tar.gz preinstall && ./preinstall")
	c.Run(unpack + defaults + "systemctl restart nodenet")
	c.healthy()
	c.answers("web")
	if after := c.Run(sums + strings.Join(settings, " ")); after != before {
		t.Errorf("the upgrade has changed settings:\n%s\nbefore:\n%s", after, before)
	}
}

// TestSystemMakeInstall: `make install` writes the settings once, and never replaces a file below /etc.
func TestSystemMakeInstall(t *testing.T) {
	built(t, "SHA256SUMS") // then the programs are built too
	root := t.TempDir()
	install := func() {
		t.Helper()
		// -o: other tests run the programs.
		if out, err := exec.Command("make", "-C", "../../..", "-o", "build", "install", "DESTDIR="+root).CombinedOutput(); err != nil {
			t.Fatalf("make install: %v\n%s", err, out)
		}
	}
	install()
	var files []string
	must(t, filepath.WalkDir(root+"/etc", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		files = append(files, strings.TrimPrefix(path, root))
		return os.WriteFile(path, []byte("mine"), 0o644)
	}))
	if d := cmp.Diff(settings, files); d != "" {
		t.Errorf("files below /etc (-settings +installed):\n%s", d)
	}
	link := root + files[0]
	must(t, os.Remove(link))
	must(t, os.Symlink("not-mounted", link))

	install()
	if to, err := os.Readlink(link); to != "not-mounted" {
		t.Errorf("the link %s is replaced: %v", files[0], err)
	}
	for _, file := range files[1:] {
		if text, err := os.ReadFile(root + file); string(text) != "mine" {
			t.Errorf("%s is replaced: %v", file, err)
		}
	}
}
