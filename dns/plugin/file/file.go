// Package file serves zones from zone files (RFC 1035), and secondary zones.
package file

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/config"
	"nodenet/config/usertext"
	"nodenet/dns/plugin"
	"nodenet/internal/base/reconcile"
)

// file is one directive: a file that is read once for each of its zones, or the files of
// a directory.
type file struct {
	path   string
	zones  plugin.Zones  // that it may serve
	every  time.Duration // 0: read once
	fall   passOn
	dir    *directory // of `auto`; nil: there is one file, path
	env    plugin.Env
	served atomic.Pointer[served]
}

// passOn selects the names that a zone passes on to the next directive.
type passOn struct {
	plugin.Fall
	emptyNames bool // also empty non-terminals
	wildcards  bool // see zone.resolve
}

// compare sets what `coredns_compat` changes.
func (p *passOn) compare(s *plugin.Setup) {
	p.wildcards = s.Deviates("wildcards follow RFC 4592, and an alias to one stays in its zone")
	p.emptyNames = p.Set && s.Deviates("a zone passes on no name that has names below it")
}

// served are the zones that a directive has files for. Immutable.
type served struct {
	zones   plugin.Zones
	content map[string]*plugin.File[zone] // by origin
}

// Parse reads `file FILE [ZONE...] { reload DURATION; fallthrough [ZONE...] }`.
func Parse(s *plugin.Setup, d config.Directive) plugin.Plugin {
	f := &file{every: time.Minute}
	s.Read(d,
		plugin.Args("file FILE [ZONE...]", func(args []string) (err error) {
			f.path = s.Path(args[0])
			f.zones, err = s.ZonesOf(args[1:])
			return err
		}), f.options()...)
	f.fall.compare(s)
	return f
}

// options are those that `file` and `auto` share.
func (f *file) options() []plugin.Option {
	return []plugin.Option{
		plugin.Value("reload DURATION", &f.every, plugin.Seconds(0)),
		plugin.Bare("reload_by_mtime"), // every change of the file counts
		plugin.Fallthrough(&f.fall.Fall),
		plugin.Ignored("upstream", "names outside the zone are resolved by this server"),
		plugin.Refused("transfer", " is a directive of its own, write `transfer { to … }`"),
		plugin.Refused("no_reload", " is gone, write `reload 0`"),
	}
}

// Attach implements plugin.Attacher.
func (f *file) Attach(e plugin.Env) {
	f.env = e
	f.scan()
}

// Check implements plugin.Checker.
func (f *file) Check(e plugin.Env) {
	f.env = e
	files, _ := f.find()
	for _, origin := range slices.Sorted(maps.Keys(files)) {
		f.zoneFile(origin, files[origin]).Check(e)
	}
}

// scan serves the files that there are now. While the directory cannot be read, all stays as it was.
func (f *file) scan() {
	if files, complete := f.find(); complete || f.served.Load() == nil {
		f.serve(files)
	}
}

// find returns the paths of the zone files, by origin.
func (f *file) find() (files map[string]string, complete bool) {
	if f.dir != nil {
		files, err := f.dir.list(f.zones)
		f.env.Note("zone files in "+f.dir.path, err, "correct the directory; until then the known files are used")
		return files, err == nil
	}
	files = make(map[string]string)
	for _, origin := range f.zones {
		files[origin] = f.path
	}
	return files, true
}

// serve makes the files those that are served, by origin. Files that are served already
// stay as they are.
func (f *file) serve(files map[string]string) {
	old := f.served.Load()
	now := &served{content: make(map[string]*plugin.File[zone])}
	for origin, path := range files {
		now.zones = append(now.zones, origin)
		if old != nil && old.content[origin] != nil && old.content[origin].Path == path {
			now.content[origin] = old.content[origin]
			continue
		}
		now.content[origin] = f.zoneFile(origin, path)
		now.content[origin].Attach(f.env)
	}
	f.served.Store(now)
}

// zoneFile returns a zone file that is not read yet.
func (f *file) zoneFile(origin, path string) *plugin.File[zone] {
	return &plugin.File[zone]{
		Path: path, Kind: usertext.Zone, Every: f.every, Variant: origin,
		Skipped: func(z *zone) error {
			if f.isTransferred(origin) {
				return joinFlaws(z.flaws, z.checkTransfer())
			}
			return z.flaws
		},
		ParseIncluding: func(text []byte, stamps plugin.Stamps) (*zone, error) {
			return parse(text, origin, path, stamps)
		},
		Changed: func(old, now *zone) {
			attrs := []any{"zone", origin, "file", path, "serial", now.soa.Serial, "records", now.count}
			if old != nil && old.soa.Serial == now.soa.Serial {
				f.env.Logger.Warn("zone changed without a new serial, servers that copy it do not notice", attrs...)
			} else {
				f.env.Logger.Info("zone loaded", attrs...)
			}
		},
	}
}

// isTransferred reports whether a `transfer` of the block hands out a zone.
func (f *file) isTransferred(origin string) bool {
	for t := range plugin.Select[interface{ Transfers(string) bool }](f.env.Plugins) {
		if t.Transfers(origin) {
			return true
		}
	}
	return false
}

// HasZoneOf reports whether a name is in a zone that has a file.
func (f *file) HasZoneOf(name string) bool { return f.served.Load().zones.Match(name) != "" }

// OwnZones returns those that it may serve.
func (f *file) OwnZones() plugin.Zones { return f.zones }

// TakesAll reports whether no name of some zones goes on to the next directive.
func (f *file) TakesAll(zones plugin.Zones) bool {
	return f.dir == nil && !f.fall.Set && f.zones.Cover(zones)
}

// Run implements plugin.Runner.
func (f *file) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	ends := make(map[*plugin.File[zone]]context.CancelFunc)
	for {
		now := f.served.Load()
		for _, c := range now.content {
			if ends[c] == nil {
				own, end := context.WithCancel(ctx)
				ends[c] = end
				wg.Go(func() {
					c.Run(own)
					<-own.Done()
					c.Forget()
				})
			}
		}
		for c, end := range ends {
			if now.content[c.Variant] != c {
				end()
				delete(ends, c)
			}
		}
		if f.dir == nil || f.every == 0 {
			<-ctx.Done()
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-reconcile.Beat(f.every):
			f.scan()
		}
	}
}

func (f *file) Serve(ctx context.Context, q *plugin.Query, next plugin.Handler) (*wire.Msg, error) {
	now := f.served.Load()
	return authority{"file", now.zones, f.fall, now.zoneOf}.serve(ctx, q, next)
}

func (s *served) zoneOf(ctx context.Context, origin string) (z *zone, from string) {
	return s.content[origin].Wait(ctx), s.content[origin].Path
}

// authority answers from the zones of a directive.
type authority struct {
	directive string
	zones     plugin.Zones
	fall      passOn
	// zoneOf returns one of the zones, or nil, and for traces where it is from.
	zoneOf func(ctx context.Context, origin string) (z *zone, from string)
}

func (s authority) serve(ctx context.Context, q *plugin.Query, next plugin.Handler) (*wire.Msg, error) {
	origin := s.zones.Match(q.Name)
	if origin == "" || q.Class != wire.ClassINET {
		return next(ctx, q)
	}
	if q.Type == wire.TypeAXFR || q.Type == wire.TypeIXFR { // no `transfer` has taken it
		q.Own, q.Source = true, s.directive
		return plugin.Refusal(wire.RcodeRefused), nil
	}
	if q.Type == wire.TypeDS && q.Name == origin { // the parent zone has it, RFC 4035 section 3.1.4.1
		origin = cmp.Or(s.delegator(ctx, origin), origin)
	}
	z, from := s.zoneOf(ctx, origin)
	if z == nil {
		q.Own, q.Source = true, s.directive
		q.Explain(wire.ExtendedErrorCodeNotReady, "the zone "+origin+" is not loaded")
		return plugin.Refusal(wire.RcodeServerFailure), nil
	}
	a := z.resolve(q.Name, q.Type, q.DO, s.fall.wildcards)
	isEmpty := s.fall.emptyNames && a.empty
	if (a.Rcode == wire.RcodeNameError || isEmpty) && len(a.Answer) == 0 && s.fall.Passes(q.Name) {
		return next(ctx, q)
	}
	q.Own, q.Source = true, s.directive
	if q.Trace != nil {
		q.Record(plugin.Step{Plugin: s.directive, Decision: "looked up",
			Origin: fmt.Sprintf("%s, serial %d", from, z.soa.Serial)})
	}
	m := &a.Msg
	if m.Rcode == wire.RcodeServerFailure {
		q.Explain(wire.ExtendedErrorCodeOther, "alias chain is circular or too long")
	}
	if aliases := len(m.Answer); a.chase != "" {
		if err := q.Follow(ctx, m, a.chase); err != nil {
			return nil, fmt.Errorf("follow alias of %s: %w", q.Name, err)
		}
		if len(m.Answer) > aliases {
			m.Extra = nil // the glue of a referral that is not needed
		}
	}
	m.Ns = union(m.Ns, a.proofs)
	return m, nil
}

// delegator returns the origin of the served zone that delegates another one, or "".
func (s authority) delegator(ctx context.Context, child string) string {
	origin := s.zones.Match(parent(child))
	if origin == "" {
		return ""
	}
	if z, _ := s.zoneOf(ctx, origin); z == nil || z.names[child] == nil || z.names[child].sets[wire.TypeNS] == nil {
		return ""
	}
	return origin
}

// Holds implements plugin.Holder.
func (f *file) Holds(name string) bool {
	return f.served.Load().zones.Match(name) != "" && !f.fall.Passes(name)
}

// Transfer implements plugin.Transferer.
func (f *file) Transfer(origin string) ([]wire.RR, bool) {
	c := f.served.Load().content[origin]
	if c == nil {
		return nil, false
	}
	z := c.Wait(context.Background())
	if z == nil {
		return nil, false
	}
	return z.records(), true
}

// Skips implements plugin.Bystander.
func (f *file) Skips(name string, _ uint16) bool {
	return f.served.Load().zones.Match(name) == ""
}
