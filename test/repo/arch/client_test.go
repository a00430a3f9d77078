package arch

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// The client is compiled once for each target, and the build tag alone does not reveal an import that needs Linux.
func TestClientLacksTheDaemon(t *testing.T) {
	out, err := exec.Command("go", "list", "-deps", "-tags", "client", module+"/cmd/nodectl").CombinedOutput()
	if err != nil {
		t.Fatalf("go list: %v: %s", err, out)
	}
	for _, unwanted := range []string{"github.com/vishvananda/netlink", "github.com/miekg/dns",
		"github.com/prometheus/client_golang/prometheus", module + "/internal/control"} {
		if slices.Contains(strings.Fields(string(out)), unwanted) {
			t.Errorf("the client depends on %s: see cmd/nodectl/README.md", unwanted)
		}
	}
}
