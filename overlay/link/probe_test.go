package link

import (
	"net"
	"testing"

	"nodenet/test/harness/needs"
)

func TestProbe(t *testing.T) {
	needs.Root(t, "makes a network namespace")
	before, err := net.Interfaces()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range Probe() {
		if f.Err != nil {
			t.Errorf("%s: %v", f.Name, f.Err)
		}
	}
	after, err := net.Interfaces()
	if err != nil {
		t.Fatal(err)
	}
	if len(after) != len(before) {
		t.Errorf("%d interfaces after the probe, %d before", len(after), len(before))
	}
}
