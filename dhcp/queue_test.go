package dhcp

import (
	"slices"
	"strconv"
	"testing"
)

// Clients that wait delay no other one, and each is served in order.
func TestQueues(t *testing.T) {
	var q queues
	disk, served := make(chan struct{}), make(chan byte, backlog+2)
	q.start(func(r request) {
		if r.payload == nil || r.payload[0] == 0 {
			<-disk
		}
		if r.payload != nil {
			served <- r.payload[0]
		}
	})
	for i := range byte(backlog + 2) {
		if ok := q.add(request{payload: []byte{i}}, "slow"); ok != (i <= backlog) {
			t.Errorf("request %d of one client is taken: %t", i, ok)
		}
	}
	for i := range maxClients - 2 {
		q.add(request{}, strconv.Itoa(i))
	}
	if !q.add(request{payload: []byte{99}}, "quick") || <-served != 99 {
		t.Error("a client is not served before those that wait")
	}
	q.add(request{}, "last") // "quick" may have left
	if q.add(request{}, "one more") && q.add(request{}, "two more") {
		t.Error("no limit")
	}
	close(disk)
	var order []byte
	for range backlog + 1 {
		order = append(order, <-served)
	}
	if q.stop(); !slices.IsSorted(order) || q.add(request{}, "late") {
		t.Errorf("served %v, or after the stop", order)
	}
}

func TestLineTurnsAway(t *testing.T) {
	var l line
	l.enter()
	entered := make(chan bool)
	for range maxLine {
		go func() {
			ok := l.enter()
			if entered <- ok; ok {
				l.leave()
			}
		}()
	}
	if <-entered {
		t.Error("two are inside")
	}
	l.leave()
	for range maxLine - 1 {
		if !<-entered {
			t.Error("one that had room was turned away")
		}
	}
}
