package scenario

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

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
