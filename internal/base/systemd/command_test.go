package systemd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestCommandOf(t *testing.T) {
	file := filepath.Join(t.TempDir(), "docker")
	if err := os.WriteFile(file, []byte("# OPTS=--comment\nOPTS=\"--dns 192.0.2.1 \\\n --debug\"\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	got := commandOf(`ExecStart={ path=/usr/bin/dockerd ; argv[]=/usr/bin/dockerd -H fd:// $OPTS $MORE $NONE ; ignore_errors=no ; pid=7 }
Environment=OPTS=--replaced "MORE=--mtu 1400"
EnvironmentFiles=/missing (ignore_errors=yes)
EnvironmentFiles=` + file + " (ignore_errors=yes)")
	if want := "/usr/bin/dockerd|-H|fd://|--dns|192.0.2.1|--debug|--mtu|1400"; strings.Join(got, "|") != want {
		t.Errorf("%q, want %s", got, want)
	}
	if got := commandOf("Environment="); got != nil {
		t.Errorf("a unit that is not installed: %q", got)
	}
}
