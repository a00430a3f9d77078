package word

import (
	"strings"
	"testing"
)

func TestNearest(t *testing.T) {
	known := []string{"network", "node", "service", "services", "publish"}
	for word, want := range map[string]string{
		"netwrok": "network", "NETWORK": "network", "nod": "node", "servics": "service", "servicess": "services",
		"pub": "", "": "", "x": "", "example": "", strings.Repeat("n", 100): "",
	} {
		if got := Nearest(word, known); got != want {
			t.Errorf("Nearest(%q) = %q, want %q", word, got, want)
		}
	}
}

// The parser calls it for each block, also of a valid file.
func TestNearestDoesNotAllocate(t *testing.T) {
	known := []string{"secret", "forward", "proxy", "services"}
	if n := testing.AllocsPerRun(10, func() { Nearest("service", known) }); n != 0 {
		t.Errorf("%v allocations, want none", n)
	}
}
