package node

import (
	"path/filepath"

	"github.com/prometheus/client_golang/prometheus"

	"nodenet/api"
	"nodenet/daemon/controller/events"
	"nodenet/daemon/controller/traffic"
	"nodenet/daemon/statedir"
)

// openMonitoring makes the history, and the metrics about the node as a whole.
func (n *Node) openMonitoring(reg *prometheus.Registry) {
	env := n.Env
	env.Log, env.Part = n.Log.With("part", "events"), n.parts.of("events")
	n.events = events.New(events.Options{Env: env, File: filepath.Join(n.dir, statedir.EventsFile), Version: n.opts.Version,
		Busy:   func() bool { return n.gossip.Busy() },
		Status: func() []api.SubsystemStatus { return n.parts.status(n.Store.Snapshot().View()) }})
	n.traffic = &traffic.Traffic{Env: n.Env, Read: n.lb.Traffic}
	reg.MustRegister(statusMetrics{n})
}

// wayChanged records that packets to a node are lost or, without a problem, that they arrive again.
func (n *Node) wayChanged(peer, problem string) {
	e := api.Event{Kind: api.EventWay, Subject: peer, Text: "packets to " + peer + " arrive again"}
	if problem != "" {
		e.Text, e.Failure = "packets to "+peer+" are lost: "+problem, true
	}
	n.events.Record(e)
}

// statusMetrics export the faults that `nodectl status` shows, for alerts.
type statusMetrics struct{ *Node }

var (
	statusDesc = prometheus.NewDesc("nodenet_status_ok",
		"1 if a line of `nodectl status` is well, else 0.", []string{"part"}, nil)
	conflictsDesc = prometheus.NewDesc("nodenet_status_conflicts",
		"Conflicts in `nodectl status`, including faults of certificates and health checks.", nil, nil)
	unavailableDesc = prometheus.NewDesc("nodenet_service_unavailable",
		"1 for a service that has no backend for new connections.", []string{"namespace", "service"}, nil)
)

// Describe implements prometheus.Collector.
func (statusMetrics) Describe(ch chan<- *prometheus.Desc) {
	ch <- statusDesc
	ch <- conflictsDesc
	ch <- unavailableDesc
}

// Collect implements prometheus.Collector.
func (m statusMetrics) Collect(ch chan<- prometheus.Metric) {
	sn := m.Store.Snapshot()
	v := sn.View()
	ok := map[string]float64{}
	for _, s := range m.parts.status(v) { // two lines may have one name
		if _, seen := ok[s.Name]; !s.OK {
			ok[s.Name] = 0
		} else if !seen {
			ok[s.Name] = 1
		}
	}
	for part, value := range ok {
		ch <- prometheus.MustNewConstMetric(statusDesc, prometheus.GaugeValue, value, part)
	}
	ch <- prometheus.MustNewConstMetric(conflictsDesc, prometheus.GaugeValue, float64(len(m.conflicts(sn))))
	for s := range v.Services() {
		if s.External == "" && !events.Serves(s) {
			ch <- prometheus.MustNewConstMetric(unavailableDesc, prometheus.GaugeValue, 1, s.Namespace, s.Name)
		}
	}
}
