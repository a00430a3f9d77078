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
	"nodenet/test/needs"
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
	costs := make([][2][]time.Duration, len(changes))
	for size, nodes := range []int{50, 5000} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			p := simulate(up(t, 1, widePods)[0], nodes)
			p.connect()
			var profiled sync.WaitGroup
			defer profiled.Wait()
			profiled.Go(func() { p.profile("profile?seconds=10", t.Name()) })
			for row, c := range changes {
				for i := range *each {
					begin := p.cpu()
					c.make(p, i)
					costs[row][size] = append(costs[row][size], p.restFor(20*time.Millisecond)-begin)
				}
				t.Logf("%s: median %s, mean %.2f ms", c.name, median(costs[row][size]), meanMillis(costs[row][size]))
			}
			p.verify()
		})
	}
	if t.Failed() || len(costs[0][0]) == 0 || len(costs[0][1]) == 0 {
		return
	}
	fmt.Println("| change | median CPU, 50 nodes | 5000 nodes | ratio | mean, 50 nodes | 5000 nodes |\n|---|---|---|---|---|---|")
	for row, c := range costs {
		fmt.Printf("| %s | %.2f ms | %.2f ms | %s | %.2f ms | %.2f ms |\n", changes[row].name,
			median(c[0]).Seconds()*1000, median(c[1]).Seconds()*1000, ratio(c), meanMillis(c[0]), meanMillis(c[1]))
	}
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

func meanMillis(list []time.Duration) (mean float64) {
	for _, d := range list {
		mean += d.Seconds() * 1000 / float64(len(list))
	}
	return mean
}
