package plugin

import (
	"context"
	"time"

	"nodenet/dns/batch"
	"nodenet/dns/plugin/packed"
)

// A plain question is answered without the chain if possible, on any transport. The responder asks the
// plugins of the block in their order: each is a Bystander, a Filter, a Responder, a Cache, a Completer
// or a Relay. Any other plugin ends that path, and the chain answers. Both ways send the same bytes.

// Verdict is what becomes of a question at one plugin.
type Verdict uint8

const (
	Next     Verdict = iota // the plugin takes no part
	ToChain                 // only Serve can tell
	Answered                // an answer of no length: only Serve can write it
	Denied                  // Answered, and the name has no address here
)

// Expecter predicts the verdict on a question for another name.
type Expecter interface{ Expect(name string) Verdict }

// Responder is a plugin with packed answers.
type Responder interface {
	// Respond writes an answer and returns its length.
	Respond(*packed.Writer) (int, Verdict)
	Expecter
}

// Prefetcher is a Responder that looks up the names of a batch together, so
// that the loads which miss the processor's caches overlap.
type Prefetcher interface{ Prefetch(*packed.Batch) }

// Filter is a plugin that withholds some names from some clients.
type Filter interface {
	// Block writes the response to a query for such a name, and returns its length.
	Block(*packed.Writer) (int, Verdict)
	// Passes reports whether Serve would leave alone the response of n bytes that another plugin has written.
	Passes(w *packed.Writer, n int) bool
}

// Cache is a plugin that keeps the answers of those behind it.
type Cache interface {
	// Respond is that of a Responder, for a name that no plugin of the block
	// holds. Next: the answer may be kept.
	Respond(*packed.Writer) (int, Verdict)
	// Keep stores the answer to a relayed question before it is sent, and sets the
	// TTLs of its records to those for the next client.
	Keep(*packed.Question, *packed.Answer, time.Time)
	// Flush drops all answers.
	Flush()
}

// Completer is a plugin that finds more for a name without an address.
type Completer interface {
	// Complete writes what Serve found earlier for the same question. With 0 it
	// reports whether Serve may find something.
	Complete(*packed.Writer, Expecter) (n int, further bool)
	// Claims reports whether Serve may replace an answer of the plugins behind it.
	Claims(*packed.Writer) bool
}

// Relay is a plugin that sends questions on to other servers.
type Relay interface {
	// Forwards reports whether the queries for a name are its own, and not those of the next plugin.
	Forwards(name string) bool
	// Relay sends on a question that belongs to the client. out has the sockets
	// that the caller flushes. False: only Serve can do it.
	Relay(ctx context.Context, q *packed.Question, now time.Time, c Client, out *batch.Flushes) bool
}

// Client waits for the answer to a question that was relayed. One of its
// methods is called, once, unless Reply returns false.
type Client interface {
	// Reply answers. False: the answer does not fit, or a Filter objects.
	Reply(a *packed.Answer, now time.Time, out *batch.Flushes) bool
	// Chain lets the chain answer. What ctx carries reaches Serve.
	Chain(ctx context.Context)
}
