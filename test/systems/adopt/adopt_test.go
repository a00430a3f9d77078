// Package adopt asks whether a host's other programs still work beside nodenet; test/systems/hosts asks the opposite. Each row is a
// server with a past. The test records what works there, and compares that after each step:
//
//	install ──► runtime setup --restart ──► reboot ──► purge
//
// The twins of twins_test.go also compare what does not work, and whole DNS responses.
package adopt

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

func TestMain(m *testing.M) { scenario.Main(m) }

// past is a row.
type past struct {
	servers int    // 0: one. Only the first gets nodenet
	layer   *layer // nil: Debian with Docker
	docker  servers.Docker
	// prepare gives the server its past. Its effects must outlast a reboot.
	prepare func(h *host)
	// works prints further lines for the record.
	works string
	// expect are lines that the first record must have. The transient ones end with the reboot.
	expect, transient []string
	// installed runs after the installation, with the output of dpkg.
	installed func(h *host, output string)
	// setUp replaces a plain `runtime setup --restart`, where that must be refused first.
	setUp  func(h *host)
	purged func(h *host)
	// problem is a word that `status` must show on this host; empty: it has no failure.
	problem string
	// unsupported: the setup stays refused, so that nodenet's networks are not tried.
	unsupported bool
	// restartAfterPurge: the fallback resolver does not know all names, so containers need the restart that dpkg asks for.
	restartAfterPurge bool
}

// layer has further programs, and the units that would start them on every server.
type layer struct {
	name  string
	units []string
}

var (
	firewalls = &layer{"hosts-1", []string{"firewalld.service", "NetworkManager.service", "NetworkManager-wait-online.service",
		"keepalived.service"}}
	resolvers = &layer{"past-1", []string{"systemd-resolved.service", "libvirtd.service", "libvirt-guests.service",
		"libvirtd.socket", "libvirtd-ro.socket", "libvirtd-admin.socket", "virtlogd.service"}}
)

// host is the server under test.
type host struct {
	*servers.Server
	s      *scenario.Scenario
	lan    *servers.LAN
	past   past
	before []string
	// probesRanges is off before the installation, which would find the probes and choose other ranges.
	probesRanges bool
}

// workloads run on every server: a container with a published port on Docker's default bridge, and one on a network of its own.
// Only the first has a restart policy.
const workloads = `docker network create own
	docker run -d --init --name web --restart always -p 8080:80 -h web bb httpd -f -h /etc
	docker run -d --init --name app --network own bb sleep 1d`

// record prints a line for each thing that works.
const record = `set +e
	ip -o address | awk '$2 !~ /^(veth|nn-|nv-)/ && $4 !~ /^fe80/ { print "address", $2, $4 }'
	ip -4 route | sed 's/ linkdown//; s/^/route /'
	ss -Hlntup | awk '{ split($7, user, "\""); n = split($5, at, ":") } at[n] < 32768 { print "listener", $1, $5, user[2] }' |
		sed 's/ docker-proxy$/ dockerd/'
	docker ps --format 'container {{.Names}} {{.Ports}}' | grep -v '^container [a-z]*[.][0-9]'
	resolves() { for name in www.example.com db.office.example ads.example.com; do
		"${@:2}" nslookup -type=a -timeout=1 -retry=1 $name 2>&1 | sed -n "s/^Address: \([0-9.]*\)$/name $1 $name \1/p"; done; }
	resolves host busybox & for c in $(docker ps --format '{{.Names}}' | grep -xE 'web|app|lan'); do resolves $c docker exec $c & done; wait
`

func (h *host) record() []string {
	out, _ := h.Try(record + h.past.works + "\ntrue")
	page, _ := h.lan.Client("curl", "--noproxy", "*", "-sm", "2", "http://"+h.Addr+":8080/hostname").Output()
	return append(strings.Split(strings.TrimSpace(out), "\n"), "published "+strings.TrimSpace(string(page)))
}

// has waits until the record has lines, and returns it.
func (h *host) has(when string, lines ...string) (now []string) {
	h.s.T().Helper()
	h.s.Eventually(when, servers.Soon, func() error {
		now = h.record()
		missing := slices.DeleteFunc(slices.Clone(lines), func(l string) bool { return slices.Contains(now, l) })
		if len(missing) > 0 {
			return fmt.Errorf("missing:\n%s\n\nrecord:\n%s", strings.Join(missing, "\n"), strings.Join(now, "\n"))
		}
		return nil
	})
	return now
}

func (h *host) stillWorks(after string) {
	h.s.T().Helper()
	h.has("all works as before, after "+after, h.before...)
}

// serveDNS starts a name server on the LAN's router, at an address that it adds there.
func (h *host) serveDNS(address string, records ...string) {
	t := h.s.T()
	needs.Program(t, "dnsmasq")
	if out, err := h.lan.Client("ip", "address", "replace", address+"/24", "dev", "br0").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	cmd := h.lan.Client(append([]string{"dnsmasq", "-k", "-C", os.DevNull, "--pid-file=", "--no-resolv", "--no-hosts",
		"--bind-interfaces", "--listen-address=" + address, "--local=/#/", "--address=/example.com/192.0.2.1"}, records...)...)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
}

// settings prints what a refusal must leave alone.
const settings = "cat /etc/docker/daemon.json /etc/nodenet/runtimes.json /run/docker.pid 2>&1 || true"

// refuses requires that the setup and its dry run fail with the patterns, and change nothing.
func (h *host) refuses(patterns ...string) (output string) {
	h.s.T().Helper()
	before := h.Run(settings)
	for _, flags := range []string{"--dry-run", ""} {
		output = h.Run("nodectl runtime setup --restart " + flags + " || echo exit $?")
		h.s.Want(output, append(patterns, "^exit 1$")...)
	}
	if after := h.Run(settings); after != before {
		h.s.T().Errorf("a refusal has changed\n%s\nto\n%s", before, after)
	}
	h.stillWorks("the refusal")
	return output
}

func (h *host) setUp() string {
	h.s.T().Helper()
	out := h.Run("nodectl runtime setup --restart")
	h.s.Want(out, "restarted Docker", "started these containers again: .*app")
	return out
}

// install also requires that no address or route is deleted, even for a moment: keepalived would add its own again.
func (h *host) install() string {
	h.s.T().Helper()
	out := h.Run(`ip -o monitor address route >events & monitor=$!
		until ip route add blackhole 203.0.113.9 metric $((++n)); grep -q 203.0.113.9 events; do sleep 0.1; done
		dpkg --force-unsafe-io -i /share/nodenet.deb 2>&1
		ip route flush 203.0.113.9; until grep -q 'Deleted.*203.0.113.9' events; do sleep 0.1; done; kill $monitor`)
	h.s.Reject(h.Run("grep -vE '203.0.113.9|n[nv]-|proto (78|nodenet)' events || true"), "Deleted")
	return out
}

// nodenetWorks is the control: a setup that does nothing would break nothing.
func (h *host) nodenetWorks() {
	h.s.T().Helper()
	if h.past.unsupported {
		return
	}
	h.Until("docker network inspect pods")
	h.Run("docker run -d --init --name db --network pods bb sleep 1d")
	h.Until("docker exec app nslookup -type=a -timeout=1 db.default.svc.cluster.local | grep '^Address: 10[.][0-9.]*$'")
	h.Run("docker run --rm --network pods bb sh -c 'ping -c 1 db && nslookup -type=a www.example.com'; docker rm -f db")
	if h.past.problem == "" {
		h.Until("nodectl status --check")
	} else {
		h.Until("nodectl status | grep " + h.past.problem)
	}
}

func boot(t *testing.T, p past) *host {
	s := scenario.New(t)
	h := &host{s: s, past: p}
	n, dockers := max(p.servers, 1), []servers.Docker{p.docker, p.docker}
	if p.layer == nil {
		h.lan = servers.Boot(s, n, dockers...)
	} else {
		h.lan = servers.BootWith(s, n, p.layer.name, p.layer.units, dockers...)
	}
	h.Server = h.lan.Servers[0]
	h.lan.Put("nodenet.deb", servers.Package(t))
	h.serveDNS("192.168.1.1")
	p.prepare(h)
	return h
}

func try(t *testing.T, p past) {
	h := boot(t, p)
	h.Run(workloads)
	h.before = h.has("the control", slices.Concat(p.expect, p.transient, []string{"published web",
		"name host www.example.com 192.0.2.1", "name web www.example.com 192.0.2.1", "name app www.example.com 192.0.2.1"})...)
	t.Logf("before nodenet:\n%s", strings.Join(h.before, "\n"))

	output := h.install()
	h.stillWorks("the installation")
	if p.installed != nil {
		p.installed(h, output)
	}

	if p.setUp != nil {
		p.setUp(h)
	} else {
		h.setUp()
	}
	h.stillWorks("the setup")
	h.nodenetWorks()

	h.before = slices.DeleteFunc(h.before, func(line string) bool { return slices.Contains(p.transient, line) })
	h.Reboot()
	h.Run("docker start app")
	h.stillWorks("a reboot")
	h.nodenetWorks()

	output = h.Run("dpkg --force-unsafe-io --purge nodenet 2>&1")
	if p.restartAfterPurge {
		h.Run(h.s.Match(output, "then run: (.*)") + "; docker start app")
	}
	h.stillWorks("the purge")
	if p.purged != nil {
		p.purged(h)
	}
}
