package scenario

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"nodenet/config"
	"nodenet/internal/base/backoff"
)

// The faults of this file and of conntrack.go leave a node half working.
// Each lasts until repair is called, or the test ends.

// DropInSwitch lets the LAN's switch drop the frames that match one of some nft expressions. Its ports are named after
// the nodes, and "rtr". No node can see this in its own configuration.
func (s *Scenario) DropInSwitch(matches ...string) (repair func()) {
	s.t.Helper()
	nft := "ip netns exec " + s.name + "-lan nft "
	s.Run(Machine, fmt.Sprintf("%s'table bridge gray { chain c { type filter hook forward priority 0; %s drop; }; }'",
		nft, strings.Join(matches, " drop; ")))
	return func() { s.Run(Machine, nft+"delete table bridge gray") }
}

// Between matches the frames from one node to another. The next functions take a port of the switch, or a set of them.
func Between(from, to int) string { return fmt.Sprintf("iifname node%d oifname node%d", from, to) }

// Tunnel matches the tunnel's packets to a node. With encryption, gossip then has only its TCP connections.
func Tunnel(node string, encrypted bool) string {
	port := 4789
	if encrypted {
		port = config.DefaultSyncPort
	}
	return fmt.Sprintf("oifname %s udp dport %d", node, port)
}

// Gateway matches the frames between a node and the router.
func Gateway(node string) []string {
	return []string{"iifname " + node + " oifname rtr", "iifname rtr oifname " + node}
}

// Loss matches a random 20 % of a node's frames in each direction.
func Loss(node string) []string {
	const fifth = " numgen random mod 5 == 0"
	return []string{"iifname " + node + fifth, "oifname " + node + fifth}
}

// BondLink matches the half of the flows to a node that takes link 0 or 1 of a bond. The daemons' own ports are on
// link 1. The second bit of the source port decides, because Linux prefers even ports for TCP connections.
func BondLink(node string, link int) string {
	return fmt.Sprintf("oifname %s meta l4proto { tcp, udp } th sport & 2 == %d", node, 2*link)
}

// FlapLink takes a node's link down for 3 s and up for 3 s, again and again.
func (s *Scenario) FlapLink(node int) (repair func()) {
	name := s.Lab.Node(node).Name
	heal := func() error { return s.Lab.Heal(name, "") }
	cut := func() error { return s.Lab.Cut(name, "", false) }
	stop := s.cycle(3*time.Second, cut, heal)
	return func() {
		stop()
		s.must(heal())
	}
}

// cycle calls the steps in turn, with a pause after each, until stop is called or the test ends.
func (s *Scenario) cycle(pause time.Duration, steps ...func() error) (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			if err := steps[i%len(steps)](); err != nil {
				s.t.Errorf("keep up a fault: %v", err)
				return
			}
			backoff.Sleep(ctx, pause)
		}
	})
	stop = func() {
		cancel()
		running.Wait()
	}
	s.t.Cleanup(stop)
	return stop
}

func (s *Scenario) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}
