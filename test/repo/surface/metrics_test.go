package surface

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"nodenet/test/harness/scenario"
)

var (
	metricInSource = regexp.MustCompile(`Opts\{\s*Name: "(nodenet_\w+)",`)
	metricType     = regexp.MustCompile(`(?m)^# TYPE (nodenet_\w+ \w+)`)
	metricSample   = regexp.MustCompile(`(?m)^(nodenet_\w+)\{(.*)\}`)
	metricRow      = regexp.MustCompile("^\\| `(nodenet_\\w+)` \\| (\\w+) \\|([^|]*)\\|")
	histogramPart  = regexp.MustCompile(`_seconds_(bucket|count|sum)\{`)
	metricLabel    = regexp.MustCompile(`(\w+)="(?:[^"\\]|\\.)*"`)
)

// metrics lists the metrics of node1, with their types and labels:
//
//	metric nodenet_dns_queries_total counter
//	metric nodenet_dns_queries_total{rcode}
func metrics(s *scenario.Scenario, _ []string) (lines []string) {
	expected := inSource(s.T(), metricInSource)
	documented := documentedMetrics(s.T())
	for _, rest := range after("metric ", documented) {
		if name, _, typed := strings.Cut(rest, " "); typed {
			expected = append(expected, name)
		}
	}
	web := s.Workload(1, "web", "--label app=web")
	web.Serve(80)
	vm := s.Workload(1, "vm", "--mode dhcp")
	vm.Run("busybox udhcpc -f -q -n -t 10 -T 1 -i eth0 -s /bin/true")
	s.Run("node1", "nodectl service add web --port 80 --select app=web --check tcp --check-interval 1s")
	s.Run("node1", "nodectl service add counted --port 80 --vip 10.96.0.80 --select app=web")
	s.Run("node1", "nodectl service add unavailable --port 80 --select app=none")
	s.Run("node1", "nodectl ingress add web.example web --allow-http")
	s.Run("node1", "nodectl service add pair --port 80 --backend "+web.Addr+" --backend "+web.Addr+":81")
	s.Run("node1", "nodectl ingress add pair.example pair")
	// A metric with labels appears with its first event.
	s.Eventually("an event for each metric", time.Minute, func() error {
		causeEvents(s, web)
		lines = scrape(s)
		missing := slices.DeleteFunc(sorted(expected), func(name string) bool {
			return len(after("metric "+name+" ", lines)) > 0
		})
		if len(missing) > 0 {
			return fmt.Errorf("%s: not exported, or causeEvents causes no event for it", missing)
		}
		return nil
	})
	var exported []string
	for _, line := range lines {
		if !strings.HasSuffix(line, "{le}") {
			exported = append(exported, histogramPart.ReplaceAllString(line, "_seconds{"))
		}
	}
	if diff := cmp.Diff(documented, sorted(exported)); diff != "" {
		s.T().Errorf("docs/reference/metrics.md (-documented +exported):\n%s", diff)
	}
	return lines
}

// documentedMetrics returns the rows of docs/reference/metrics.md in the form of the list.
func documentedMetrics(t *testing.T) (lines []string) {
	for _, row := range readLines(t, filepath.Join(root, "docs/reference/metrics.md")) {
		if m := metricRow.FindStringSubmatch(row); m != nil {
			lines = append(lines, "metric "+m[1]+" "+m[2])
			for label := range strings.FieldsSeq(m[3]) {
				lines = append(lines, "metric "+m[1]+"{"+strings.Trim(label, "`,")+"}")
			}
		}
	}
	return sorted(lines)
}

// causeEvents ignores failures, which are events too.
func causeEvents(s *scenario.Scenario, web *scenario.Workload) {
	gateway := web.Addr[:strings.LastIndex(web.Addr, ".")] + ".1"
	web.Exec("bash -c 'echo no DHCP >/dev/udp/" + gateway + "/67'")
	s.Exec("node2", "curl -s -m 5 http://"+s.Lab.Node(1).Addr.String()+":7947/") // no TLS on the sync port
	for _, command := range []string{
		"nodectl wait --converged",
		"curl -s -m 5 http://10.96.0.80",
		"nodectl dns query www.example.com",
		"curl -s -m 5 -H 'Host: web.example' http://" + s.Lab.Node(1).Addr.String(),
		"nodectl service add udp --port 53/udp --backend " + web.Addr,
		"nodectl service rm udp",
	} {
		s.Exec("node1", command)
	}
}

func scrape(s *scenario.Scenario) (lines []string) {
	text := s.Run("node1", "curl -sf http://127.0.0.1:9153/metrics")
	for _, m := range submatches(metricType, text) {
		lines = append(lines, "metric "+m)
	}
	for _, m := range metricSample.FindAllStringSubmatch(text, -1) {
		for _, label := range submatches(metricLabel, m[2]) {
			lines = append(lines, "metric "+m[1]+"{"+label+"}")
		}
	}
	return sorted(lines)
}
