// Package transfer lets other servers copy zones (RFC 5936) and notifies them of
// changes (RFC 1996).
package transfer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/config"
	"nodenet/dns/plugin"
	"nodenet/internal/base/reconcile"
	"nodenet/spec"
	"nodenet/spec/word"
)

// transfer is one directive.
type transfer struct {
	zones   plugin.Zones
	below   bool // also the zones below these
	anybody bool
	allowed []netip.Prefix
	notify  []netip.AddrPort
	source  netip.Addr

	log     *slog.Logger
	plugins []plugin.Named
	serials map[string]uint32 // by zone, as last notified; the runner's
}

const (
	lookEvery   = 5 * time.Second
	notifyTries = 3
	notifyWait  = 2 * time.Second
)

// Parse reads `transfer [ZONE...] { to ADDRESS...; source ADDRESS }`.
func Parse(s *plugin.Setup, d config.Directive) plugin.Plugin {
	t := &transfer{serials: make(map[string]uint32)}
	s.Read(d,
		plugin.Args("transfer [ZONE...]", func(args []string) (err error) {
			t.zones, err = s.ZonesOf(args)
			return err
		}),
		plugin.Args("to ADDRESS...|*", func(args []string) (err error) {
			for _, a := range args {
				err = errors.Join(err, t.to(a))
			}
			return err
		}),
		plugin.Value("source ADDRESS", &t.source, word.Addr),
	)
	if hasZonesBelow(s, t.zones) {
		t.below = s.Deviates("`transfer` covers only the zones that it names, not those below them")
	}
	if !t.anybody && len(t.allowed) == 0 {
		s.Errorf(d.Pos, "transfer: no server may copy the zones, write `transfer { to ADDRESS }`")
	}
	return t
}

// hasZonesBelow reports whether the block may serve a zone that lies below some zones, and is none of them.
func hasZonesBelow(s *plugin.Setup, zones plugin.Zones) bool {
	for _, d := range s.Server.Directives {
		names := d.Args
		switch {
		case d.Name == "auto":
			return true
		case d.Name == "file" && len(names) > 0:
			names = names[1:]
		case d.Name != "secondary":
			continue
		}
		served, _ := plugin.ParseZones(names) // that directive reports the error
		if len(names) == 0 {
			served = s.Zones
		}
		if slices.ContainsFunc(served, func(z string) bool { return zones.Match(z) != "" && zones.Match(z) != z }) {
			return true
		}
	}
	return false
}

// covers returns the zone of the directive that decides about the transfer of a zone, or "".
func (t *transfer) covers(zone string) string {
	if own := t.zones.Match(zone); own == zone || t.below {
		return own
	}
	return ""
}

// decides reports whether the directive has the longest zone for a transfer.
func (t *transfer) decides(zone string) bool {
	for other := range plugin.Select[*transfer](t.plugins) {
		if len(other.covers(zone)) > len(t.covers(zone)) {
			return false
		}
	}
	return t.Transfers(zone)
}

// Transfers reports whether the directive hands out a zone.
func (t *transfer) Transfers(zone string) bool { return t.covers(zone) != "" }

// to reads one argument of the option `to`.
func (t *transfer) to(text string) error {
	if text == "*" {
		t.anybody = true
		return nil
	}
	port := uint16(53)
	if ap, err := netip.ParseAddrPort(text); err == nil {
		text, port = ap.Addr().String(), ap.Port()
	}
	p, err := plugin.ParsePrefix(text)
	if err != nil {
		return err
	}
	t.allowed = append(t.allowed, p)
	if p.IsSingleIP() {
		t.notify = append(t.notify, netip.AddrPortFrom(p.Addr(), port))
	}
	return nil
}

// Attach implements plugin.Attacher.
func (t *transfer) Attach(e plugin.Env) { t.log, t.plugins = e.Logger, e.Plugins }

// content returns the records of a zone, the SOA first.
func (t *transfer) content(zone string) []wire.RR {
	for _, p := range t.plugins {
		if from, ok := p.Plugin.(plugin.Transferer); ok {
			if rrs, ok := from.Transfer(zone); ok && len(rrs) > 0 {
				return rrs
			}
		}
	}
	return nil
}

// Serve answers AXFR and IXFR. The answer may be larger than a message; the
// server splits it.
func (t *transfer) Serve(ctx context.Context, q *plugin.Query, next plugin.Handler) (*wire.Msg, error) {
	if q.Type != wire.TypeAXFR && q.Type != wire.TypeIXFR || !t.decides(q.Name) {
		return next(ctx, q)
	}
	q.Own, q.Source = true, "transfer"
	from := q.Client.Addr().Unmap().WithZone("")
	if !t.anybody && !spec.Within(from, t.allowed) {
		q.Explain(wire.ExtendedErrorCodeProhibited, "")
		return plugin.Refusal(wire.RcodeRefused), nil
	}
	rrs := t.content(q.Name)
	if rrs == nil {
		return plugin.Refusal(wire.RcodeNotAuth), nil
	}
	m := &wire.Msg{MsgHdr: wire.MsgHdr{Authoritative: true}}
	soa := rrs[0].(*wire.SOA)
	switch {
	case q.Type == wire.TypeIXFR && (!q.TCP || hasSerial(q.Msg, soa.Serial)):
		m.Answer = []wire.RR{soa} // the client has it all, or must come over TCP: RFC 1995 sections 2 and 4
	case !q.TCP:
		return plugin.Refusal(wire.RcodeRefused), nil
	default:
		m.Answer = slices.Concat(rrs, []wire.RR{soa})
		t.log.Info("zone copied", "zone", q.Name, "serial", soa.Serial, "records", len(rrs), "client", q.Client)
	}
	return m, nil
}

// hasSerial reports whether a client of IXFR has that version of the zone.
func hasSerial(m *wire.Msg, serial uint32) bool {
	for _, rr := range m.Ns {
		if soa, ok := rr.(*wire.SOA); ok {
			return soa.Serial == serial
		}
	}
	return false
}

// Run notifies the servers in `to` when a zone has a new serial.
func (t *transfer) Run(ctx context.Context) {
	if len(t.notify) == 0 {
		return
	}
	t.look(ctx)
	for reconcile.Sleep(ctx, lookEvery) {
		t.look(ctx)
	}
}

func (t *transfer) look(ctx context.Context) {
	for _, zone := range t.zones {
		rrs := t.content(zone)
		if rrs == nil {
			continue
		}
		serial := rrs[0].(*wire.SOA).Serial
		if old, known := t.serials[zone]; known && old == serial {
			continue
		}
		t.serials[zone] = serial
		for _, to := range t.notify {
			if err := t.sendNotify(ctx, zone, to); err != nil && ctx.Err() == nil {
				t.log.Warn("server not notified of the changed zone", "zone", zone, "to", to, "err", err)
			}
		}
	}
}

// sendNotify sends a NOTIFY and waits for its acknowledgement.
func (t *transfer) sendNotify(ctx context.Context, zone string, to netip.AddrPort) error {
	m := new(wire.Msg).SetNotify(zone)
	d := net.Dialer{}
	if t.source.IsValid() {
		d.LocalAddr = net.UDPAddrFromAddrPort(netip.AddrPortFrom(t.source, 0))
	}
	c := &wire.Client{Dialer: &d, Timeout: notifyWait}
	var last error
	for range notifyTries {
		r, _, err := c.ExchangeContext(ctx, m, to.String())
		if err == nil && r.Rcode == wire.RcodeSuccess {
			return nil
		}
		if last = err; err == nil {
			last = fmt.Errorf("it responds %s", wire.RcodeToString[r.Rcode])
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return last
}

// Skips implements plugin.Bystander.
func (t *transfer) Skips(_ string, qtype uint16) bool {
	return qtype != wire.TypeAXFR && qtype != wire.TypeIXFR
}
