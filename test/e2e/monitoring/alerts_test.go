package monitoring

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"nodenet/test/harness/needs"
)

const rules = "../../../packaging/prometheus/"

func read(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// Each alert is tested and documented, and uses metrics that exist. Package surface keeps their list true.
func TestSystemAlerts(t *testing.T) {
	alerts, tests, page := read(t, rules+"alerts.yml"), read(t, rules+"alerts_test.yml"), read(t, "../../../docs/operations/monitoring.md")
	for _, m := range regexp.MustCompile(`alert: (\w+)`).FindAllStringSubmatch(alerts, -1) {
		if !strings.Contains(tests, "alertname: "+m[1]+"\n") || !strings.Contains(page, "`"+m[1]+"`") {
			t.Errorf("alert %s needs a test in alerts_test.yml and a row in docs/operations/monitoring.md", m[1])
		}
	}
	list := read(t, "../../../docs/reference/metrics.md")
	for _, name := range regexp.MustCompile(`nodenet_\w+`).FindAllString(alerts, -1) {
		if !strings.Contains(list, "`"+name+"`") {
			t.Errorf("metric %s is not in docs/reference/metrics.md", name)
		}
	}
	promtool := needs.Program(t, "promtool")
	if out, err := exec.Command(promtool, "test", "rules", rules+"alerts_test.yml").CombinedOutput(); err != nil {
		t.Errorf("promtool: %v\n%s", err, out)
	}
}
