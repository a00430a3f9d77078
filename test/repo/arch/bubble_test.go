package arch

import (
	"os/exec"
	"strings"
	"testing"
)

// A bubble with two threads now and then crashes the race detector: see package bubble.
func TestBubblesAreSerialized(t *testing.T) {
	cmd := exec.Command("grep", "-rlE", "--include=*.go", `synctest\.Test\(`, ".")
	cmd.Dir = "../../.."
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("grep: %v", err)
	}
	for _, file := range strings.Fields(string(out)) {
		if file != "./test/harness/bubble/bubble.go" {
			t.Errorf("%s starts a bubble of synctest itself: call bubble.Test", file)
		}
	}
}
