package ingress

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// metrics are about requests, by the route that took them; empty: none did.
type metrics struct {
	requests  *prometheus.CounterVec
	seconds   *prometheus.HistogramVec
	ejections *prometheus.CounterVec
}

func newMetrics(reg prometheus.Registerer) *metrics {
	m := &metrics{prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "nodenet_ingress_requests_total", Help: "Ingress requests by route and class of the response status.",
	}, []string{"route", "status"}), prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "nodenet_ingress_answer_seconds", Help: "Time until a service began its response, by route.",
		Buckets: prometheus.ExponentialBuckets(0.001, 4, 8),
	}, []string{"route"}), prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "nodenet_ingress_ejections_total", Help: "Backends that the ingress has ejected, by route.",
	}, []string{"route"})}
	if reg != nil {
		reg.MustRegister(m.requests, m.seconds, m.ejections)
	}
	return m
}

// classes are those of a status, which has three digits.
var classes = [...]string{1: "1xx", "2xx", "3xx", "4xx", "5xx", "6xx", "7xx", "8xx", "9xx"}

func (m *metrics) count(route string, status int) {
	m.requests.WithLabelValues(route, classes[status/100]).Inc()
}

func (m *metrics) answered(route string, after time.Duration) {
	m.seconds.WithLabelValues(route).Observe(after.Seconds())
}

// announce exports a zero for each route that can eject a backend. Prometheus would miss the first increase otherwise.
func (m *metrics) announce(t *table) {
	for r := range t.routes() {
		if r.outliers != nil || r.auth != nil && r.auth.outliers != nil {
			m.ejections.WithLabelValues(r.key)
		}
	}
}

// forget drops what was counted for routes that are gone.
func (m *metrics) forget(was, now *table) {
	for _, routes := range was.hosts {
		for _, r := range routes {
			if !now.has(r) {
				labels := prometheus.Labels{"route": r.key}
				m.requests.DeletePartialMatch(labels)
				m.seconds.Delete(labels)
				m.ejections.Delete(labels)
			}
		}
	}
}
