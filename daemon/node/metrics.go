package node

import (
	"context"
	"runtime"

	"github.com/prometheus/client_golang/prometheus"

	"nodenet/ipam"
)

// inventoryMetrics are read at each scrape, so a removed network or a replaced certificate leaves no series behind.
type inventoryMetrics struct{ *Node }

var (
	buildDesc = prometheus.NewDesc("nodenet_build_info",
		"Always 1; the labels have the daemon's version.", []string{"version", "goversion"}, nil)
	expiryDesc = prometheus.NewDesc("nodenet_certificate_expiry_timestamp_seconds",
		"When the certificate of a host name expires, or the cluster's CA if that issues it.", []string{"host"}, nil)
	freeDesc = prometheus.NewDesc("nodenet_network_free_addresses",
		"Addresses that this node can still assign, in its blocks and in those that it can obtain.",
		[]string{"network"}, nil)
)

// Describe implements prometheus.Collector.
func (inventoryMetrics) Describe(ch chan<- *prometheus.Desc) {
	ch <- buildDesc
	ch <- expiryDesc
	ch <- freeDesc
}

// Collect implements prometheus.Collector.
func (m inventoryMetrics) Collect(ch chan<- prometheus.Metric) {
	ch <- prometheus.MustNewConstMetric(buildDesc, prometheus.GaugeValue, 1, m.opts.Version, runtime.Version())
	certificates, _ := m.certs.List(context.Background()) // it has no error
	for _, c := range certificates {
		if c.Until != 0 {
			ch <- prometheus.MustNewConstMetric(expiryDesc, prometheus.GaugeValue, float64(c.Until), c.Host)
		}
	}
	sn := m.Store.Snapshot()
	for _, nw := range sn.View().Networks {
		if !nw.Prefix.IsValid() {
			continue
		}
		free, _, err := m.alloc.Free(sn, m.Self, ipam.Request{Network: nw.Network, RingID: m.RingID(), Now: m.Now()})
		if err == nil { // otherwise its ring has not arrived yet, and 0 would raise an alert
			ch <- prometheus.MustNewConstMetric(freeDesc, prometheus.GaugeValue, float64(free), nw.Name)
		}
	}
}
