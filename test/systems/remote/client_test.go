package remote

import (
	"os"
	"path/filepath"
	"testing"

	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// clientBuild returns the path of nodectl as it is built for macOS and Windows.
func clientBuild(t *testing.T) string {
	t.Helper()
	path, err := filepath.Abs("../../../bin/client/nodectl")
	if err == nil {
		_, err = os.Stat(path)
	}
	if err != nil {
		needs.Missing(t, "bin/client/nodectl: run make build-client")
	}
	return path
}

// clientBasics checks where the client differs from the full build. ssh://one is node1.
func clientBasics(s *scenario.Scenario, client string) {
	one := client + "--host ssh://one "
	s.Want(s.Run("node2", one+"status"), `^node1  up`)
	s.Want(s.Run("node2", client+"version"), `^nodectl `)
	for _, command := range []string{"status", "doctor", "ui", "events --follow", "service rm web"} {
		s.Want(s.Fail("node2", client+command), `\Anodectl: this nodectl is a client .* --host ssh://`)
	}
	for _, command := range []string{"run", "lab up --nodes 3", "runtime setup --restart", "check"} {
		s.Want(s.Fail("node2", client+command), "needs a Linux node")
		s.Want(s.Fail("node2", one+command), "needs a Linux node")
	}
	s.File("names.conf", "name nas.home.arpa 192.0.2.7\r\n")
	s.Want(s.Run("node2", client+"check -f names.conf"), "valid for apply")
	s.Want(s.Run("node2", one+"check -f names.conf"), "valid for apply")
}
