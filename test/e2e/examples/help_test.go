package examples

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

const nodefile = `network pods 10.244.0.0/16 fd00:10:244::/112 {
    pin 10.244.{$NODENET_INDEX}.0/24
    masquerade
}
network storage 10.50.0.0/16
network office 192.168.15.0/24 {
    overlay none
    dhcp
}
services 10.96.0.0/12 fd00:10:96::/108
`

// machine is where namespaces are made: a node of the lab cannot show others its mounts. Commands there go to node1.
const machine = scenario.Machine

// A setting is what the examples of a command take for granted. Those of a command without one run on node1, and
// have to succeed.
type setting struct {
	command       string
	where         string // empty: node1
	before, after string // scripts
	shows         string // a pattern for the output of all examples and of after
	// each runs in the shell of each example, before it.
	each string
	// until is for examples that go on: a script that succeeds once the example works. The example's output is in
	// the file "output".
	until map[string]string // by a part of the example
	// refused is the error of examples that need what no lab has.
	refused string
}

// settings are in the order in which they run. The commands without one run at "*".
var settings = []setting{
	{command: "lab workload add", where: machine, after: "nodectl endpoints", shows: `web1\.apps.* fd00:`},
	{command: "lab exec", where: machine, shows: "1 received", after: "nodectl lab workload rm web1.apps"},
	{command: "network add", after: "nodectl wait --converged; nodectl network ls", shows: `db +10\.60\.0\.0/16`},
	{command: "attach", where: machine, shows: `10\.244\.1\.9/`, before: "ip netns add web1; ip netns add router",
		each: `[ -e pid ] || unshare -n sh -c 'sleep 600 >/dev/null 2>&1 & echo $! >pid'
			nodectl() { command nodectl "${@/4711/$(cat pid)}"; }`,
		after: `for w in red web1.apps router; do nodectl detach $w; ip netns del ${w%.*}; done
			nodectl detach db; kill $(cat pid)`},
	{command: "service add", after: "nodectl service ls", shows: `db\.default +10\.103\.132\.104 +fd00:`},
	{command: "service set", after: "nodectl service show web.apps; nodectl service set web.apps --drop affinity",
		shows: `affinity +10m`},
	{command: "service backend add", before: "nodectl service add db.apps --port 3306 --select app=db", shows: `db\.apps`},
	{command: "service weight", shows: `fd00:10:244::\S+ .* web-1 .* 99 `},
	{command: "service drain", shows: "no connections left"},
	{command: "exec", shows: `(?s)postgres\n.*python saw `,
		until: map[string]string{"http.server": "nodectl lab exec node2 -- curl -sm 2 192.168.1.11:8080"}},
	{command: "wait", where: machine, before: "nodectl lab workload add node1 web --label app=web --serve 80"},
	{command: "capture", until: map[string]string{
		"|": "grep 'reading from file' output",
		">": "ping -c1 10.244.1.20; tcpdump -nr - <web.pcap | grep 'echo request'"}},
	{command: "policy add", shows: `db\.apps`,
		before: `printf 'policy db.apps {\n select app=db\n ingress {\n from labels app=web\n }\n}\n' >policies`},
	{command: "apply", before: "echo 'name shop.example 192.0.2.80' >shop.conf", shows: `(?s)would add +name.*1 added`},
	{command: "diff", after: "nodectl name rm shop.example"},
	{command: "export", after: "nodectl diff -f cluster.conf && cat cluster.conf", shows: `(?s)network db .*policy db\.apps`},
	{command: "lease import", shows: `(?s)would add +lease.*2 added`,
		before: `echo '0 02:00:00:00:00:01 192.168.15.30 tv *' >dhcp.leases
			printf '[dhcp]\nhosts = ["02:00:00:00:00:01,192.168.15.30,tv"]\n' >pihole.toml`},
	{command: "policy test", before: "nodectl wait --converged", shows: "allowed"},
	{command: "ingress add", before: `
		nodectl service add photos.apps --port 80 --select app=web
		nodectl service add admin.apps --port 8080 --select app=web
		nodectl service add fallback --port 80 --select app=web`},
	{command: "ingress set", shows: `restricted by client`},
	{command: "ingress ca", shows: "BEGIN CERTIFICATE"},
	{command: "firewall integrate", shows: "(?s)DOCKER-USER.*ufw-before-forward",
		before: "iptables-nft -N DOCKER-USER; iptables-nft -N ufw-before-forward"},
	{command: "explain", before: "until nodectl explain 10.244.2.7 >/dev/null; do sleep 0.2; done"}, // the first probe
	{command: "device add", before: "nodectl encryption on", after: "cat laptop.conf; nodectl encryption off",
		shows: `(?s)PrivateKey.*added device laptop.*AllowedIPs = 10\.244\.0\.0/16.*cut off.*laptop, phone, tablet`},
	{command: "dns upstream set", each: `nodectl() { set -- "${@/9.9.9.9/203.0.113.10}"
			command nodectl "${@/%192.168.1.1/203.0.113.10}"; }`,
		after: "nodectl dns upstream rm . fritz.box 192.168.178.0/24"},
	{command: "dns group add", after: "nodectl dns group ls", shows: `servers +yes +192\.168\.1\.0/28`},
	{command: "dns blocklist add", before: "echo games.example >games.txt", after: "nodectl dns blocklist rm games",
		each: `nodectl() { command nodectl "${@#https://example.com/}"; }`},
	{command: "dns log show", before: "nodectl dns log on", after: "nodectl dns log off"},
	{command: "machine set", after: "nodectl machine ls; nodectl machine rm Printer; nodectl machine rm 52:54:00:12:34:56",
		shows: `(?s)block +games\.example\.com.*Printer +192\.168\.1\.20`},
	{command: "machine import", before: `printf 'Name,IP address\nScanner,192.168.1.21\n' >machines.csv`,
		shows: `(?s)would add +Scanner.*1 added`},
	{command: "machine export", after: "cat machines.csv; nodectl machine rm Scanner", shows: `"Scanner",`},
	{command: "*"},
	{command: "runtime setup", shows: `daemon\.json`},
	{command: "kubernetes setup", refused: "kubeconfig"},                          // test/systems/kubernetes has one
	{command: "runtime adopt", refused: "no running container of Docker"},         // test/systems/runtimes has containers
	{command: "node add", refused: "no package of nodenet", before: "mkdir dist"}, // test/systems/nodeadd has hosts with sshd
	{command: "node upgrade", refused: "no package of nodenet", before: "mkdir -p dist"},
	{command: "token", shows: "(?s)cluster ID.*5 times", after: "rm -r /var/lib/nodenet"},
	{command: "join", where: machine, shows: "cluster ID", after: "rm -r /var/lib/nodenet",
		each: `rm -rf /var/lib/nodenet; token=$(command nodectl lab exec node1 -- nodectl token)
			nodectl() { ssh node4 nodectl "${@/nn1.*/$token}"; }`},
	{command: "init", where: "outside", each: "unset NODENET_SOCKET", shows: `(?s)prod.*nn1\.`,
		after: "systemctl stop nodenet"},
	{command: "secret rotate", shows: "rotated"},
	{command: "node drain", shows: "(?s)node3 is drained and idle.*node3 is in service"},
	{command: "node forget", shows: "forgot +node3",
		before: "nodectl lab kill node3; until nodectl peers | grep '^node3 *dead'; do sleep 0.2; done"},
	{command: "lab", where: machine, each: "unset NODENET_LAB", shows: "3 alive"},
}

// helpExamples returns the lines of the examples by command. The manual pages have the same text as --help, and one
// process writes them all.
func helpExamples(t *testing.T, s *scenario.Scenario) map[string][]string {
	t.Helper()
	s.Run(scenario.Machine, "nodectl man man")
	pages, err := filepath.Glob(filepath.Join(s.Dir(), "man", "*"))
	if err != nil {
		t.Fatal(err)
	}
	all := map[string][]string{}
	for _, page := range pages {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		_, examples, found := strings.Cut(string(text), ".SH EXAMPLE\n.EX\n")
		if !found {
			continue
		}
		examples, _, _ = strings.Cut(examples, ".EE\n")
		command := strings.TrimSuffix(strings.TrimPrefix(filepath.Base(page), "nodectl-"), ".8")
		command = strings.ReplaceAll(command, "-", " ")
		for line := range strings.Lines(strings.TrimSpace(examples)) {
			all[command] = append(all[command], strings.TrimSpace(line))
		}
	}
	return all
}

func TestHelpExamples(t *testing.T) {
	for _, program := range []string{"curl", "iptables-nft", "ping", "tcpdump"} {
		needs.Program(t, program)
	}
	disposableServer(t)
	t.Setenv("NODENET_SOCKET", filepath.Join(lab.DefaultRoot, "help", "node1", "nodectl.sock"))
	s := scenario.Up(t, lab.Options{Name: "help", Nodefile: nodefile})
	s.Host("node4", "192.168.1.14")
	s.Shell(scenario.Machine, `sed -i '/^postgres:/d; /^libvirt-qemu:/d' /etc/passwd
		printf '%s:x:64055:64055::/:/bin/sh\n' postgres libvirt-qemu >>/etc/passwd`)
	s.Workload(1, "web-1", "--namespace apps --label app=web --ip 10.244.1.7")
	s.Workload(1, "apps-web", "--name web --namespace apps --label app=web --ip 10.244.1.20")
	s.Workload(1, "web-canary", "--namespace apps --label app=web --ip 10.244.1.2")
	s.Workload(1, "client", "--namespace apps")
	s.Workload(2, "db", "--ip 10.244.2.7")
	s.Workload(2, "apps-db", "--name db --namespace apps --label app=db")

	examples := helpExamples(t, s)
	var others []setting
	for command := range examples {
		if !slices.ContainsFunc(settings, func(x setting) bool { return x.command == command }) {
			others = append(others, setting{command: command})
		}
	}
	slices.SortFunc(others, func(a, b setting) int { return cmp.Compare(a.command, b.command) })
	at := slices.IndexFunc(settings, func(x setting) bool { return x.command == "*" })
	for _, x := range slices.Concat(settings[:at], others, settings[at+1:]) {
		if len(examples[x.command]) == 0 {
			t.Errorf("%s has no examples", x.command)
		}
		x.where = cmp.Or(x.where, "node1")
		x.run(t, s, examples[x.command])
	}
}

// run types the examples of a command, one after the other.
func (x setting) run(t *testing.T, s *scenario.Scenario, examples []string) {
	t.Helper()
	var all string
	note := func(what, out string, err error) {
		t.Helper()
		all += out
		if err != nil {
			t.Errorf("nodectl %s --help: %s: %v\n%s", x.command, what, err, out)
		}
	}
	script := func(text string) {
		t.Helper()
		if text != "" {
			out, err := s.TryShell(x.where, text)
			note(text, out, err)
		}
	}
	script(x.before)
	for _, line := range examples {
		out, going, err := x.example(s, line)
		if going != nil {
			defer going.Stop() // the next example may be its client
		}
		if x.refused != "" && err != nil && strings.Contains(out, x.refused) {
			err = nil
		}
		note(line, out, err)
	}
	script(x.after)
	if !regexp.MustCompile(x.shows).MatchString(all) {
		t.Errorf("nodectl %s --help: nothing in the output matches %q:\n%s", x.command, x.shows, all)
	}
}

// example runs one line in a shell. If it is one that goes on, the caller stops the process.
func (x setting) example(s *scenario.Scenario, line string) (string, *scenario.Process, error) {
	s.File("example", x.each+"\n"+line+"\n")
	const shell = `bash -e -o pipefail -c "$(cat example)"`
	for part, works := range x.until {
		if !strings.Contains(line, part) {
			continue
		}
		s.Shell(machine, "rm -f output")
		// timeout passes the signal that stops it on to all programs of a pipe.
		p := s.Background(x.where, "sh -c 'exec timeout 2m "+shell+" >output 2>&1'")
		var ended error
		s.Eventually(line, time.Minute, func() error {
			select {
			case <-p.Done():
				ended = errors.New("has ended")
				return nil
			default:
				_, err := s.TryShell(x.where, works)
				return err
			}
		})
		return s.Run(scenario.Machine, "cat output"), p, ended
	}
	out, err := s.TryShell(x.where, shell)
	return out, nil, err
}
