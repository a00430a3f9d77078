package node

import (
	"cmp"
	"path/filepath"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"nodenet/api"
	"nodenet/daemon/controller/events"
	"nodenet/daemon/controller/traffic"
	"nodenet/daemon/diag/findings"
	"nodenet/daemon/statedir"
	"nodenet/internal/health"
)

// openMonitoring makes the history, and the metrics about the node as a whole.
func (n *Node) openMonitoring(reg *prometheus.Registry) {
	env := n.Env
	env.Log, env.Part = n.Log.With("part", "events"), n.parts.of("events")
	n.events = events.New(events.Options{Env: env, File: filepath.Join(n.dir, statedir.EventsFile), Version: n.opts.Version,
		Busy: func() bool { return n.gossip.Busy() },
		Problems: func() []api.Problem { // nodes, services and paths have events of their own
			_, problems := n.knownVerdict(n.Store.Snapshot())
			return slices.DeleteFunc(problems, func(p api.Problem) bool {
				return findings.OfCluster(p.Part) || p.Part == "paths" || p.Part == events.CutLine
			})
		}})
	n.traffic = &traffic.Traffic{Env: n.Env, Read: n.lb.Traffic, Sources: n.historySources(),
		DNS: n.newDNSRecorder(), Upstreams: n.upstreamHealth}
	reg.MustRegister(statusMetrics{n}, inventoryMetrics{n})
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
	problemsDesc = prometheus.NewDesc("nodenet_problems",
		"Current problems of `nodectl status`, without those that another one causes.",
		[]string{"code", "severity", "subject"}, nil)
	statusDesc = prometheus.NewDesc("nodenet_status_ok",
		"0 if a part of the daemon has a failure, else 1.", []string{"part"}, nil)
	conflictsDesc = prometheus.NewDesc("nodenet_status_conflicts",
		"Conflicts in `nodectl status`, including faults of certificates and health checks.", nil, nil)
	unavailableDesc = prometheus.NewDesc("nodenet_service_unavailable",
		"1 for a service that has no backend for new connections.", []string{"namespace", "service"}, nil)
)

// Describe implements prometheus.Collector.
func (statusMetrics) Describe(ch chan<- *prometheus.Desc) {
	ch <- problemsDesc
	ch <- statusDesc
	ch <- conflictsDesc
	ch <- unavailableDesc
}

// Collect implements prometheus.Collector.
func (m statusMetrics) Collect(ch chan<- prometheus.Metric) {
	sn := m.Store.Snapshot()
	v := sn.View()
	ok := map[string]float64{}
	lines, problems := m.verdict(sn)
	for labels, count := range problemSeries(problems) {
		ch <- prometheus.MustNewConstMetric(problemsDesc, prometheus.GaugeValue, count, labels[:]...)
	}
	for _, s := range lines { // two lines may have one name
		if _, seen := ok[s.Name]; !s.OK {
			ok[s.Name] = 0
		} else if !seen {
			ok[s.Name] = 1
		}
	}
	for part, value := range ok {
		ch <- prometheus.MustNewConstMetric(statusDesc, prometheus.GaugeValue, value, part)
	}
	ch <- prometheus.MustNewConstMetric(conflictsDesc, prometheus.GaugeValue, float64(len(conflictsIn(problems))))
	for s := range v.Services() {
		if s.External == "" && !events.Serves(s) {
			ch <- prometheus.MustNewConstMetric(unavailableDesc, prometheus.GaugeValue, 1, s.Namespace, s.Name)
		}
	}
}

// maxSubjects bounds the series of one code. Further problems are counted without a subject.
const maxSubjects = 10

// problemSeries counts problems by the labels of problemsDesc.
func problemSeries(problems []api.Problem) map[[3]string]float64 {
	series, seen := map[[3]string]float64{}, map[string]int{}
	for _, p := range health.Roots(problems) {
		labels := [3]string{p.Code, p.Severity, cmp.Or(p.Subject, p.Part)}
		if seen[p.Code]++; seen[p.Code] > maxSubjects {
			labels[2] = ""
		}
		for i := range labels {
			labels[i] = strings.ToValidUTF8(labels[i], "?")
		}
		series[labels]++
	}
	return series
}
