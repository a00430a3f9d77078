// Package autopath walks a client's search path on the server: the first
// question of the path gets the answer that the whole path would have found.
package autopath

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/config"
	"nodenet/config/usertext"
	"nodenet/dns/plugin"
)

// autopath is one directive. Its answers are put together of answers that the
// cache may keep each by itself; the whole is never kept, as it belongs to
// one client's path.
type autopath struct {
	zones    plugin.Zones
	file     plugin.File[plugin.ResolvConf] // search path of all clients; without a path: ask
	ask      string                         // the plugin that has the client's path
	searcher plugin.Searcher
	compat   bool // all types are completed, within the block
}

// Parse reads `autopath [ZONE...] RESOLV-CONF|@PLUGIN`.
func Parse(s *plugin.Setup, d config.Directive) plugin.Plugin {
	a := &autopath{file: plugin.File[plugin.ResolvConf]{Kind: usertext.ResolvConf, Every: 5 * time.Second,
		Parse: parseSearch, Skipped: func(c *plugin.ResolvConf) error { return c.Skipped.Skipped() }}}
	s.Read(d, plugin.Args("autopath [ZONE...] RESOLV-CONF|@cluster", func(args []string) (err error) {
		last := len(args) - 1
		name, ok := strings.CutPrefix(args[last], "@")
		switch {
		case !ok:
			a.file.Path = s.Path(name)
		case name == "cluster" || name == "kubernetes":
			a.ask = "cluster"
		default:
			return fmt.Errorf("@%s: this directive has no search paths, write @cluster", name)
		}
		a.zones, err = s.ZonesOf(args[:last])
		return err
	}))
	a.compat = s.Deviates("`autopath` completes only A and AAAA queries, and through all blocks")
	return a
}

// Attach implements plugin.Attacher.
func (a *autopath) Attach(e plugin.Env) {
	for _, p := range e.Plugins {
		if s, ok := p.Plugin.(plugin.Searcher); ok && p.Name == a.ask {
			a.searcher = s
		}
	}
	if a.file.Path != "" {
		a.file.Attach(e)
	} else if a.searcher == nil {
		e.Note("autopath in "+e.Block, errNoSearcher(a.ask), "write the directive `"+a.ask+"` into the same block")
	}
}

type errNoSearcher string

func (e errNoSearcher) Error() string {
	return "there is no " + string(e) + " in the block that has search paths"
}

// Check implements plugin.Checker.
func (a *autopath) Check(e plugin.Env) { a.file.Check(e) }

// Run implements plugin.Runner.
func (a *autopath) Run(ctx context.Context) {
	if a.file.Path != "" {
		a.file.Run(ctx)
	}
}

// parseSearch reads a resolv.conf(5), of which only the search path is used.
func parseSearch(text []byte) (*plugin.ResolvConf, error) {
	return new(plugin.ParseResolvConf(text)), nil
}

func (a *autopath) path(ctx context.Context, q *plugin.Query) []string {
	if a.searcher != nil {
		return a.searcher.Search(q.Client.Addr().Unmap())
	}
	if p := a.file.Wait(ctx); p != nil {
		return p.Search
	}
	return nil
}

func (a *autopath) Serve(ctx context.Context, q *plugin.Query, next plugin.Handler) (*wire.Msg, error) {
	if a.Skips(q.Name, q.Type) || q.Depth > 0 {
		return next(ctx, q)
	}
	search := a.path(ctx, q)
	if len(search) == 0 || !plugin.InZone(search[0], q.Name) || q.Name == search[0] {
		return next(ctx, q)
	}
	base := strings.TrimSuffix(q.Name, search[0])
	if a.compat {
		return searchInBlock(ctx, q, base, search, next)
	}
	first, err := next(ctx, q)
	if err != nil || first == nil || first.Rcode != wire.RcodeNameError {
		return first, err
	}
	for _, s := range append(search[1:len(search):len(search)], ".") {
		name := base + s
		if s == "." {
			name = base
		}
		if _, ok := wire.IsDomainName(name); !ok {
			continue
		}
		r, err := q.Lookup(ctx, name, q.Type)
		if err != nil || r == nil {
			continue
		}
		q.Record(plugin.Step{Plugin: "autopath", Decision: "tried", Name: name, Type: q.Type,
			Rcode: wire.RcodeToString[r.Rcode]})
		// No data is an answer too: a name that exists ends the search.
		if r.Rcode != wire.RcodeSuccess {
			continue
		}
		q.Own, q.Source = true, "autopath"
		return &wire.Msg{Ns: r.Ns, Answer: q.Alias(name, r.Answer, 3600)}, nil
	}
	return first, nil
}

// searchInBlock walks a path as CoreDNS does: only NXDOMAIN, the SERVFAIL of `hosts` or `template`, and a name outside
// the block's zone files continue it.
func searchInBlock(ctx context.Context, q *plugin.Query, base string, search []string, next plugin.Handler) (
	first *wire.Msg, err error,
) {
	for i, zone := range append(slices.Clip(search), "") {
		ask := q.With(base+zone, q.Type, q.Class)
		ask.Own = false
		if _, ok := wire.IsDomainName(ask.Name); !ok {
			continue
		}
		r, err := next(ctx, ask)
		if err != nil {
			return nil, err
		}
		if r == nil {
			continue
		}
		if i == 0 {
			first = r
			q.Merge(ask)
		}
		if r.Rcode == wire.RcodeNameError || r.Rcode == wire.RcodeServerFailure && ask.Own {
			continue
		}
		q.Merge(ask)
		if i > 0 && len(r.Answer) > 0 {
			alias := q.Alias(r.Answer[0].Header().Name, nil, r.Answer[0].Header().Ttl)
			r.Answer = append(alias, r.Answer...)
		}
		return r, nil
	}
	return first, nil
}

// Skips implements plugin.Bystander.
func (a *autopath) Skips(name string, qtype uint16) bool {
	return a.zones.Match(name) == "" || !a.compat && qtype != wire.TypeA && qtype != wire.TypeAAAA
}
