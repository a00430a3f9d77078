// Package loop finds upstreams that send the server's own queries back to it.
package loop

import (
	"context"
	"crypto/rand"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"

	wire "github.com/miekg/dns"

	"nodenet/config"
	"nodenet/dns/plugin"
)

// Loop is one directive. It recognizes questions that were sent as probes.
type Loop struct {
	probes sync.Map // name → *atomic.Pointer[netip.Addr]: the client from which it came back
}

// Parse reads `loop`.
func Parse(s *plugin.Setup, d config.Directive) plugin.Plugin {
	s.Read(d, plugin.Bare("loop"))
	return new(Loop)
}

// Probe makes a unique question, for a random name below zone. back returns the client from which
// the question has arrived here, or nil; end stops waiting for it.
func (l *Loop) Probe(zone string) (m *wire.Msg, back func() *netip.Addr, end func()) {
	name := plugin.Under("loop-"+strings.ToLower(rand.Text()), zone)
	hit := new(atomic.Pointer[netip.Addr])
	l.probes.Store(name, hit)
	m = new(wire.Msg)
	m.SetQuestion(name, wire.TypeHINFO)
	return m, hit.Load, func() { l.probes.Delete(name) }
}

// Skips implements plugin.Bystander.
func (l *Loop) Skips(_ string, qtype uint16) bool { return qtype != wire.TypeHINFO }

// Serve implements plugin.Plugin.
func (l *Loop) Serve(ctx context.Context, q *plugin.Query, next plugin.Handler) (*wire.Msg, error) {
	if q.Type == wire.TypeHINFO {
		if hit, ok := l.probes.Load(q.Name); ok {
			hit.(*atomic.Pointer[netip.Addr]).Store(new(q.Client.Addr().Unmap()))
			q.Source = "loop"
			return plugin.Refusal(wire.RcodeRefused), nil
		}
	}
	return next(ctx, q)
}
