package certs

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"slices"
	"strings"
	"time"

	"nodenet/internal/base/backoff"
)

// history is what became of the orders for a host name. It is in the tables, so that the pauses last when a route
// comes and goes, a daemon restarts, or another node orders.
type history struct {
	Directory string      `json:"directory"`           // of the authority that all of this is about
	Checks    []time.Time `json:"checks,omitempty"`    // of the host name that have not succeeded, in the last hour
	Challenge string      `json:"challenge,omitempty"` // the type to try first
	// RetryAfter is when the authority allows the next order.
	RetryAfter time.Time `json:"retryAfter,omitzero"`
	Failure    failure   `json:"failure,omitzero"`
	// Record is the name that had the TXT record in the last order, after CNAMEs.
	Record string    `json:"record,omitempty"`
	cached time.Time // see cacheEnd

	Issued  time.Time `json:"issued,omitzero"`
	Early   bool      `json:"early,omitempty"` // the last order was made because of Renewal
	Renewal renewal   `json:"renewal,omitzero"`
}

// failure describes the orders that have failed in a row.
type failure struct {
	Count int           `json:"count"`
	First string        `json:"first"` // cause; later ones are often its consequences, such as a limit
	Last  string        `json:"last"`
	Node  string        `json:"node"`            // that made the last
	Setup string        `json:"setup,omitempty"` // its acme_dns and acme_eab: others end the pause
	At    time.Time     `json:"at"`
	Pause time.Duration `json:"pause"` // after At
}

// These prefixes and a host name make the names of values. The second has a failure as text, which all nodes show.
const (
	historyPrefix = "order/"
	failedPrefix  = "failed/"
)

// Let's Encrypt allows five failed checks of a name in an hour (letsencrypt.org/docs/rate-limits), and blocks a name
// that keeps failing more than once a day. A wrong name is checked twice at once, then after 5, 15, 35 and 75 minutes.
const (
	maxChecks   = 5
	checkPeriod = time.Hour
)

var (
	checkRetries = backoff.Policy{First: 5 * time.Minute, Most: 24 * time.Hour} // after a failed check
	orderRetries = backoff.Policy{First: time.Minute, Most: 6 * time.Hour}      // after other failures
)

// clockSlack is how far a stored time may be ahead. Beyond it, a wrong clock has written it, and it does not count.
const clockSlack = 10 * time.Minute

func (c *Certs) historyOf(values map[string][]byte, host string) history {
	h, now := decode[history](values[historyPrefix+host]), c.Now()
	if h.Directory != c.directory() {
		h = history{Directory: c.directory()}
	}
	h.cached = c.cacheEnd(values, c.recordsOf(host, &h)...)
	ahead := func(t time.Time) bool { return t.After(now.Add(clockSlack)) }
	h.Checks = slices.DeleteFunc(h.Checks, func(t time.Time) bool { return now.Sub(t) >= checkPeriod || ahead(t) })
	if ahead(h.Failure.At) {
		h.Failure.At, h.RetryAfter = time.Time{}, time.Time{}
	}
	if ahead(h.Issued) {
		h.Issued = time.Time{}
	}
	return h
}

func (c *Certs) saveHistory(ctx context.Context, host string, h *history) error {
	var text []byte
	if h.Failure.Count > 0 {
		text = []byte(h.fault(host))
	}
	return c.vault.write(ctx, map[string][]byte{historyPrefix + host: encode(h), failedPrefix + host: text})
}

// next returns when the next order may be made.
func (h *history) next() time.Time {
	return slices.MaxFunc([]time.Time{h.backoffEnd(), h.cached}, time.Time.Compare)
}

// backoffEnd is next without the wait for the CA's DNS cache.
func (h *history) backoffEnd() time.Time {
	times := []time.Time{h.RetryAfter, h.Failure.At.Add(h.Failure.Pause)}
	if n := len(h.Checks); n >= maxChecks {
		times = append(times, h.Checks[n-maxChecks].Add(checkPeriod))
	}
	return slices.MaxFunc(times, time.Time.Compare)
}

// fail notes a failed order. While a certificate is valid, several more tries fit into the rest of its life.
func (h *history) fail(cause string, retries backoff.Policy, old *tls.Certificate, now time.Time) {
	f := &h.Failure
	f.Count, f.At, f.First, f.Last = f.Count+1, now, cmp.Or(f.First, cause), cause
	f.Pause = retries.Next(f.Pause)
	if old != nil && now.Before(old.Leaf.NotAfter) {
		f.Pause = min(f.Pause, max(old.Leaf.NotAfter.Sub(now)/4, retries.First))
	}
}

// fault describes the failure.
func (h *history) fault(host string) string {
	f := &h.Failure
	text := fmt.Sprintf("certificate for %s, ordered by %s: %s", host, f.Node, f.First)
	if f.Last != f.First {
		text += fmt.Sprintf("; the last of %d tries: %s", f.Count, f.Last)
	}
	if h.next().IsZero() {
		return text
	}
	return text + ": next try at " + h.next().UTC().Format(time.DateTime) + " UTC"
}

// causeOf returns the error of an order on one line.
func causeOf(err error) string {
	return fmt.Sprintf("%.1000s", strings.Join(strings.FieldsFunc(err.Error(), func(r rune) bool { return r <= ' ' }), " "))
}

// Retry ends the pause after failed orders for a host name. The authority's limits still apply, and its DNS cache
// delays the order by a minute at most.
func (c *Certs) Retry(ctx context.Context, host string) error {
	h := c.historyOf(c.vault.read(), host)
	if h.Failure.Count == 0 {
		return nil
	}
	h.Failure.Pause, h.Failure.At = 0, c.Now()
	if soon := c.Now().Add(shortCache + cacheSlack); h.cached.After(soon) {
		if err := c.setCacheEnd(ctx, &h, soon, c.recordsOf(host, &h)...); err != nil {
			return err
		}
	}
	return c.saveHistory(ctx, host, &h)
}
