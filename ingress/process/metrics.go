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
	all, _ := c.gather()
	all.Collect(to)
}

// gather returns false while the process does not respond.
func (e *Entry) gather() (families, bool) {
	s, outside := e.attached()
	if !outside {
		all, err := e.metrics.Gather()
		// Until the first pass, a process that outlived the last daemon may have the counters.
		return all, err == nil && (len(all) > 0 || e.loop.Status().Applied > 0)
	}
	if s == nil {
		return nil, false
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	all, err := call[families](ctx, s.wire, callMetrics, nothing{}, nil)
	// One invalid metric would make the whole scrape fail.
	check := prometheus.NewRegistry()
	check.MustRegister(all)
	all, _ = check.Gather()
	return all, err == nil
}

// EachCount passes on the number of requests of each route and status class, such as 5xx. It returns false if they are
// not known.
func (e *Entry) EachCount(f func(route, class string, n uint64)) bool {
	all, ok := e.gather()
	for _, family := range all {
		if family.GetName() != "nodenet_ingress_requests_total" {
			continue
		}
		for _, m := range family.GetMetric() {
			labels := map[string]string{}
			for _, l := range m.GetLabel() {
				labels[l.GetName()] = l.GetValue()
			}
			f(labels["route"], labels["status"], uint64(m.GetCounter().GetValue()))
		}
	}
	return ok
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
