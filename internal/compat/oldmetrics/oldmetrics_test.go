package oldmetrics

import (
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/client_golang/prometheus/testutil"
)

func TestBlockQueries(t *testing.T) {
	r := Extend(prometheus.NewRegistry())
	queries := promauto.With(r).NewCounterVec(prometheus.CounterOpts{Name: "nodenet_dns_queries_total"},
		[]string{"block", "type", "proto", "rcode", "source"})
	queries.WithLabelValues(".:53", "A", "udp", "NOERROR", "cache").Add(2)
	queries.WithLabelValues(".:53", "AAAA", "tcp", "NOERROR", "cache").Add(3)
	queries.WithLabelValues("example.org", "A", "udp", "NXDOMAIN", "file").Add(7)
	want := "# HELP nodenet_dns_block_queries_total " + sums[0].help + `
# TYPE nodenet_dns_block_queries_total counter
nodenet_dns_block_queries_total{block=".:53",rcode="NOERROR",source="cache"} 5
nodenet_dns_block_queries_total{block="example.org",rcode="NXDOMAIN",source="file"} 7
`
	for range 2 { // a scrape adds nothing
		if err := testutil.GatherAndCompare(r, strings.NewReader(want), "nodenet_dns_block_queries_total"); err != nil {
			t.Error(err)
		}
	}
}
