package growth

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/internal/base/netns"
	"nodenet/lb/nft"
	"nodenet/spec"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/paired"
)

// changes are the rows of the table. The first has no change: it shows what the daemon's timers add to the others.
var changes = []struct {
	name string
	make func(p *peers, i int)
}{
	{"none", func(*peers, int) {}},
	{"a peer's new endpoint behind a service", func(p *peers, i int) {
		before := p.generation()
		p.write(p.store, putEndpoint(0, endpointsPerNode+i, i))
		p.await(func() bool { return p.generation() != before })
	}},
	{"a peer's new block", func(p *peers, i int) {
		p.write(p.store, putBlock(0, 1+i))
		p.await(func() bool { return p.routed(1 + i) })
	}},
	{"`service add`", func(p *peers, i int) {
		_, err := api.Post[api.Service](p.Context(), p.client, api.PathServices, spec.Service{Name: fmt.Sprint("new", i), Namespace: "default",
			Selector: map[string]string{"app": fmt.Sprint("web", i)}, Ports: []spec.ServicePort{{Protocol: "tcp", Port: 80}}})
		p.must(err)
	}},
	{"`attach`, address only", func(p *peers, i int) {
		_, err := p.client.Attach(p.Context(), api.AttachRequest{Attachment: spec.Attachment{ID: fmt.Sprint("c", i),
			Labels:     map[string]string{"app": fmt.Sprint("web", i)},
			Interfaces: []spec.Interface{{Name: "eth0", Network: "pods", Mode: spec.ModeIPAM}}}})
		p.must(err)
	}},
}

// TestOneChange measures a daemon's CPU time for one change among 50 nodes and among 5000.
func TestOneChange(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-growth")
	}
	fmt.Println("| build | change | median CPU, 50 nodes | 5000 nodes | ratio | mean, 50 nodes | 5000 nodes |")
	for _, build := range paired.Builds() {
		var millis [2][][]float64 // by size and change
		for size, nodes := range []int{50, 5000} {
			t.Run(fmt.Sprint(nodes), func(t *testing.T) { millis[size] = measureChanges(upWith(t, build, 1, widePods)[0], nodes) })
		}
		for row := range min(len(millis[0]), len(millis[1])) {
			few, many := millis[0][row], millis[1][row]
			ratio := ""
			if row > 0 { // most repeats of the first cost nothing
				ratio = paired.Of(many, few).String()
			}
			fmt.Printf("| %s | %s | %.2f ms | %.2f ms | %s | %.2f ms | %.2f ms |\n", build.Name, changes[row].name,
				paired.Median(few), paired.Median(many), ratio, mean(few), mean(many))
		}
	}
}

// measureChanges returns the milliseconds of CPU for each repeat of each change.
func measureChanges(d *daemon, nodes int) [][]float64 {
	p := simulate(d, nodes)
	p.connect()
	var profiled sync.WaitGroup
	defer profiled.Wait()
	profiled.Go(func() { p.profile("profile?seconds=10", d.Name()) })
	millis := make([][]float64, len(changes))
	for row, c := range changes {
		for i := range *each {
			begin := p.cpu()
			c.make(p, i)
			millis[row] = append(millis[row], 1000*(p.restFor(20*time.Millisecond)-begin).Seconds())
		}
	}
	p.verify()
	return millis
}

// verify makes sure that the changes arrived, and that the daemon still used the other peers' endpoints.
func (p *peers) verify() {
	s, err := p.client.Service(p.Context(), fmt.Sprint("new", *each-1))
	p.must(err)
	if s.Ready != backendsPerService+2 {
		p.Errorf("%d backends are ready, want %d: if the peers were withdrawn, lower -figures.changes", s.Ready, backendsPerService+2)
	}
}

// await waits until a peer's change is in the kernel. A daemon that was busy a moment ago applies it later.
func (p *peers) await(done func() bool) {
	for end := time.Now().Add(time.Minute); !done(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			p.Fatal("the change does not reach the kernel")
		}
	}
}

func (p *peers) routed(block int) bool {
	prefix := peerBlock(0, block).String()
	out, err := p.lab.Exec(p.Context(), p.node.Name, "ip", "route", "show", prefix)
	return err == nil && strings.Contains(out, prefix)
}

// generation counts the node's nftables transactions.
func (p *peers) generation() (g uint32) {
	p.must(netns.In(p.node.Netns, func() error {
		k, err := nft.OpenKernel()
		if err != nil {
			return err
		}
		defer func() { _ = k.Close() }()
		g, err = k.Generation()
		return err
	}))
	return g
}

func mean(values []float64) (sum float64) {
	for _, v := range values {
		sum += v
	}
	return sum / float64(len(values))
}
