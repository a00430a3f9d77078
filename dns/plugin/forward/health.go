package forward

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/internal/base/reconcile"
)

// Run keeps the list of upstreams up to date and probes those that are down.
func (f *Forward) Run(ctx context.Context) {
	defer func() {
		f.probes.Wait()
		for _, u := range f.all() {
			u.retire()
		}
	}()
	for _, h := range f.hosts {
		f.probes.Go(func() { f.watchHost(ctx, h) })
	}
	tested := make(map[*upstream]loopTest)
	var refresh time.Time
	for {
		if !time.Now().Before(refresh) {
			f.refresh()
			refresh = reconcile.Next(refreshEvery)
		}
		pause := time.Until(refresh)
		ups, inUse := f.all(), f.inUse()
		for _, u := range ups {
			u.closeIdle()
			test, known := tested[u]
			doubtful := u.down.Load() || u.suspect.Load()
			if doubtful || u.recursion.doubtful() || u.rtt.Load() == 0 && !known && slices.Contains(inUse, u) {
				f.probe(ctx, u)
			}
			if doubtful {
				pause = f.every
				test.failed = true
			}
			if f.loopTestDue(u, test) {
				test = loopTest{last: time.Now()}
				f.testLoop(ctx, u)
			}
			tested[u] = test
		}
		for u := range tested {
			if !slices.Contains(ups, u) {
				delete(tested, u)
			}
		}
		f.report(*f.upstreams.Load())
		f.reportDocker()
		t := time.NewTimer(pause)
		select {
		case <-ctx.Done():
			t.Stop()
			return
		case <-f.wake:
		case <-t.C:
		}
		t.Stop()
	}
}

func (f *Forward) problemKey() string { return "forward " + f.from + " in " + f.env.Block }

// report shows problems with the upstreams in the status.
func (f *Forward) report(ups []*upstream) {
	var looping, reason, fix string
	var down []string
	usable := make(map[string]bool) // one address of a host is enough
	for _, u := range ups {
		if !u.down.Load() {
			usable[u.String()] = true
		}
	}
	for _, u := range ups {
		switch name := u.String(); {
		case u.looping.Load():
			looping = name
		case !usable[name] && !slices.Contains(down, name):
			down = append(down, name)
			if err := u.reason.Load(); err != nil && u.secure { // such as a wrong certificate or path
				reason = fmt.Sprintf(" (%v)", *err)
				fix = certificateFix(*err)
			}
		}
	}
	switch {
	case looping != "":
		f.env.Note(f.problemKey(), fmt.Errorf("upstream %s sends queries back to this node, it is not used", looping),
			"forward to a server outside of this node")
	case len(ups) == 0 && (f.starting.Load() > 0 || f.unresolved()): // watchHost reports it
		f.env.Note(f.problemKey(), nil, "")
	case len(ups) == 0:
		f.env.Note(f.problemKey(), errors.New("no upstream"), "name a server outside of this node in "+f.targets())
	case len(usable) == 0:
		f.env.Note(f.problemKey(), errors.New("no upstream answers"+reason),
			cmp.Or(fix, "check that they can be reached: "+f.targets()))
	case len(down) > 0:
		f.env.Note(f.problemKey(), plugin.AsNotice(fmt.Errorf("no response from %s, so the other upstreams are used%s",
			strings.Join(down, ", "), reason)), fix)
	default:
		f.env.Note(f.problemKey(), nil, "")
	}
}

// certificateFix returns the fix for a certificate that is not valid now or for an upstream's address, or "".
func certificateFix(err error) string {
	if isOutOfDate(err) {
		return "check this node's clock with `timedatectl`; until it is set, only the names of time servers resolve"
	}
	if wrong, ok := errors.AsType[x509.HostnameError](err); ok {
		if _, err := netip.ParseAddr(wrong.Host); err == nil {
			return "add the name in the certificate to the address as %NAME, like tls://9.9.9.9%dns.quad9.net"
		}
	}
	return ""
}

// targets lists the targets as in the file.
func (f *Forward) targets() string {
	var out []string
	for _, t := range f.to {
		out = append(out, t.String())
	}
	return strings.Join(out, " ")
}

// probe asks a trivial question in the background; any answer counts.
func (f *Forward) probe(ctx context.Context, u *upstream) {
	if !u.probing.CompareAndSwap(false, true) {
		return
	}
	u.silent.Store(true) // not in the goroutine, which may begin after an answer has come
	f.probes.Go(func() {
		defer u.probing.Store(false)
		ctx, cancel := context.WithTimeout(ctx, probeTimeout)
		defer cancel()
		m := new(wire.Msg)
		m.SetQuestion(f.probeName, wire.TypeNS)
		m.RecursionDesired = !f.probeNoRec
		r, err := u.exchange(ctx, m, f.forceTCP)
		switch {
		case err == nil:
			f.answered(u, r.Rcode)
			u.recursion.probed(r.Rcode)
		case errors.Is(context.Cause(ctx), context.Canceled): // our own doing
		case !u.silent.Load(): // some servers answer names and not probes
		default:
			if u.fails.Add(1)%64 == 0 || !u.down.Load() { // seldom, because each new text is logged
				u.reason.Store(&err)
			}
			if f.failing(u) && u.down.CompareAndSwap(false, true) {
				u.edns.works.Store(false) // another server may come back
				f.env.Logger.Warn("dns upstream does not respond", "upstream", u.String(), "err", err)
				f.wakeUp()
			}
		}
	})
}

// answered makes an upstream usable again.
func (f *Forward) answered(u *upstream, rcode int) {
	u.recursion.responded(rcode)
	if u.fails.Load() == 0 && !u.suspect.Load() && !u.silent.Load() {
		return
	}
	u.silent.Store(false)
	u.fails.Store(0)
	u.suspect.Store(false)
	if u.down.CompareAndSwap(true, false) {
		f.env.Logger.Info("dns upstream is back", "upstream", u.String())
		f.wakeUp()
	}
}

// failed counts a query without an answer in time. Only a probe marks an upstream as
// down: the name may take so long.
func (f *Forward) failed(u *upstream) {
	u.fails.Add(1)
	if f.maxFails > 0 && !u.suspect.Swap(true) {
		for _, o := range *f.upstreams.Load() {
			if u.host != "" && o.host == u.host { // its addresses tend to fail together
				o.suspect.Store(true)
			}
		}
		f.wakeUp()
	}
}

// failing reports whether an upstream has failed more often in a row than is
// allowed.
func (f *Forward) failing(u *upstream) bool { return f.maxFails > 0 && u.fails.Load() >= f.maxFails }

func (f *Forward) wakeUp() {
	select {
	case f.wake <- struct{}{}:
	default:
	}
}

// Refresh finds the upstreams again at once, because Env.IsOwn has other results.
func (f *Forward) Refresh() { f.refresh() }

// refresh reads the certificates and makes the list of upstreams from the targets,
// keeping those that it has.
func (f *Forward) refresh() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.env.Note(f.problemKey()+" tls", f.dial.load(),
		"correct the files in the directive `tls`; until then the last good ones are used")
	known := f.all()
	r := &routes{listed: f.resolveTargets(f.to, plugin.RouteDefault)}
	list := f.upstreamsOf(r.listed, &known)
	if slices.ContainsFunc(r.listed, func(t target) bool { return t.stub }) {
		r.behind = f.resolveTargets(f.to, plugin.RouteDirect)
		r.direct = f.upstreamsOf(r.behind, &known)
	}
	if slices.ContainsFunc(r.direct, (*upstream).loops) { // the stub cannot be told to avoid that server
		list = r.direct
	}
	if len(f.readDocker()) > 0 {
		r.docker = f.upstreamsOf(f.resolveTargets(f.to, plugin.RouteDocker), &known)
	}
	f.upstreams.Store(&list)
	f.routes.Store(r)
	f.flushForFiles(r)
	now := f.all()
	for _, u := range known {
		if !slices.Contains(now, u) {
			u.retire()
		}
	}
}

// flushForFiles empties the cache when files name other servers than before, as when a VPN connects: those may have
// other names. Without any server the cache stays, to bridge the outage.
func (f *Forward) flushForFiles(r *routes) {
	now := slices.Concat(r.listed, r.behind)
	for _, u := range r.docker {
		now = append(now, u.target)
	}
	now = slices.DeleteFunc(now, func(t target) bool { return t.host != "" }) // its addresses are one server
	if len(now) == 0 || slices.Equal(now, f.cached) {
		return
	}
	if f.cached != nil && f.cache != nil {
		f.cache.Flush()
	}
	f.cached = now
}

// upstreamsOf returns the upstreams of targets. It takes them from known, or adds them there.
func (f *Forward) upstreamsOf(targets []target, known *[]*upstream) (list []*upstream) {
	for _, t := range targets {
		same := func(u *upstream) bool { return u.target == t }
		if f.isOwn(t.addr) || slices.ContainsFunc(list, same) {
			continue
		}
		if i := slices.IndexFunc(*known, same); i >= 0 {
			list = append(list, (*known)[i])
			continue
		}
		count := f.metrics.queries.WithLabelValues
		u := &upstream{target: t, expire: f.expire, dial: &f.dial, idle: make(chan idleConn, f.dial.idle),
			successes: count(t.label(), "NOERROR"), nameErrors: count(t.label(), "NXDOMAIN")}
		if t.path != "" {
			u.doh = newDoH(u)
		} else if t.secure {
			u.dot = &dot{up: u}
		}
		list = append(list, u)
		*known = append(*known, u)
	}
	return list
}

// isOwn reports whether an upstream is this block itself.
func (f *Forward) isOwn(addr netip.AddrPort) bool { return f.env.IsOwn(addr, f.from) }

// Upstream is a server that queries are forwarded to.
type Upstream struct {
	Addr    netip.AddrPort
	Name    string // of a host or URL, without secrets; empty: it is given by its address
	Healthy bool
	Looping bool          // it sends queries back to this node and is not used
	RTT     time.Duration // smoothed; 0: not measured
}

// Upstreams returns the state of the servers. A host appears once, with a healthy address if it has one.
func (f *Forward) Upstreams() (out []Upstream) {
	for _, u := range f.inUse() {
		loops := u.loops() && !slices.Contains(f.routes.Load().docker, u)
		s := Upstream{Addr: u.addr, Healthy: !u.down.Load() && !loops, Looping: loops, RTT: time.Duration(u.rtt.Load())}
		if u.host != "" || u.path != "" {
			s.Name = u.String()
		}
		if last := len(out) - 1; last < 0 || u.host == "" || out[last].Name != s.Name {
			out = append(out, s)
		} else if !out[last].Healthy {
			out[last] = s
		}
	}
	return out
}
