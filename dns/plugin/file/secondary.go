package file

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"

	wire "github.com/miekg/dns"

	"nodenet/config"
	"nodenet/config/usertext/tsigkey"
	"nodenet/dns/plugin"
	"nodenet/internal/base/reconcile"
	"nodenet/spec/word"
)

const (
	defaultTransferRecords = 1_000_000
	parallelTransfers      = 4 // of one directive
)

// Secondary is one directive `secondary`: zones that are transferred from primaries.
type Secondary struct {
	zones      plugin.Zones
	primaries  []netip.AddrPort
	keyName    string     // empty: no TSIG
	source     netip.Addr // invalid: as the kernel chooses
	maxRecords int
	fall       passOn

	env       plugin.Env
	replicas  map[string]*replica // by origin; immutable
	transfers chan struct{}       // a semaphore
}

// ParseSecondary reads `secondary [ZONE...] { transfer from ADDRESS...; … }`.
func ParseSecondary(p *plugin.Setup, d config.Directive) plugin.Plugin {
	s := &Secondary{maxRecords: defaultTransferRecords, replicas: make(map[string]*replica),
		transfers: make(chan struct{}, parallelTransfers)}
	p.Read(d,
		plugin.Args("secondary [ZONE...]", func(args []string) (err error) {
			s.zones, err = p.ZonesOf(args)
			return err
		}),
		plugin.Args("transfer from ADDRESS...", func(args []string) error {
			if args[0] != "from" {
				return fmt.Errorf("%s: write `transfer from ADDRESS` here, and `transfer { to ADDRESS }` as a directive "+
					"of its own", args[0])
			}
			more, err := plugin.Each(args[1:], plugin.ParseServer)
			s.primaries = append(s.primaries, more...)
			return err
		}),
		plugin.Value("key NAME", &s.keyName, func(name string) (string, error) { return wire.CanonicalName(name), nil }),
		plugin.Value("source ADDRESS", &s.source, word.Addr),
		plugin.Number("max_records NUMBER", &s.maxRecords, 1, maxRecords),
		plugin.Fallthrough(&s.fall.Fall),
		plugin.Ignored("upstream", "names outside the zone are resolved by this server"),
		plugin.Refused("catalog", " zones are not supported, list the member zones"),
	)
	s.fall.compare(p)
	if !hasDirective(d.Block, "transfer") {
		p.Errorf(d.Pos, "secondary: no primary, write `secondary { transfer from ADDRESS }`")
	}
	if s.keyName != "" && !hasDirective(p.Server.Directives, "tsig") {
		p.Errorf(d.Pos, "secondary: the server block has no keys, add `tsig { secrets FILE }`")
	}
	for _, origin := range s.zones {
		s.replicas[origin] = &replica{of: s, origin: origin, file: savedName(p, origin),
			notified: make(chan struct{}, 1), restored: make(chan struct{})}
	}
	return s
}

func hasDirective(list []config.Directive, name string) bool {
	return slices.ContainsFunc(list, func(d config.Directive) bool { return d.Name == name })
}

// Attach implements plugin.Attacher. It takes over the zones from before a reload.
func (s *Secondary) Attach(e plugin.Env) {
	s.env = e
	for old := range plugin.Select[*Secondary](e.Running()) {
		for origin, r := range s.replicas {
			if o := old.replicas[origin]; o != nil && o.file == r.file {
				r.version.Store(o.version.Load())
			}
		}
	}
}

// Check implements plugin.Checker.
func (s *Secondary) Check(e plugin.Env) {
	s.env = e
	if _, err := s.key(); !errors.Is(err, errKeyFile) { // `tsig` reports that
		e.Note("secondary", err, "")
	}
}

// Run implements plugin.Runner.
func (s *Secondary) Run(ctx context.Context) {
	removeExpired(s.env.StateDir)
	var wg sync.WaitGroup
	for _, r := range s.replicas {
		wg.Go(func() { r.run(ctx) })
	}
	wg.Wait()
}

// keyring is the directive `tsig`.
type keyring interface {
	Key(name string) (tsigkey.Key, bool)
	Faulty() bool
}

var errKeyFile = errors.New("a key file of `tsig` is unusable")

// key returns the key for the primaries; nil: none is used. The error does not quote the name, in case it is a secret.
func (s *Secondary) key() (*tsigkey.Key, error) {
	if s.keyName == "" {
		return nil, nil
	}
	missing := errors.New("`tsig` has no key with the name in `key`")
	for keys := range plugin.Select[keyring](s.env.Plugins) {
		if k, ok := keys.Key(s.keyName); ok {
			return &k, nil
		}
		if keys.Faulty() {
			missing = errKeyFile
		}
	}
	return nil, missing
}

// Notify handles a NOTIFY (RFC 1996) and returns its response code: NOTIMP if it is for none of the zones. key is the
// name of the key that signed it, or empty.
func (s *Secondary) Notify(q *plugin.Query, key string) (rcode int) {
	r := s.replicas[q.Name]
	if r == nil || q.Type != wire.TypeSOA || q.Class != wire.ClassINET {
		return wire.RcodeNotImplemented
	}
	sentIt := func(p netip.AddrPort) bool { return p.Addr().WithZone("") == q.Client.Addr().Unmap() }
	if !slices.ContainsFunc(s.primaries, sentIt) && (key == "" || key != s.keyName) {
		return wire.RcodeRefused
	}
	reconcile.Wake(r.notified)
	return wire.RcodeSuccess
}

// Serve implements plugin.Plugin.
func (s *Secondary) Serve(ctx context.Context, q *plugin.Query, next plugin.Handler) (*wire.Msg, error) {
	return authority{"secondary", s.zones, s.fall, s.zoneOf}.serve(ctx, q, next)
}

// zoneOf returns a zone unless it has expired. At the start it waits for the saved copy.
func (s *Secondary) zoneOf(ctx context.Context, origin string) (z *zone, from string) {
	r := s.replicas[origin]
	if r.version.Load() == nil {
		select {
		case <-r.restored:
		case <-ctx.Done():
		}
	}
	if v := r.current(); v != nil {
		return v.zone, v.source
	}
	return nil, ""
}

// Holds implements plugin.Holder.
func (s *Secondary) Holds(name string) bool { return s.zones.Match(name) != "" && !s.fall.Passes(name) }

// Skips implements plugin.Bystander.
func (s *Secondary) Skips(name string, _ uint16) bool { return s.zones.Match(name) == "" }

// Transfer implements plugin.Transferer.
func (s *Secondary) Transfer(origin string) ([]wire.RR, bool) {
	if r := s.replicas[origin]; r != nil {
		if v := r.current(); v != nil {
			return v.records(), true
		}
	}
	return nil, false
}

// HasZoneOf reports whether a name is in one of the zones.
func (s *Secondary) HasZoneOf(name string) bool { return s.zones.Match(name) != "" }

// OwnZones returns those that it copies.
func (s *Secondary) OwnZones() plugin.Zones { return s.zones }

// TakesAll reports whether no name of some zones goes on to the next directive.
func (s *Secondary) TakesAll(zones plugin.Zones) bool { return !s.fall.Set && s.zones.Cover(zones) }
