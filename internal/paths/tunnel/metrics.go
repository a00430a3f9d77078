package tunnel

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// register adds the metrics nodenet_paths_*.
func (p *Prober) register(reg prometheus.Registerer) {
	f := promauto.With(reg)
	gauge := func(name, help string, value func(key, *finding) bool) {
		f.NewGaugeFunc(prometheus.GaugeOpts{Name: "nodenet_paths_" + name, Help: help}, func() (n float64) {
			p.mu.Lock()
			defer p.mu.Unlock()
			for k, x := range p.found {
				if p.ways[k].Alive && value(k, x) {
					n++
				}
			}
			return n
		})
	}
	gauge("tried", "Probed paths to live nodes.", func(key, *finding) bool { return true })
	gauge("trouble", "Paths to live nodes with packet loss.",
		func(k key, _ *finding) bool { return p.problem(k).What != "" })
	gauge("narrow", "Paths to live nodes with a smaller MTU than this node's device.",
		func(_ key, x *finding) bool { return x.mtu > 0 && x.mtu < p.full })
}
