package monitoring

import (
	"strings"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// TestSystemPrometheus runs Prometheus on a machine of the LAN, with the configuration of the manual.
func TestSystemPrometheus(t *testing.T) {
	program := needs.Program(t, "prometheus")
	s := scenario.Up(t, lab.Options{
		Nodefile: "network pods 10.244.0.0/16\n.:53 {\n cluster cluster.local\n prometheus :9153\n}\n"})
	s.File("alerts.yml", read(t, rules+"alerts.yml"))
	manual := s.Match(read(t, "../../../docs/operations/monitoring.md"), "(?s)```yaml\n(.*?)```")
	s.File("prometheus.yml", "global: {scrape_interval: 3s, evaluation_interval: 1s}\n"+
		strings.ReplaceAll(manual, "/usr/share/nodenet/prometheus/", ""))
	s.Host("monitor", "192.168.1.50").Start(program + " --config.file prometheus.yml --storage.tsdb.path data " +
		"--web.listen-address 192.168.1.50:9090")
	holds := func(query string) {
		t.Helper()
		s.Until("node1", "curl -sS -m 20 http://192.168.1.50:9090/api/v1/query --data-urlencode 'query="+query+"'",
			`"value"`)
	}

	t.Log("only trusted clients get the list")
	const targets = "curl -sS -m 20 -i http://192.168.1.11:9153/targets"
	s.Want(s.Run("outside", targets), "403 Forbidden")
	s.Run("node1", "nodectl service add metrics --port 80 --backend 192.168.1.11:9153")
	s.Run("node1", "nodectl ingress add m.example.com metrics --allow-http")
	s.Until("outside", "curl -sS -m 20 -H Host:m.example.com http://192.168.1.11/targets", "only trusted clients")
	s.Run("node1", "nodectl trust add 203.0.113.10/32")
	s.Until("outside", targets, `"192.168.1.13:9153"`)

	s.Run("node1", "nodectl network add small 10.60.0.0/24 --block 26")
	s.Workload(1, "web", "--network small --label app=web")
	s.Run("node1", "nodectl service add web --port 80 --select app=web --check tcp --check-interval 1s")
	holds(`sum(up{job="nodenet",instance=~"node[123]"}) == 3 and count(up) == 3`)
	holds(`count(nodenet_build_info{version!=""}) == 3`)
	holds(`nodenet_network_free_addresses{instance="node1",network="small"} == 60 + 61`) // its block, and a spare
	holds(`nodenet_certificate_expiry_timestamp_seconds{host="m.example.com"} > time()`)
	holds(`ALERTS{alertname="NodenetProblem",alertstate="pending",code="service-down",subject="web.default",` +
		`severity="critical"}`)

	t.Log("nothing stale remains, unlike in https://github.com/traefik/traefik/issues/12358")
	s.Run("node1", "nodectl ingress rm m.example.com")
	s.Run("node1", "nodectl service rm web")
	holds(`absent(nodenet_certificate_expiry_timestamp_seconds) and on() absent(ALERTS{code="service-down"})`)

	t.Log("a dead node stays a target")
	s.Run(scenario.Machine, "nodectl lab kill node3")
	holds(`ALERTS{alertname="NodenetDown",instance="node3"}`)
	s.Until("node2", "nodectl node ls", `^node1 +alive`, `^node2 +alive +192.168.1.12 .* this node$`, `^node3 +dead`)
	s.Want(s.Run("node2", targets), `"instance":"node3"`)

	t.Log("network show")
	shown := s.Run("node2", "nodectl network show small --node node1")
	t.Log(shown, s.Run("node2", "nodectl node ls"))
	s.Want(shown, `^range +10.60.0.0/24`, ` node1 +alive .* 1/61$`, `^web.default +10.60.0.`)
	s.Want(s.Run("node2", "nodectl network show pods -o json"), `"endpoints": \[\]`)
	s.Want(s.Fail("node2", "nodectl network show smal"), "did you mean small")
	s.Until("node2", "nodectl __complete network show s", "^small$")
}
