// Package oldmetrics derives the metrics of release 91ffd3da from today's, when they are scraped.
package oldmetrics

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// A sum is an old counter that is one of today's with fewer labels.
type sum struct {
	name, help string
	of         string
	labels     []string
}

var sums = []sum{{
	name:   "nodenet_dns_block_queries_total",
	help:   "Deprecated: the sum of nodenet_dns_queries_total by block, source and rcode.",
	of:     "nodenet_dns_queries_total",
	labels: []string{"block", "source", "rcode"},
}}

// Registry gathers the old metrics too.
type Registry struct{ *prometheus.Registry }

// Extend returns r with the old metrics.
func Extend(r *prometheus.Registry) Registry { return Registry{r} }

// Gather implements prometheus.Gatherer.
func (r Registry) Gather() ([]*dto.MetricFamily, error) {
	today, err := r.Registry.Gather()
	old := prometheus.NewRegistry()
	for _, s := range sums {
		if i := slices.IndexFunc(today, func(f *dto.MetricFamily) bool { return f.GetName() == s.of }); i >= 0 {
			old.MustRegister(s.add(today[i]))
		}
	}
	gathered := prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) { return today, err })
	return prometheus.Gatherers{gathered, old}.Gather()
}

func (s sum) add(family *dto.MetricFamily) prometheus.Collector {
	total := prometheus.NewCounterVec(prometheus.CounterOpts{Name: s.name, Help: s.help}, s.labels)
	for _, m := range family.GetMetric() {
		values := make([]string, len(s.labels))
		for _, l := range m.GetLabel() {
			if i := slices.Index(s.labels, l.GetName()); i >= 0 {
				values[i] = l.GetValue()
			}
		}
		total.WithLabelValues(values...).Add(m.GetCounter().GetValue())
	}
	return total
}
