// Package release tests `make release` with throw-away keys. It reads dist and bin/clients, and writes to neither.
package release

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

func TestMain(m *testing.M) { scenario.Main(m) }

// shell runs scripts in the project's root, with an empty keyring and a scratch directory $T.
type shell struct {
	t   *testing.T
	dir string
}

func newShell(t *testing.T) shell {
	t.Helper()
	for _, program := range []string{"gpg", "apt-ftparchive", "createrepo_c", "rpmsign", "jq", "zip", "bsdtar"} {
		needs.Program(t, program)
	}
	dir, err := os.MkdirTemp("", "gpg") // t.TempDir can be too long for the agent's socket
	must(t, err)
	sh := shell{t, dir}
	t.Cleanup(func() { sh.run("gpgconf --kill all; rm -rf $T") }) // -f: the agent removes its sockets as it exits
	sh.run("printf 's2k-count 65536\npinentry-program /bin/false\n' >$T/gpg-agent.conf")
	return sh
}

func (sh shell) try(script string) (string, error) {
	const prelude = `unset URL KEY PASSPHRASE_FILE VERSION MAKEFLAGS MAKELEVEL
		gen() { gpg -q --batch --passphrase '' --quick-generate-key "$@"; }
	`
	cmd := exec.Command("sh", "-ec", prelude+script)
	cmd.Dir, cmd.Env = "../../..", append(os.Environ(), "GNUPGHOME="+sh.dir, "T="+sh.dir)
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

func (sh shell) run(script string) string {
	sh.t.Helper()
	out, err := sh.try(script)
	if err != nil {
		sh.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

// refused requires that a script fails with a message.
func refused(t *testing.T, try func(string) (string, error), script, message string) {
	t.Helper()
	if out, err := try(script); err == nil || !strings.Contains(out, message) {
		t.Fatalf("%s: want a failure with %q, got failed=%t and:\n%s", script, message, err != nil, out)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
