package flowcache

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestChoose(t *testing.T) {
	var cs counters
	now := time.Now()
	packets := map[string]uint64{}
	for i := range mostDevices + 1 {
		packets[fmt.Sprint("port", i)] = 1e9
	}
	for _, step := range []struct {
		what          string
		after         time.Duration
		first, others uint64 // packets a second
		chosen        int
		withFirst     bool
	}{
		{"packets of the past do not count", 0, 0, 0, 0, false},
		{"little traffic", lookEvery, busyRate - 1, 1, 0, false},
		{"the others are busy", lookEvery, 0, busyRate, mostDevices, false},
		{"a little busier displaces none", lookEvery, 2 * busyRate, busyRate, mostDevices, false},
		{"much busier does", lookEvery, 5 * busyRate, busyRate, mostDevices, true},
		{"a pause", lookEvery, 1, 0, mostDevices, true},
		{"a long one", linger, busyRate, 0, 1, true},
	} {
		now = now.Add(step.after)
		seconds := uint64(step.after.Seconds())
		for name := range packets {
			rate := step.others
			if name == "port0" {
				rate = step.first
			}
			packets[name] += rate * seconds
		}
		got := cs.busy(packets, now)
		got = got[:min(len(got), mostDevices)]
		cs.choose(got)
		if len(got) != step.chosen || slices.Contains(got, "port0") != step.withFirst {
			t.Errorf("%s: chose %v", step.what, got)
		}
	}
}

func TestEligible(t *testing.T) {
	h := newHost(t)
	for _, step := range [][2]string{
		{"true", "a b c far"},
		{"ip link add other type bridge; ip link set dev c master other", "a b far"},
		{"ethtool -K br tx off", "far"},
		{"ethtool -K br tx on", "a b far"},
		{"tc qdisc add dev a ingress", "b far"},
		{"tc qdisc add dev br root pfifo", "far"},
		{"tc qdisc add dev far clsact", ""},
	} {
		h.sh(step[0])
		devices, err := eligible(allLinks, []string{"a", "b", "br", "c", "far", "gone", "lo"})
		h.must(err)
		if got := strings.Join(slices.Sorted(maps.Values(devices)), " "); got != step[1] {
			t.Errorf("after %s: %q, want %q", step[0], got, step[1])
		}
	}
}
