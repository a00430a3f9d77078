package node

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"nodenet/daemon/statedir"
	"nodenet/gossip/jointoken"
	"nodenet/test/harness/needs"
)

// Join stops the unit only if that runs the daemon of its state directory, and starts it again after a failure.
func TestJoinStopsOnlyItsOwnDaemon(t *testing.T) {
	token := (&jointoken.Token{Seeds: []string{"127.0.0.1:0"}, ClusterID: "other", CA: make([]byte, 32), ID: make([]byte, 8),
		Code: make([]byte, 16)}).String()
	for _, tt := range []struct {
		name, token string
		locked      bool
		mainPID     int
		want        string
	}{
		{name: "the unit's daemon", token: token, locked: true, mainPID: os.Getpid(), want: "show stop start"},
		{name: "another daemon", token: token, locked: true, mainPID: os.Getppid(), want: "show"},
		{name: "no daemon", token: token, mainPID: os.Getpid()},
		{name: "a damaged token", token: token[:20], locked: true, mainPID: os.Getpid()},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := t.TempDir()
			o := Options{ConfigFile: filepath.Join(dir, "Nodefile"), StateDir: filepath.Join(dir, "state")}
			// The tests of package gossip may have the default ports, and Join would refuse this host.
			ports := fmt.Sprintf("cluster {\n gossip_port %d\n sync_port %d\n}\n", needs.Port(t), needs.Port(t))
			for name, text := range map[string]string{
				"Nodefile":  "network pods 10.244.0.0/16\n" + ports,
				"systemctl": fmt.Sprintf("#!/bin/sh\necho $1 >>$0.log\necho %d\n", tt.mainPID),
			} {
				if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700); err != nil {
					t.Fatal(err)
				}
			}
			t.Setenv("PATH", dir)
			if tt.locked {
				lock, err := statedir.Open(o.StateDir)
				if err != nil {
					t.Fatal(err)
				}
				defer lock.Close()
			}
			_, refusal := Join(t.Context(), o, tt.token)
			if refusal == nil {
				t.Error("joined without a cluster")
			}
			log, _ := os.ReadFile(filepath.Join(dir, "systemctl.log"))
			if got := strings.Join(strings.Fields(string(log)), " "); got != tt.want {
				t.Errorf("systemctl was called with %q, want %q; Join returned: %v", got, tt.want, refusal)
			}
		})
	}
}
