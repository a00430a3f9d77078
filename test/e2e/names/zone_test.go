package names

import (
	"strings"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestZoneRecords: records from commands and files reach the zone on another node.
func TestZoneRecords(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2,
		Nodefile: "network pods 10.244.0.0/16 {\ndhcp {\ndomain lan.example.com\nlocal_domain\n}\n}\n"})
	key := strings.Repeat("K", 600)
	if out := s.Shell("node1", `set -e; exec 2>&1
		nodectl reserve add 10.244.0.30 02:00:00:00:00:30 cam
		nodectl name add '*.apps.lan.example.com' 192.168.1.11
		nodectl name add lan.example.com MX 10 cam.lan.example.com.
		nodectl name add lan.example.com TXT 'Say "hi" #1'
		nodectl name add lan.example.com TXT `+key+`
		echo 'name _rtsp._tcp.lan.example.com SRV 1 0 554 cam.lan.example.com' | nodectl apply -f -
		nodectl export | nodectl diff -f -`); strings.Contains(out, "warning") {
		t.Error(out)
	}
	const dig = "dig +short @192.168.1.12 "
	for query, want := range map[string]string{
		"a.apps.lan.example.com":         `^192\.168\.1\.11$`,
		"node1.lan.example.com":          `^192\.168\.1\.11$`,
		"-x 10.244.0.30":                 `^cam\.lan\.example\.com\.$`,
		"lan.example.com MX":             `^10 cam\.lan\.example\.com\.$`,
		"lan.example.com TXT":            `^"K{255}" "K{255}" "K{90}"$`,
		"_rtsp._tcp.lan.example.com SRV": `^1 0 554 cam\.lan\.example\.com\.$`,
	} {
		s.Until("node2", dig+query, want)
	}
	s.Want(s.Run("node2", "nodectl dns trace cam.lan.example.com"), `reservation pods/10\.244\.0\.30`)
	s.Want(s.Run("node2", "nodectl dns trace a.apps.lan.example.com"), `name \*\.apps\.lan\.example\.com`)
	s.Run("node2", "nodectl name rm lan.example.com TXT "+key)
	s.Until("node2", dig+"lan.example.com TXT", `\A"Say \\"hi\\" #1"\s*\z`)
}
