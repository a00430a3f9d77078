package process

import (
	"context"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// collector makes the entry's metrics the daemon's. They are missing while the process does not answer.
type collector struct{ *Entry }

// Describe implements prometheus.Collector. The process may be of another release, so nothing is known in advance.
func (collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c collector) Collect(to chan<- prometheus.Metric) {
	var all families
	if s, outside := c.attached(); !outside {
		all, _ = c.metrics.Gather()
	} else if s != nil {
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		all, _ = call[families](ctx, s.wire, callMetrics, nothing{}, nil)
		// One invalid metric would make the whole scrape fail.
		check := prometheus.NewRegistry()
		check.MustRegister(all)
		all, _ = check.Gather()
	}
	all.Collect(to)
}

// families are gathered metrics, as a prometheus.Collector.
type families []*dto.MetricFamily

func (families) Describe(chan<- *prometheus.Desc) {}

func (fs families) Collect(to chan<- prometheus.Metric) {
	for _, f := range fs {
		if !strings.HasPrefix(f.GetName(), "nodenet_ingress_") {
			continue
		}
		desc := prometheus.NewDesc(f.GetName(), f.GetHelp(), nil, nil)
		for _, m := range f.GetMetric() {
			to <- gathered{desc, m}
		}
	}
}

// gathered is a prometheus.Metric.
type gathered struct {
	desc  *prometheus.Desc
	value *dto.Metric
}

func (g gathered) Desc() *prometheus.Desc { return g.desc }

func (g gathered) Write(to *dto.Metric) error {
	to.Label, to.Counter, to.Gauge = g.value.GetLabel(), g.value.GetCounter(), g.value.GetGauge()
	to.Histogram = g.value.GetHistogram()
	return nil
}
