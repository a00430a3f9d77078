package host

import (
	"os"
	"path/filepath"
	"testing"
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
		if got := configuredBelow(root, Forwarding4); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
