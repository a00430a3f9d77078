package setup

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

func TestDockerDNSHasEveryOption(t *testing.T) {
	root := t.TempDir()
	file := filepath.Join(root, "etc/default/docker")
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		t.Fatal(err)
	}
	text := "#DOCKER_OPTS=\"--dns 8.8.8.8\"\nDOCKER_OPTS=\"--dns 10.96.0.10 --dns=192.0.2.53 --dns-search lan\"\n"
	if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(DockerDNS(root)); got != "[10.96.0.10 192.0.2.53]" {
		t.Errorf("servers %s", got)
	}
}
