// Package cni measures the plugin beside the reference plugins bridge and host-local.
package cni

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"nodenet/internal/base/netns"
	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/paired"
	"nodenet/test/harness/scenario"
)

var figures = flag.Bool("figures", false, "measure")

func TestMain(m *testing.M) { scenario.Main(m) }

const (
	inTurn     = 60 // containers one after another
	inParallel = 50 // containers at the same time
	rounds     = 8  // of those
)

// plugin is a program with its configuration.
type plugin struct {
	name, path, conf string
	add, del, crowd  []time.Duration
}

// TestFigures: how long a runtime waits for ADD and DEL. The plugins take turns, so that
// what else the machine does concerns both.
func TestFigures(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-cni")
	}
	reference := cmp.Or(os.Getenv("CNI_PATH"), "/usr/lib/cni")
	if _, err := os.Stat(reference + "/bridge"); err != nil {
		needs.Missing(t, "the reference plugins (package containernetworking-plugins): "+err.Error())
	}
	ours, err := exec.LookPath("nodenet")
	if err != nil {
		t.Fatal(err)
	}
	s := scenario.Up(t, lab.Options{Nodes: 1, Nodefile: "network pods 10.244.0.0/16 {\n    block 22\n    masquerade\n}\n"})
	b := bench{T: t, node: s.Lab.Node(1), paths: reference}
	plugins := []*plugin{
		{name: "nodenet", path: ours, conf: `{"cniVersion": "1.0.0", "name": "pods", "type": "nodenet"}`},
		{name: "bridge, host-local", path: reference + "/bridge", conf: fmt.Sprintf(`{"cniVersion": "1.0.0", "name": "ref", "type": "bridge",
			"bridge": "cni0", "isDefaultGateway": true, "ipMasq": true,
			"ipam": {"type": "host-local", "subnet": "10.55.0.0/16", "dataDir": %q}}`, filepath.Join(s.Dir(), "leases"))},
	}
	for i := range inParallel {
		s.Netns(netnsName(i))
	}
	for round := range inTurn {
		for _, p := range plugins {
			p.add = append(p.add, b.call(p, "ADD", round%inParallel))
			p.del = append(p.del, b.call(p, "DEL", round%inParallel))
		}
	}
	for range rounds {
		for _, p := range plugins {
			p.crowd = append(p.crowd, b.all(p, "ADD")...)
			b.all(p, "DEL")
		}
	}
	row := func(what string, of func(*plugin) []time.Duration, part float64) {
		times := [2]time.Duration{}
		for i, p := range plugins {
			d := slices.Sorted(slices.Values(of(p)))
			times[i] = d[int(part*float64(len(d)-1))]
		}
		ratio := float64(times[0]) / float64(times[1])
		t.Logf("| %-36s | %7.1f ms | %7.1f ms | %.2f × |", what, ms(times[0]), ms(times[1]), ratio)
	}
	t.Logf("| %-36s | %-10s | %-10s | %-6s |", "", plugins[0].name, "reference", "ratio")
	inPairs := func(what string, ours, theirs []time.Duration) {
		a, b := millis(ours), millis(theirs)
		t.Logf("| %-36s | %7.1f ms | %7.1f ms | × %s |", what, paired.Median(a), paired.Median(b), paired.Of(a, b))
	}
	inPairs("ADD, one after another, median", plugins[0].add, plugins[1].add)
	inPairs("DEL, one after another, median", plugins[0].del, plugins[1].del)
	row(fmt.Sprintf("ADD, %d in parallel, 99th percentile", inParallel), func(p *plugin) []time.Duration { return p.crowd }, 0.99)
}

func ms(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

func millis(times []time.Duration) (out []float64) {
	for _, d := range times {
		out = append(out, ms(d))
	}
	return out
}

func netnsName(i int) string { return fmt.Sprintf("cni%d", i) }

type bench struct {
	*testing.T
	node  *lab.Node
	paths string
}

// call runs a plugin for a container as a runtime on the node does, and returns how long
// the runtime waits.
func (b *bench) call(p *plugin, verb string, i int) (took time.Duration) {
	err := netns.In(b.node.Netns, func() error {
		cmd := exec.Command(p.path)
		cmd.Env = append(os.Environ(), "CNI_COMMAND="+verb, "CNI_CONTAINERID="+netnsName(i), "CNI_NETNS=/run/netns/"+netnsName(i), "CNI_IFNAME=eth0",
			"CNI_PATH="+b.paths, "NODENET_SOCKET="+b.node.Socket)
		cmd.Stdin = strings.NewReader(p.conf)
		begin := time.Now()
		out, err := cmd.CombinedOutput()
		took = time.Since(begin)
		if err != nil {
			return fmt.Errorf("%s %s: %w: %s", p.name, verb, err, out)
		}
		return nil
	})
	if err != nil {
		b.Error(err)
	}
	return took
}

// all runs a plugin for all containers at the same time.
func (b *bench) all(p *plugin, verb string) []time.Duration {
	times := make([]time.Duration, inParallel)
	var wg sync.WaitGroup
	for i := range times {
		wg.Go(func() { times[i] = b.call(p, verb, i) })
	}
	wg.Wait()
	return times
}
