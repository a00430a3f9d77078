package lb

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"
)

// deniedPackets are the kernel's counters, read when the metric is collected.
type deniedPackets struct {
	read func() (map[string]uint64, error)
}

var deniedDesc = prometheus.NewDesc("nodenet_policy_denied_packets_total",
	"Packets dropped, by the reason: networks, egress, ingress or untrusted.", []string{"by"}, nil)

// Describe implements prometheus.Collector.
func (deniedPackets) Describe(ch chan<- *prometheus.Desc) { ch <- deniedDesc }

// Collect implements prometheus.Collector.
func (d deniedPackets) Collect(ch chan<- prometheus.Metric) {
	sum := map[string]uint64{"networks": 0, "egress": 0, "ingress": 0, "untrusted": 0}
	if d.read != nil {
		chains, err := d.read()
		if err != nil {
			return // an invalid metric would cost the caller all others
		}
		for chain, n := range chains {
			by, _, _ := strings.Cut(strings.TrimSuffix(chain, "6"), "-")
			if by == "isolated" {
				by = "networks"
			}
			sum[by] += n
		}
	}
	for by, n := range sum {
		ch <- prometheus.MustNewConstMetric(deniedDesc, prometheus.CounterValue, float64(n), by)
	}
}
