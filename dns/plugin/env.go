package plugin

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	wire "github.com/miekg/dns"
	"github.com/prometheus/client_golang/prometheus"

	"nodenet/dns/plugin/packed"
	"nodenet/dns/precedence"
	"nodenet/internal/health"
)

// Env is what surrounds a plugin: its server block and the server. The zero
// value discards logs and metrics and knows nothing.
type Env struct {
	Logger *slog.Logger
	// Registry receives metrics. Equal metrics of several blocks are one; see
	// Register.
	Registry prometheus.Registerer
	Block    string // the block's name in messages
	Zones    Zones  // of the block
	// ResolvConf is read wherever a directive names /etc/resolv.conf; empty: that file.
	ResolvConf string
	// Docker is that of this host; nil: its containers are clients like any other.
	Docker Docker
	// Plugins are those of the block, in order; complete before any Attach.
	Plugins []Named
	// Running returns the plugins of all blocks in service. During Attach, these are the ones from before the reload.
	Running func() []Named
	// StateDir is the node's state directory; empty: nothing is saved.
	StateDir string
	// Files are shared by all blocks; see File.
	Files *Files
	// Note shows a lasting problem in the server's status; a nil error clears
	// it.
	Note func(what string, err error, fix string)
	// IsOwn reports whether an address is a socket of this server whose
	// queries for a zone would come to the same block again.
	IsOwn func(addr netip.AddrPort, zone string) bool
	// IsNode reports whether an address is one of this host or of another node, or a floating IP of the nodes.
	IsNode func(netip.Addr) bool
	// Clients tells what the cluster knows of addresses now; nil: nothing.
	Clients func() packed.Clients
	// Decide asks the table of precedence. For any zone but the cluster's, all names are the world's.
	Decide func(ctx context.Context, zone string, q precedence.Query) precedence.Decision
	// Panicked counts and logs a panic of a goroutine that goes on.
	Panicked func(where string, err any)
	// LatestTime returns the latest time that is known to have passed, which a wrong clock may be behind. Nil: time.Now.
	LatestTime func() time.Time
}

// Problem is an error for Env.Note that has its own code in the status.
type Problem struct {
	Code *health.Code
	Err  error
}

func (p Problem) Error() string { return p.Err.Error() }

// Filled returns the Env with everything that a plugin may call.
func (e Env) Filled() Env {
	if e.Logger == nil {
		e.Logger = slog.New(slog.DiscardHandler)
	}
	if e.Note == nil {
		e.Note = func(string, error, string) {}
	}
	if e.Running == nil {
		e.Running = func() []Named { return nil }
	}
	if e.Files == nil {
		e.Files = new(Files)
	}
	if e.IsOwn == nil {
		e.IsOwn = func(netip.AddrPort, string) bool { return false }
	}
	if e.IsNode == nil {
		e.IsNode = func(netip.Addr) bool { return false }
	}
	if e.Clients == nil {
		e.Clients = func() packed.Clients { return nil }
	}
	if e.Decide == nil {
		e.Decide = func(context.Context, string, precedence.Query) precedence.Decision { return precedence.Decision{} }
	}
	if e.LatestTime == nil {
		e.LatestTime = time.Now
	}
	if e.Panicked == nil {
		e.Panicked = func(where string, err any) { e.Logger.Error("panic in "+where, "err", fmt.Sprint(err)) }
	}
	return e
}

// Register returns c, or the equal collector that another block registered
// before it.
func Register[C prometheus.Collector](r prometheus.Registerer, c C) C {
	if r == nil {
		return c
	}
	var dup prometheus.AlreadyRegisteredError
	if err := r.Register(c); errors.As(err, &dup) {
		if old, ok := dup.ExistingCollector.(C); ok {
			return old
		}
	}
	return c
}

// Counter is a Prometheus counter that can be read.
type Counter struct {
	atomic.Uint64
	prometheus.CounterFunc
}

// NewCounter returns the counter of that name, which blocks share.
func NewCounter(r prometheus.Registerer, name, help string) *Counter {
	c := new(Counter)
	c.CounterFunc = prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help},
		func() float64 { return float64(c.Load()) })
	return Register(r, c)
}

// Holds reports whether any of some plugins answers a name from own data.
func Holds(holders []Holder, name string) bool {
	return slices.ContainsFunc(holders, func(h Holder) bool { return h.Holds(name) })
}

// Refusal is an answer that has nothing but a code.
func Refusal(rcode int) *wire.Msg {
	return &wire.Msg{MsgHdr: wire.MsgHdr{Rcode: rcode}}
}
