package certs

import (
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"nodenet/internal/state"
	"nodenet/test/harness/pebble"
)

const day = 24 * time.Hour

// refuse answers with a problem and a Retry-After.
func refuse(status int, problem, retryAfter string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/problem+json")
		w.Header().Set("Retry-After", retryAfter)
		w.WriteHeader(status)
		fmt.Fprintf(w, `{"type": %q, "detail": "not\nnow"}`, problem)
	}
}

// TestWrongName: the authority makes at most five failed checks in any hour, whatever happens to the route and the
// daemon, and every node shows the first cause.
func TestWrongName(t *testing.T) {
	for _, tc := range []struct {
		name  string
		retry bool
		want  []int // minutes of the checks
	}{
		{name: "left alone", want: []int{0, 0, 5, 15, 35, 75}},
		{name: "added again each minute", retry: true, want: []int{0, 0, 1, 2, 3, 60, 60 + 1, 62, 63, 64}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			o := newOrders(t, pebble.Options{})
			o.wrong.Store(true)
			var checks []int
			start := time.Now()
			for minute := range 80 {
				// A busy machine must not move the checks to other minutes.
				o.c.Now = func() time.Time { return start.Add(time.Duration(minute) * time.Minute) }
				r := o.route(t, "wrong.example.com")
				if tc.retry {
					if err := o.c.Retry(t.Context(), r.Host); err != nil {
						t.Fatal(err)
					}
				}
				for o.pass(t, 0); len(checks) < int(o.checks.Load()); {
					checks = append(checks, minute)
				}
				wantFault(t, o.c, r.Host+", ordered by node1: the CA's check (http-01) failed")
				o.env.Put(state.Del(state.Cluster, state.KindIngress, r.Key()))
				o.restart()
				o.pass(t, 0)
				wantFault(t, o.c, "")
			}
			if !slices.Equal(checks, tc.want) {
				t.Errorf("checks in the minutes %v, want %v", checks, tc.want)
			}
			o.c.Now = func() time.Time { return start.Add(3 * day) }
			o.pass(t, 0)
			if left := o.c.vault.read(); left[historyPrefix+"wrong.example.com"] != nil {
				t.Error("the history stays for ever")
			}
		})
	}
}

// TestRetryAfter: no order is made before the time that the authority names, and its refusal hides no cause.
func TestRetryAfter(t *testing.T) {
	for name, refusal := range map[string]http.HandlerFunc{
		"limit":       refuse(429, acme.ProblemTypeRateLimited, "18000"),
		"maintenance": refuse(503, acme.ProblemTypeServerInternal, time.Now().Add(6*time.Hour).UTC().Format(http.TimeFormat)),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := newOrders(t, pebble.Options{})
			r := o.route(t, "a.example.com")
			o.wrong.Store(true)
			o.pass(t, 0)
			o.wrong.Store(false)
			o.answer("/order-plz", refusal)
			before := o.orders.Load()
			o.pass(t, time.Hour)
			wantFault(t, o.other, "check (http-01) failed")
			wantFault(t, o.other, "the last of 3 tries")
			o.answer("", nil)
			o.restart()
			if err := o.c.Retry(t.Context(), r.Host); err != nil {
				t.Fatal(err)
			}
			if o.pass(t, 4*time.Hour); o.orders.Load() != before+1 {
				t.Errorf("%d orders during the pause, want the refused one alone", o.orders.Load()-before)
			}
			o.pass(t, time.Hour+time.Minute)
			o.wantIssued(t, 1)
			wantFault(t, o.other, "")
		})
	}
}

// TestRenewal: a certificate is replaced when a third of its life is left, whatever has become of the account.
func TestRenewal(t *testing.T) {
	for name, change := range map[string]func(*testing.T, *orders){
		"same account": func(*testing.T, *orders) {},
		"another node's key": func(t *testing.T, o *orders) {
			_, key, _ := newKey()
			o.store(t, map[string][]byte{o.c.accountName() + ".key": key})
		},
		"damaged key": func(t *testing.T, o *orders) {
			o.store(t, map[string][]byte{o.c.accountName() + ".key": []byte("x")})
		},
		"closed account": func(t *testing.T, o *orders) {
			cl := o.c.newClient()
			defer cl.close()
			a, err := o.c.account(t.Context(), cl)
			if a.Status = acme.StatusDeactivated; err == nil {
				_, err = cl.UpdateAccount(t.Context(), a)
			}
			if err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := newOrders(t, pebble.Options{})
			o.route(t, "a.example.com")
			o.pass(t, 0)
			first, _ := o.c.publicOf("a.example.com")
			change(t, o)
			o.pass(t, 50*day)
			o.wantIssued(t, 1)
			o.pass(t, 11*day)
			o.pass(t, day) // by this clock the new one is old too, which must not start a loop
			o.wantIssued(t, 2)
			wantFault(t, o.other, "")
			if got, _ := o.other.publicOf("a.example.com"); got.Leaf.Equal(first.Leaf) {
				t.Error("the other node keeps the old certificate")
			}
		})
	}
}

// TestAdvice: the authority is asked again and again, and can bring a renewal forward, but not start a loop.
func TestAdvice(t *testing.T) {
	o := newOrders(t, pebble.Options{})
	questions := make(chan bool, 100)
	advise := func(in time.Duration) {
		at := time.Now().Add(in)
		o.answer("renewalInfo", func(w http.ResponseWriter, _ *http.Request) {
			questions <- true
			w.Header().Set("Content-Type", "application/json")
			w.Header().Set("Retry-After", "7200")
			fmt.Fprintf(w, `{"suggestedWindow": {"start": %q, "end": %q}}`, at.Format(time.RFC3339),
				at.Add(time.Hour).Format(time.RFC3339))
		})
	}
	advise(50 * day)
	o.route(t, "a.example.com")
	o.pass(t, 0)
	o.pass(t, 0)
	before := len(questions)
	advise(-2 * time.Hour)
	if o.pass(t, time.Hour); len(questions) != before {
		t.Error("a question before Retry-After")
	}
	o.wantIssued(t, 1)
	for range 4 {
		o.pass(t, 2*time.Hour)
		o.wantIssued(t, 2)
	}
	o.pass(t, earlyPause)
	o.wantIssued(t, 3)
}

// TestNoSilentExpiry: a node shows a certificate that nobody orders, even if no order has failed.
func TestNoSilentExpiry(t *testing.T) {
	o := newOrders(t, pebble.Options{})
	o.route(t, "a.example.com")
	for _, step := range []struct {
		after time.Duration
		order bool
		fault string
	}{
		{},
		{after: overdue, fault: "node1 has not ordered it yet"},
		{order: true},
		{after: 61 * day},
		{after: overdue, fault: "node1 has not ordered it yet"},
		{after: 20 * day, fault: "the present one expires on"},
		{after: 20 * day, fault: "the present one expired on"},
	} {
		if o.ahead.Add(int64(step.after)); step.order {
			o.pass(t, 0)
		}
		wantFault(t, o.other, step.fault)
	}
}
