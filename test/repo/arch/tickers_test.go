package arch

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// tickers are the daemon's files that may have a time.Ticker, and for how long it runs.
var tickers = map[string]string{
	"gossip/sync.go":                         "while a caller waits for a sync",
	"ingress/drain.go":                       "while the ingress stops",
	"internal/control/watchdog/watchdog.go":  "during a command",
	"daemon/controller/attach/ended.go":      "during a command",
	"daemon/controller/encryption/answer.go": "during a trial",
	"daemon/controller/members/converge.go":  "during a command",
	"daemon/controller/names/trace.go":       "during a command",
	"daemon/controller/space/evict.go":       "during a command",
	"daemon/controller/space/forget.go":      "during a command",
	"daemon/kubernetes/writer.go":            "on the node that mirrors Kubernetes",
	"daemon/runtime/nomad/session.go":        "while Nomad runs",
	"internal/state/diskcall.go":             "during a write",
	"overlay/plug.go":                        "during a command",
	"overlay/relay/conn.go":                  "while a relay is connected",
	"overlay/uplink.go":                      "while an uplink moves",
}

// Each ticker wakes an idle daemon at times of its own.
func TestNoNewTickers(t *testing.T) {
	ticker := regexp.MustCompile(`\btime\.(NewTicker|Tick)\(`)
	for _, p := range packages(t) {
		dir := strings.TrimPrefix(p.ImportPath, module+"/")
		if within(dir, "cmd") || within(dir, "test") || within(dir, "internal/lab") {
			continue
		}
		for _, name := range p.GoFiles {
			file := filepath.Join(dir, name)
			text, err := os.ReadFile(filepath.Join("../../..", file))
			if err != nil {
				t.Fatal(err)
			}
			if ticker.Match(text) && tickers[file] == "" {
				t.Errorf("%s has a ticker: see \"Periodic work\" in internal/base/reconcile/README.md", file)
			}
		}
	}
}
