package netns

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"nodenet/test/harness/needs"
)

// TestViewStart: the view is the child's alone.
func TestViewStart(t *testing.T) {
	needs.Root(t, "makes mounts")
	hosts := filepath.Join(t.TempDir(), "hosts")
	if err := os.WriteFile(hosts, []byte("192.0.2.1 there\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	before, err := os.ReadFile("/etc/hosts")
	if err != nil {
		t.Fatal(err)
	}
	v := View{Netns: "/proc/self/ns/net", Hostname: "elsewhere", Binds: map[string]string{"/etc/hosts": hosts}, Env: []string{"SEEN=view"}}
	cmd := exec.Command("sh", "-c", "uname -n; cat /etc/hosts; echo $SEEN $KEPT")
	var out strings.Builder
	cmd.Stdout, cmd.Env = &out, append(os.Environ(), "SEEN=caller", "KEPT=caller")
	if err := v.Start(cmd); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err != nil || out.String() != "elsewhere\n192.0.2.1 there\nview caller\n" {
		t.Errorf("%v, %q", err, out.String())
	}
	after, err := os.ReadFile("/etc/hosts")
	if name, _ := os.Hostname(); name == "elsewhere" || err != nil || !slices.Equal(before, after) {
		t.Errorf("the caller is %s now and sees %q, %v", name, after, err)
	}
	v.Env = []string{"PATH=/nowhere"}
	if err := v.Start(exec.Command("true")); err == nil || !strings.Contains(err.Error(), "find command: true") {
		t.Errorf("a program that is not in the view's PATH: %v", err)
	}
}

// TestViewOutlivesTheHostsFile: where a file is a link, as /etc/resolv.conf often is, the
// host may replace the file behind it.
func TestViewOutlivesTheHostsFile(t *testing.T) {
	needs.Root(t, "makes mounts")
	dir := t.TempDir()
	link, file := filepath.Join(dir, "resolv.conf"), filepath.Join(dir, "stub")
	write := func(path string) {
		t.Helper()
		if err := os.WriteFile(path, []byte("host's\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	write(file)
	if err := os.Symlink(file, link); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("sh", "-c", "cat $0; read go; cat $0; ls -A /sys/fs", link)
	var out strings.Builder
	cmd.Stdout = &out
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := (View{Texts: map[string]string{link: "ours\n"}}).Start(cmd); err != nil {
		t.Fatal(err)
	}
	write(file + ".new")
	if err := os.Rename(file+".new", file); err != nil {
		t.Fatal(err)
	}
	in.Close()
	if err := cmd.Wait(); err != nil || !strings.HasPrefix(out.String(), "ours\nours\n") || !strings.Contains(out.String(), "cgroup") {
		t.Errorf("%v, %q", err, out.String())
	}
	if b, err := os.ReadFile(link); err != nil || string(b) != "host's\n" {
		t.Errorf("the host sees %q, %v", b, err)
	}
}
