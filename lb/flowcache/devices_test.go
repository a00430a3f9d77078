package flowcache

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestChoose(t *testing.T) {
	var cs counters
	now, devices := time.Now(), make([]device, mostDevices+1)
	for i := range devices {
		devices[i] = device{index: i, name: fmt.Sprint("port", i), packets: 1e9}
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
		devices[0].packets += step.first * seconds
		for i := range devices[1:] {
			devices[1+i].packets += step.others * seconds
		}
		if got := cs.choose(devices, now); len(got) != step.chosen || (got[0] != "") != step.withFirst {
			t.Errorf("%s: chose %v", step.what, got)
		}
	}
}

func TestEligible(t *testing.T) {
	h := newHost(t)
	for _, step := range [][2]string{
		{"true", "a b c far"},
		{"ip link add other type bridge; ip link set dev c master other", "a b far"},
		{"tc qdisc add dev a ingress", "b far"},
		{"tc qdisc add dev br root pfifo", "far"},
		{"tc qdisc add dev far clsact", ""},
	} {
		h.sh(step[0])
		devices, err := eligible(Devices{Bridges: []string{"br"}, Tunnels: []string{"far"}})
		h.must(err)
		var names []string
		for _, d := range devices {
			names = append(names, d.name)
		}
		if got := strings.Join(names, " "); got != step[1] {
			t.Errorf("after %s: %q, want %q", step[0], got, step[1])
		}
	}
}
