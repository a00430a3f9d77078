package services

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestGoExample runs the example of package api on a node.
func TestGoExample(t *testing.T) {
	program := filepath.Join(t.TempDir(), "example")
	build := exec.Command("go", "build", "-o", program, "nodenet/api/example")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	s := scenario.Up(t, lab.Options{Nodes: 1})
	s.Want(s.Run("node1", program), `^example\.default has the address 10\.\d+\.\d+\.\d+, and 1 of 1 backends are ready$`)
	s.Want(s.Run("node1", "nodectl service show example"), `192\.0\.2\.7`)
}
