package declare_test

import (
	"strings"
	"testing"

	"nodenet/config"
	"nodenet/daemon/controller/declare"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
	"nodenet/test/harness/report"
)

// A mistyped selector has a line in the status that is not red, and the workload that was meant is protected.
func TestMistypedNodefile(t *testing.T) {
	env := fake.New(t)
	if line, shown := report.Shown(declare.New(declare.Options{Env: env.Env}).Status()); shown {
		t.Errorf("without a mistake: %+v", line)
	}
	cfg, err := config.Parse("Nodefile", strings.NewReader("policy db {\n select app=db;\n deny ingress\n}"),
		config.Env{Hostname: "node1"})
	if err != nil {
		t.Fatal(err)
	}
	o := declare.Options{Env: env.Env}
	o.Config = cfg
	if line, shown := report.Shown(declare.New(o).Status()); !shown || !line.OK || !strings.Contains(line.Detail, "Nodefile:2: ") {
		t.Errorf("status: %+v", line)
	}
	p, _ := declare.RecordsOf(cfg, state.Node{})[state.KindPolicy]["default/db-corrected"].(spec.Policy)
	if !p.DenyIngress || !p.Selects("default", map[string]string{"app": "db"}) {
		t.Errorf("corrected policy: %+v", p)
	}
}
