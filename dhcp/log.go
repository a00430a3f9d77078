package dhcp

import (
	"context"
	"log/slog"

	"github.com/insomniacslk/dhcp/dhcpv4"
)

// logOutcome logs new leases, faults, and the first of the requests that find a pool full. The rest is for debugging.
func (s *Server) logOutcome(ctx context.Context, from *listener, sc *Scope, m *dhcpv4.DHCPv4, out *outcome) {
	switch full := out.action == dropExhausted; {
	case out.action == dropFault:
		s.log(ctx, slog.LevelWarn, "dhcp request not answered", sc, m, slog.Any("err", out.err))
	case out.granted:
		s.log(ctx, slog.LevelInfo, "dhcp lease", sc, m, slog.Any("addr", out.addr), slog.String("name", hostnameOf(m)))
	case full && !from.full.Swap(true):
		s.log(ctx, slog.LevelWarn, "dhcp has no address for a machine, nor for others after it", sc, m,
			slog.Any("err", out.err))
	default:
		from.full.Store(full || from.full.Load() && out.action != actOffer)
		if s.opt.Logger.Enabled(ctx, slog.LevelDebug) { // the attributes allocate
			s.log(ctx, slog.LevelDebug, "dhcp", sc, m, slog.Any("type", m.MessageType()),
				slog.String("action", string(out.action)), slog.Any("addr", out.addr), slog.Any("err", out.err))
		}
	}
}

// log writes a line about a request, with its network and client.
func (s *Server) log(ctx context.Context, level slog.Level, text string, sc *Scope, m *dhcpv4.DHCPv4,
	more ...slog.Attr) {
	attrs := make([]slog.Attr, 0, 6) // a constant capacity stays on the stack
	attrs = append(attrs, slog.String("network", sc.Network), slog.String("mac", m.ClientHWAddr.String()))
	s.opt.Logger.LogAttrs(ctx, level, text, append(attrs, more...)...)
}
