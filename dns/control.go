package dns

import (
	"context"
	"math"
	"net/netip"
	"slices"
	"time"

	"nodenet/config"
	"nodenet/dns/plugin"
	"nodenet/dns/plugin/cluster"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/state"
)

// desired is the data that the server must answer from, and the addresses that
// blocks without `bind` listen on.
type desired struct {
	view  *state.View // nil: none yet
	addrs []netip.Addr
}

// tick is how often interfaces named by `bind` are looked at, and the query rate
// is measured.
const tick = reconcile.Poll

// Run serves until ctx ends; then it returns nil, after the lameduck period
// of `health`. It may be called once.
func (s *Server) Run(ctx context.Context) error {
	// Queries and runners outlive ctx by the lameduck period.
	background, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	s.background = background
	for _, b := range s.live.Load().blocks {
		b.start(background)
	}
	s.lastLoad, s.sampled, s.began = time.Now(), time.Now(), time.Now()
	s.running.Store(true)
	_ = s.loop.Run(ctx) // has no errors to return
	s.drain()
	s.running.Store(false)
	s.closeAll() // queries in flight still need their upstreams
	cancel()
	s.lists.Wait()
	s.pool.stop()
	for _, b := range s.live.Load().blocks {
		s.end(b)
	}
	return nil
}

// pass makes zones, server blocks and sockets those that are desired.
func (s *Server) pass(_ context.Context, d desired, why reconcile.Why) (again time.Duration, err error) {
	now := time.Now()
	reloaded, reload := s.reload(now)
	blocks, ended := s.follow(d.view, reloaded)
	if reloaded || !slices.Equal(d.addrs, s.summarized) {
		s.summarize(blocks, d.addrs)
	}
	s.derive(blocks, d)
	if s.opt.Trust != nil && why != reconcile.Changed {
		s.opt.Trust.Refresh()
	}
	s.updateNearby(d.addrs)
	s.publish(blocks, d.addrs)
	s.lists.Derive(s.background, d.view, anyFilters(blocks)) // downloads resolve by the new blocks
	for _, b := range ended {
		s.closing.Go(func() { s.end(b) }) // a runner may be reading a large file
	}
	retry := s.listen(now, d.addrs)
	s.opt.Keeper.Expire(now)
	s.sample(now)
	return min(reload, retry), nil
}

// drain keeps serving, as unhealthy, for the longest lameduck period.
func (s *Server) drain() {
	var d time.Duration
	for _, b := range s.live.Load().blocks {
		d = max(d, b.lameduck)
	}
	s.draining.Store(true)
	if d > 0 {
		s.log.Info("dns shuts down", "lameduck", d)
		time.Sleep(d)
	}
}

// publish makes blocks the ones to answer from.
func (s *Server) publish(blocks []*block, addrs []netip.Addr) {
	for _, b := range blocks {
		b.bind.report(b.note)
	}
	s.live.Store(buildLive(blocks, addrs, s.limiter))
}

// derive makes the zones of a view those of the blocks. The first address of each
// family is the name server's own.
func (s *Server) derive(blocks []*block, d desired) {
	if d.view == nil {
		return
	}
	var ns []netip.Addr
	for _, is := range []func(netip.Addr) bool{netip.Addr.Is4, netip.Addr.Is6} {
		if i := slices.IndexFunc(d.addrs, is); i >= 0 {
			ns = append(ns, d.addrs[i])
		}
	}
	old := s.applied.Load()
	for _, b := range blocks {
		for c := range plugin.Select[*cluster.Cluster](b.plugins) {
			c.Derive(d.view, ns, old == nil)
		}
	}
	if old == nil || old.Trust.Closed != d.view.Trust.Closed || !slices.Equal(old.Ingress, d.view.Ingress) {
		s.routes.Store(routesOf(d.view, s.searched))
	}
	if clients := s.clients.Load(); old != d.view || !slices.Equal(clients.resolver, ns) ||
		clients.cluster != searchedCluster(blocks, clients.zone) {
		next := clientsOf(clients, d.view, ns)
		s.followOwners(next, clients, blocks)
		s.clients.Store(next)
		s.noteSaved(d.view)
		s.applied.Store(d.view)
	}
}

// reload takes the server blocks of Reload, or reads them when a `reload` is due. It reports whether it did, and when
// the next reload is due. A faulty file changes nothing.
func (s *Server) reload(now time.Time) (reloaded bool, next time.Duration) {
	every := time.Duration(math.MaxInt64)
	for _, b := range s.live.Load().blocks {
		if b.reload > 0 {
			every = min(every, b.reload)
		}
	}
	load := s.opt.Load
	if given := s.reloaded.Swap(nil); given != nil {
		load = func() ([]config.Server, error) { return *given, nil }
	} else if load == nil || now.Sub(s.lastLoad) < every {
		return false, every - now.Sub(s.lastLoad)
	}
	s.lastLoad = now
	servers, err := load()
	if err == nil {
		err = Validate(servers)
	}
	s.note("reload", err, "correct the file; the server keeps its previous settings")
	if err != nil {
		return false, every
	}
	s.written = servers
	return true, every
}

// replace starts the loaded blocks, with old ones in the place of those that are
// equal, and returns the old ones that are not used any more.
func (s *Server) replace(old, loaded []*block) (blocks, ended []*block) {
	ended = slices.Clone(old)
	fresh := 0
	for _, b := range loaded {
		equal := func(o *block) bool {
			return textOf(o.server) == textOf(b.server) && slices.Equal(o.loopback, b.loopback)
		}
		if i := slices.IndexFunc(ended, equal); i >= 0 {
			b = ended[i]
			ended = slices.Delete(ended, i, i+1)
		} else {
			b.attach(s)
			b.start(s.background)
			fresh++
		}
		blocks = append(blocks, b)
	}
	if fresh+len(ended) > 0 {
		s.metrics.reloads.Inc()
		s.log.Info("dns server blocks reloaded", "changed", fresh, "kept", len(blocks)-fresh)
	}
	return blocks, ended
}

// textOf is a server block without its place in the file.
func textOf(srv config.Server) string {
	return (&config.Config{Servers: []config.Server{srv}}).String()
}

// sample updates the query rate about every five seconds.
func (s *Server) sample(now time.Time) {
	d := now.Sub(s.sampled)
	if d < tick-time.Second {
		return
	}
	n := s.metrics.queries.Load()
	s.mu.Lock()
	s.rate = float64(n-s.sampledN) / d.Seconds()
	s.mu.Unlock()
	s.sampled, s.sampledN = now, n
}
