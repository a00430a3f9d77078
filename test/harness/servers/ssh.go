package servers

import (
	"fmt"

	"nodenet/spec/word"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// sshLayer has OpenSSH and sudo; see .ci/deps.
const sshLayer = "/var/cache/nodenet-test/ssh-1"

// BootWithSSH is Boot for servers with sshd. Root can log in from each one to the others, by their names.
func BootWithSSH(s *scenario.Scenario, n int, dockers ...Docker) *LAN {
	s.T().Helper()
	needs.System(s.T(), sshLayer)
	needs.Program(s.T(), "ssh-keygen")
	l := bootFrom(s, sshLayer+":"+rootFS, n, dockers)
	l.host(`ssh-keygen -q -t ed25519 -N '' -f "$0/id_ed25519"`, l.Share)
	script := `install -D -m 600 -t .ssh /share/id_ed25519; cp /share/id_ed25519.pub .ssh/authorized_keys
		echo "* $(cat /etc/ssh/ssh_host_ed25519_key.pub)" >.ssh/known_hosts # all have the key of the layer`
	for _, srv := range l.Servers {
		script += fmt.Sprintf("\necho %s %s >>/etc/hosts", srv.Addr, srv.Name)
	}
	l.Each(script)
	return l
}

// AtTerminal returns a script that runs a command at a terminal, where the given lines are typed ahead.
func AtTerminal(command string, typed ...string) string {
	return `set -o pipefail; printf '%s\n' ` + word.ShellLine(typed...) + " | " +
		word.ShellLine("script", "-qec", command, "/dev/null") + ` | tr -d '\r'`
}
