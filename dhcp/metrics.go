package dhcp

import (
	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

type metrics struct {
	requests *prometheus.CounterVec
	replies  *prometheus.CounterVec
	dropped  *prometheus.CounterVec
	seconds  *prometheus.HistogramVec
	leases   *prometheus.GaugeVec
}

// newMetrics counts without a registry too.
func newMetrics(reg prometheus.Registerer) metrics {
	f := promauto.With(reg)
	return metrics{
		requests: f.NewCounterVec(prometheus.CounterOpts{
			Name: "nodenet_dhcp_requests_total", Help: "Requests received, by message type."},
			[]string{"network", "type"}),
		replies: f.NewCounterVec(prometheus.CounterOpts{
			Name: "nodenet_dhcp_replies_total", Help: "Replies sent, by message type."}, []string{"network", "type"}),
		dropped: f.NewCounterVec(prometheus.CounterOpts{
			Name: "nodenet_dhcp_dropped_total", Help: "Requests left without a reply, by reason."},
			[]string{"network", "reason"}),
		seconds: f.NewHistogramVec(prometheus.HistogramOpts{
			Name: "nodenet_dhcp_request_seconds", Help: "Time from receipt to reply, with the wait for the disk.",
			Buckets: prometheus.ExponentialBuckets(0.0001, 4, 8)}, []string{"network"}),
		leases: f.NewGaugeVec(prometheus.GaugeOpts{
			Name: "nodenet_dhcp_leases", Help: "Unexpired leases of all nodes."}, []string{"network"}),
	}
}

// typeNames are the values of the label "type".
var typeNames = [...]string{
	dhcpv4.MessageTypeNone:     "bootp",
	dhcpv4.MessageTypeDiscover: "discover",
	dhcpv4.MessageTypeOffer:    "offer",
	dhcpv4.MessageTypeRequest:  "request",
	dhcpv4.MessageTypeDecline:  "decline",
	dhcpv4.MessageTypeAck:      "ack",
	dhcpv4.MessageTypeNak:      "nak",
	dhcpv4.MessageTypeRelease:  "release",
	dhcpv4.MessageTypeInform:   "inform",
}

func typeName(t dhcpv4.MessageType) string {
	if int(t) >= len(typeNames) {
		return "other" // a label for each of 247 values would be the sender's choice
	}
	return typeNames[t]
}
