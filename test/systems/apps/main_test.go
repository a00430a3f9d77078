// Package apps puts the web entry between real programs: git, Apache's WebDAV, MinIO with boto3, and Chromium.
// Servers are workloads of a lab, and clients run on a machine of its LAN.
package apps

import (
	"embed"
	"os"
	"path/filepath"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

//go:embed testdata
var files embed.FS

func TestMain(m *testing.M) {
	if os.Getenv(chatEnv) != "" {
		serveChat()
	}
	scenario.Main(m)
}

// site is a lab with one server.
type site struct {
	*scenario.Scenario
	app, pc *scenario.Workload
}

// newSite brings up a lab with routes to the service app, whose host names the client resolves.
// The service has one workload, whose server is to listen on port 8080.
func newSite(t *testing.T, routes string, names ...string) *site {
	t.Helper()
	s := &site{Scenario: scenario.Up(t, lab.Options{Nodes: 1, Nodefile: "network pods 10.244.0.0/16\n" + routes})}
	s.app, s.pc = s.Workload(1, "app", "--label nodenet.io/service=app:8080"), s.Host("pc", "192.168.1.50")
	s.File("ca.pem", s.Until("node1", "nodectl ingress ca", "END CERTIFICATE"))
	hosts := "127.0.0.1 localhost\n192.168.1.11"
	for _, name := range names {
		hosts += " " + name
	}
	const etc = "/etc/netns/pc" // see ip-netns(8)
	must(t, os.MkdirAll(etc, 0o755))
	t.Cleanup(func() { must(t, os.RemoveAll(etc)) })
	must(t, os.WriteFile(filepath.Join(etc, "hosts"), []byte(hosts+"\n"), 0o644))
	return s
}

func (s *site) path(name string) string { return filepath.Join(s.Dir(), name) }

// copy puts a file of testdata where commands run.
func (s *site) copy(name string) {
	s.T().Helper()
	text, err := files.ReadFile("testdata/" + name)
	must(s.T(), err)
	s.File(name, string(text))
}

// await waits until the service answers a URL with a status.
func (s *site) await(url, status string) {
	s.T().Helper()
	s.Until(scenario.Machine, "ip netns exec pc curl -sS -m 10 --cacert ca.pem -o /dev/null -w %{http_code} "+url, "^"+status+"$")
}

// shell runs a script on the client's machine.
func (s *site) shell(script string) string {
	s.T().Helper()
	s.File("script.sh", script)
	return s.pc.Run("sh -e script.sh")
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
