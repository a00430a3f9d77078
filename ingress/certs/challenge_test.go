package certs

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"nodenet/test/harness/pebble"
)

func TestCheckStartsWhenTheNodesAreReady(t *testing.T) {
	for _, slow := range []string{"peer", "self"} {
		t.Run(slow, func(t *testing.T) {
			o := newOrders(t, pebble.Options{})
			r := o.route(t, "a.example.com")
			o.wrong.Store(true)
			catchUp := func() { o.wrong.Store(o.c.vault.read()[o.c.challengeName(r.Host)] == nil) }
			if slow == "peer" {
				o.c.SettlePeers = func(context.Context, time.Duration) { catchUp() }
			} else {
				o.c.Wait = func(context.Context, uint64) error { catchUp(); return nil }
			}
			o.pass(t, 0)
			o.wantIssued(t, 1)
			if n := o.checks.Load(); n != 1 {
				t.Errorf("%d checks, want 1", n)
			}
		})
	}
}

func TestTLSChallengeIgnoresTheTokenForHTTP(t *testing.T) {
	o := newOrders(t, pebble.Options{})
	r := o.route(t, "a.example.com")
	for kind, want := range map[string]bool{acme.ChallengeTypeHTTP01: false, acme.ChallengeTypeTLSALPN01: true} {
		ch := acme.Challenge{Type: kind, Identifier: acme.Identifier{Type: "dns", Value: r.Host}}
		o.store(t, map[string][]byte{o.c.challengeName(r.Host): encode(ch)})
		if cert, err := o.other.TLSChallenge(t.Context(), r.Host); (cert != nil) != want {
			t.Errorf("stored %s: responds %t, want %t: %v", kind, cert != nil, want, err)
		}
	}
}

func TestProblemDuringTheSecondCheck(t *testing.T) {
	o := newOrders(t, pebble.Options{})
	r := o.route(t, "a.example.com")
	o.wrong.Store(true)
	shown := make(chan string, 2)
	o.front.Store(new(func(_ http.ResponseWriter, req *http.Request) bool {
		if strings.HasPrefix(req.URL.Path, "/chalZ/") {
			shown <- string(o.other.vault.read()[failedPrefix+r.Host])
		}
		return false
	}))
	o.pass(t, 0)
	close(shown)
	<-shown
	if got := <-shown; !strings.Contains(got, "ordered by node1: ") || strings.Contains(got, "tries") {
		t.Errorf("%q, want the node's name and one cause", got)
	}
}
