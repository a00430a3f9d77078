package growth

import (
	"fmt"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/spec"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/paired"
)

// readings are commands that look at all records.
var readings = []struct{ name, command string }{
	{"`exposure`", "nodectl exposure"},
	{"`/metrics`", "curl -sSf 127.0.0.1:9153/metrics"},
}

// TestReading measures the daemon's CPU time for each of the readings, on a small and on a large node.
func TestReading(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-growth")
	}
	fmt.Println("| build | command | CPU with 500 services | with 5000 | ratio |\n|---|---|---|---|---|")
	for _, build := range paired.Builds() {
		t.Run(build.Name, func(t *testing.T) {
			sizes := [2]*daemon{policed(t, build, 500), policed(t, build, 5000)}
			for _, r := range readings {
				var took [2][]time.Duration
				for range 3 * *rounds {
					for size, d := range sizes {
						before := d.restFor(100 * time.Millisecond)
						d.world.Run("node1", r.command)
						took[size] = append(took[size], d.cpu()-before)
					}
				}
				fmt.Printf("| %s | %s | %d ms | %d ms | %s |\n", build.Name, r.name,
					median(took[0]).Milliseconds(), median(took[1]).Milliseconds(), ratio(took))
			}
		})
	}
}

// policed returns a daemon with n services and half as many routes. Every tenth service has a workload, and a policy
// that opens a port of its own.
func policed(t *testing.T, build paired.Build, n int) *daemon {
	d := upWith(t, build, 1, pods+". {\n cluster\n prometheus 127.0.0.1:9153\n}\n")[0]
	for i := 0; i < n; i += 10 {
		_, err := d.client.Attach(d.Context(), api.AttachRequest{Attachment: spec.Attachment{
			ID: fmt.Sprint("c", i), Name: fmt.Sprint("c", i), Labels: map[string]string{"app": fmt.Sprint("web", i)},
			Interfaces: []spec.Interface{{Name: "eth0", Network: "pods", Mode: spec.ModeIPAM}}}})
		d.must(err)
	}
	d.must(d.reload(routes(n/2, n) + repeat(n, func(i int) string {
		if i%10 != 0 {
			return service(i)
		}
		return fmt.Sprintf("service web%[1]d {\n port 80\n select app=web%[1]d\n}\n"+
			"policy p%[1]d {\n select app=web%[1]d\n ingress {\n from node\n port 80\n port %[2]d\n }\n}\n", i, port(i))
	})))
	return d
}
