package lb

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"nodenet/internal/health"
	"nodenet/lb/nft"
	"nodenet/spec/word"
)

func fixFor(err error) string {
	switch {
	case errors.Is(err, nft.ErrNoPermission):
		return "run as root or with CAP_NET_ADMIN in this network namespace; if `nft list table inet nodenet` shows " +
			"the flag owner, end the program that it names; newer kernels refuse some rules in an unprivileged container"
	case errors.Is(err, nft.ErrNotSupported):
		return "load nf_tables, nft_nat, nft_masq, nft_fib_inet, nft_numgen, nft_hash and nft_reject_inet (kernel " +
			"5.9 or newer)"
	}
	return "see the log; the same change is retried every 10 seconds"
}

var (
	lbNotice      = health.Warning("lb-notice")
	fastTunnelOff = health.Warning("fast-tunnel-off")

	filtersOnly      = health.Failure("filters-only", health.NotApplied.Name)
	filtersNotLoaded = health.Failure("filters-not-loaded")
)

// Status reports the newest outcome.
func (b *LB) Status() health.Report {
	s := b.loop.Status()
	warnings := b.allWarnings()
	b.mu.Lock()
	defer b.mu.Unlock()
	s.Summary = fmt.Sprintf("%s, %s", word.Count(b.sizes[0], "service"), word.Count(b.sizes[1], "backend"))
	if !b.changed.IsZero() {
		s.Summary += ", applied " + ago(time.Since(b.changed)) + " ago"
	}
	b.filtered.addStatus(&s)
	b.addCacheStatus(&s)
	s.AddEach(lbNotice, warnings, "")
	s.Problems = append(s.Problems, b.refusals.current()...)
	b.AddStatus(&s)
	return s
}

func (f filterState) addStatus(s *health.Report) {
	switch {
	case f.err != nil:
		s.Add(filtersNotLoaded, "", "trust and policies are not applied, so no interface is created: "+oneLine(f.err),
			fixFor(f.err))
	case f.alone:
		s.Add(filtersOnly, "", "trust and policies are in force, but services, ports and masquerade are not updated", "")
	}
}

func oneLine(err error) string { return strings.ReplaceAll(err.Error(), "\n", "; ") }

func (b *LB) addCacheStatus(s *health.Report) {
	cache := b.cache.Status()
	switch {
	case cache.Off != nil:
		s.Summary += fmt.Sprintf(", flow cache off (%v)", cache.Off)
	case len(cache.Attached) > 0:
		s.Summary += ", flow cache on " + word.Count(len(cache.Attached), "link")
	case b.opt.Cache.FastTunnel && cache.TunnelOff == nil:
		s.Summary += ", fast_tunnel waits for traffic"
	}
	if cache.Share != "" {
		s.Summary += " (" + cache.Share + ")"
	}
	if cache.TunnelOff != nil {
		s.Add(fastTunnelOff, "", fmt.Sprintf("fast_tunnel is not in full use: %v", cache.TunnelOff),
			"remove the cause, or remove fast_tunnel from the Nodefile and restart; packets pass the tunnel's interface meanwhile")
	}
}

// allWarnings lists the problems that do not keep the balancer from working.
func (b *LB) allWarnings() []string {
	problems := b.loopback.Problems()
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Concat(b.strangerTexts(), b.warnings, problems)
}

// ago rounds a duration to what a person reads at a glance.
func ago(d time.Duration) string {
	switch {
	case d < time.Second:
		return fmt.Sprintf("%.1f ms", float64(d.Microseconds())/1000)
	case d < time.Minute:
		return fmt.Sprintf("%d s", int(d.Seconds()))
	}
	return d.Truncate(time.Second).String()
}
