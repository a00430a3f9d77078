// Package remote runs a cluster from another machine, through a real sshd, and from one of its nodes.
package remote

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

func TestMain(m *testing.M) { scenario.Main(m) }

// server runs sshd with a /run and users of its own, in which node1's socket is at the default place. The shell of
// admin prints a greeting, as many do.
const server = `
mkdir run && mount -t tmpfs -o mode=755 run run
mkdir run/sshd run/nodenet run/bin run/home
mount --bind "$(dirname "$NODENET_SOCKET")" run/nodenet
chmod 755 run/nodenet # a lab keeps it private
cp "$(command -v nodectl)" run/bin/ && cp key.pub run/keys && chmod -R a+rX run/bin run/keys run/home
echo 'echo Welcome to the server' >run/home/.bashrc
cat >run/passwd <<END
admin:*:0:0::/run/home:/bin/bash
guest:*:64056:64056::/:/bin/sh
sshd:*:64057:64057::/run/sshd:/bin/false
END
mount --bind run/passwd /etc/passwd
mount --rbind run /run
exec "$(command -v sshd)" -D -e -f /dev/null -h "$PWD/hostkey" -o ListenAddress=ADDRESS:2222 -o PidFile=none \
	-o AuthorizedKeysFile=/run/keys -o StrictModes=no -o PasswordAuthentication=no -o KbdInteractiveAuthentication=no \
	-o DisableForwarding=yes -o SetEnv=PATH=/run/bin:/usr/bin:/bin
`

// clientConfig has settings for interactive logins, which must not get in the way.
const clientConfig = `Host one
	HostName ADDRESS
	Port 2222
	User admin
	RequestTTY force
	RemoteCommand tmux attach
Host *
	IdentityFile key
	IdentitiesOnly yes
	IdentityAgent none
	UserKnownHostsFile known_hosts
	StrictHostKeyChecking accept-new
	BatchMode yes
	LogLevel error
`

// prints waits until the output of a process matches a pattern, and returns it.
func prints(s *scenario.Scenario, p *scenario.Process, pattern string) string {
	s.T().Helper()
	re := regexp.MustCompile("(?m)" + pattern)
	s.Eventually("output "+pattern, 2*time.Minute, func() error {
		if out := p.Output(); !re.MatchString(out) {
			return fmt.Errorf("got:\n%s", out)
		}
		return nil
	})
	return p.Output()
}

func TestSystemRemote(t *testing.T) {
	t.Setenv("PATH", os.Getenv("PATH")+":/usr/sbin")
	ssh := needs.Program(t, "ssh")
	needs.Program(t, "sshd")
	client := clientBuild(t)
	s := scenario.Up(t, lab.Options{})
	address := s.Lab.Node(1).Addr.String()
	s.File("server", strings.ReplaceAll(server, "ADDRESS", address))
	s.File("config", strings.ReplaceAll(clientConfig, "ADDRESS", address))
	s.File("ssh", "#!/bin/sh\nexec "+ssh+" -F config \"$@\"\n")
	s.Shell(scenario.Machine, "mkdir path; install ssh path/; for k in key hostkey; do ssh-keygen -q -t ed25519 -N '' -f $k; done")
	sshd := s.Start("node1", "unshare --mount sh -e server")

	// Commands are typed on node2, whose own daemon they must not use.
	env := "env PATH=" + strings.Join([]string{s.Dir() + "/path", s.Lab.Dir() + "/bin", os.Getenv("PATH")}, ":")
	one := env + " nodectl --host ssh://one "
	s.Until("node2", one+"status", `^node1  up`)

	t.Log("--host")
	s.Want(s.Run("node2", env+" NODENET_SOCKET= NODENET_HOST=ssh://admin@"+address+":2222/run/nodenet/nodectl.sock nodectl version"),
		"daemon of node1")
	logins := strings.Count(sshd.Output(), "Accepted publickey")
	s.Run("node2", one+"service add web --port 80 --select app=web") // makes two requests
	if got := strings.Count(sshd.Output(), "Accepted publickey") - logins; got > 1 {
		t.Errorf("%d logins for one command", got)
	}
	s.Run("node2", one+"wait --converged --timeout 2m") // a stream
	s.Want(s.Run("node3", "nodectl service ls"), "web")
	s.Run("node2", one+"snapshot save saved")
	if _, err := os.Stat(filepath.Join(s.Dir(), "saved")); err != nil {
		t.Errorf("the file is not on the machine of the command: %v", err)
	}
	s.Want(s.Fail("node2", one+"service show nosuch"), "no service nosuch")
	s.Want(s.Fail("node2", one+"cleanup"), "works on the machine where it runs")
	guest := env + " nodectl --host ssh://guest@one "
	s.Want(s.Run("node2", guest+"service ls"), "web")
	s.Want(s.Fail("node2", guest+"service rm web"), "read-only")
	s.Want(s.Fail("node2", guest+"status --node node3"), "only root and members of group nodenet")
	s.Want(s.Fail("node2", env+" nodectl --host ssh://stranger@one status"), "Permission denied", "ssh could not log in")

	t.Log("the client-only build: status, apply, diff, events and ui")
	client = env + " NODENET_SOCKET= " + client + " "
	clientBasics(s, client)
	laptop := client + "--host ssh://one "
	s.File("shop.conf", "service shop.default {\n\tport 80\n\tselect app=shop\n}\n")
	s.Want(s.Fail("node2", laptop+"diff -f shop.conf"), "shop")
	follow := s.Start("node2", laptop+"events --follow")
	prints(s, follow, `node1 .* service add web`)
	s.Want(s.Run("node2", laptop+"apply -f shop.conf"), "shop")
	prints(s, follow, `node1 .* apply`)
	s.Run("node2", laptop+"diff -f shop.conf")
	s.Reject(follow.Interrupt(), "trying again")
	ui := s.Start("node2", laptop+"ui")
	page := s.Match(prints(s, ui, `^http://\S+\n`), `^(http://\S+)`)
	s.Until("node2", "curl -sSf "+page+"api/page?view=services", "shop")
	s.Until("node2", "curl -sSf "+page+"api/detail?ref=services/shop.default", "nodectl --host ssh://one ")
	listLogins := "pgrep -af '^nodectl stdio|^" + ssh + " -F config'"
	s.Want(s.Run(scenario.Machine, listLogins), `^\d+ nodectl stdio`, "-F config")
	ui.Stop()
	// docker/for-mac#6834: ssh processes piled up.
	s.Eventually("every login has ended", time.Minute, func() error {
		if out, err := s.Exec(scenario.Machine, listLogins); err == nil {
			return errors.New(out)
		}
		return nil
	})

	t.Log("--node")
	s.Want(s.Run("node2", one+"status --node node3"), `^node3  up`)
	s.Want(s.Run("node2", "nodectl --node node3 dns query web.default.svc.cluster.local"), `10\.96\.`)
	s.Want(s.Run("node2", "nodectl --node node3 lb dump"), "nodenet")
	s.Want(s.Fail("node2", "nodectl --node node3 ingress ca --new"), "is not forwarded")
	s.Want(s.Fail("node2", "nodectl --node nod3 status"), "did you mean node3")
	const empty = `warn +services: shop.default has no backend`
	s.Until("node2", one+"status --all --check", `node1 +alive .* 3/3 +0 +`+empty, `node2 +alive .* `+empty,
		`node3 +alive .* `+empty)
	out, _ := s.Try("node2", one+"doctor --all") // its results depend on the machine
	s.Want(out, `^NODE.*\n(node\d +(ok|warn|FAIL) .*\n){3}$`)
	s.Reject(out, "does not respond")

	t.Log("a dead node")
	kill := func(node string) {
		if err := s.Lab.Kill(t.Context(), node, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
	}
	kill("node3")
	s.Until("node2", "nodectl peers", `^node3 +dead`) // until then, each request waits for it
	s.Until("node2", "nodectl status --all", `node3 .* FAIL +does not respond`, `node1 +alive`)
	s.Want(s.Fail("node2", "nodectl doctor --all"), `node3 +FAIL +does not respond`)
	kill("node1")
	s.Want(s.Fail("node2", one+"doctor"), `^CHECK.*\ndaemon +FAIL +ssh://one: the nodenet daemon is not running.*\n\z`)
}
