package joined

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin/plugintest"
	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

// These name servers have the cluster's names too, so a query that falls through gets a wrong machine.
const (
	hostsResolver  = "192.168.1.3"
	officeResolver = "192.168.1.4"
	publicAddr     = "192.0.2.1" // example.com at hostsResolver
)

// namesSite is a cluster without `runtime setup`: server1 has Docker 28 and Podman, and server2 has Docker 26.
type namesSite struct {
	*site
	hosts    []*servers.Server
	upstream sync.Map // the names that hostsResolver and officeResolver have got
}

// preparePodman works around systemd-nspawn, which has no second overlay and no keyring.
const preparePodman = `mkdir -p /etc/containers; cd /etc/containers
	printf '[containers]\nkeyring = false\ncgroups = "disabled"\nenv = ["PATH=/bin"]\n' >containers.conf
	printf '[storage]\ndriver = "vfs"\n' >storage.conf
	printf 'runroot = "/run/containers/storage"\ngraphroot = "/var/lib/containers/storage"\n' >>storage.conf
	systemctl unmask podman.socket podman.service`

const podmanCommand = "PODMAN_IGNORE_CGROUPSV1_WARNING=1 podman"

// newNamesSite runs a script on each server before it installs nodenet.
func newNamesSite(t *testing.T, before string) *namesSite {
	s := scenario.New(t)
	lan := servers.Boot(s, 2, servers.NewDocker, servers.OldDocker)
	w := &namesSite{site: newSite(s, lan), hosts: lan.Servers}
	w.serveColliding(hostsResolver, "192.0.2.")
	w.serveColliding(officeResolver, "198.51.100.")

	lan.Each("echo nameserver " + hostsResolver + " >/etc/resolv.conf\n" + before)
	w.hosts[0].Run(preparePodman)
	lan.Each("dpkg -i /share/*.deb")
	w.hosts[1].Run("nodectl join " + w.hosts[0].Run("nodectl token 2>/dev/null"))
	w.addNetwork("shop")
	w.hosts[0].Run(podmanCommand + " network create -d nodenet shop")
	return w
}

// serveColliding starts a name server whose addresses are in a /24. They refuse connections, so wget ends at once.
func (w *namesSite) serveColliding(at, prefix string) {
	script := "ip address add " + at + "/24 dev br0; ip route add local " + prefix + "0/24 dev lo"
	w.check(w.lan.Client("sh", "-ec", script).Run())

	names := []string{"example.com", "nas", "nas.shop", "wiki.office", "app.corp", dottedAlias, linkAlias}
	for _, name := range slices.Concat(contestedNames, []string{"web", "queue"}) {
		names = append(names, name, name+".shop", name+".corp", name+".edge")
	}
	records := []string{"app. TXT registry", "db. AAAA 2001:db8::1"} // app is a top-level domain without an address
	for i, name := range names {
		records = append(records, fmt.Sprintf("%s. A %s%d", name, prefix, i+1))
	}
	w.serve(at+":53", &w.upstream, records...)
}

func (w *namesSite) addNetwork(name string) {
	w.hosts[0].Run("docker network create -d nodenet --ipam-driver nodenet " + name)
	for _, on := range w.hosts {
		on.Until("docker network inspect pods " + name)
	}
}

// hasLeaked reports whether one of the LAN's name servers has got a query for a name, in whatever case.
func (w *namesSite) hasLeaked(name string) bool {
	for asked := range w.upstream.Range {
		if strings.EqualFold(asked.(string), name+".") {
			return true
		}
	}
	return false
}

// command returns a command of the workload's runtime.
func (w *workload) command(args string) string {
	if w.runtime == byPodman {
		return podmanCommand + " " + args
	}
	return "docker " + args
}

// createCommand takes a name, because Compose creates a successor under a temporary one.
func (w *workload) createCommand(name string) string {
	if w.runtime == byAttach {
		const attach = "ip netns add %s; nodectl attach --netns %[1]s --network %s --namespace %[2]s"
		return fmt.Sprintf(attach, name, w.networks[0])
	}
	args := []string{"create --name", name}
	add := func(flag, value string) {
		if value != "" {
			args = append(args, flag+value)
		}
	}
	for _, network := range slices.Concat(strings.Fields(w.bridge), w.networks) {
		if w.runtime == byPodman {
			add("--network ", network)
			add("--network-alias ", strings.Join(w.aliases, ","))
		} else {
			add("--network name=", strings.Join(slices.Concat([]string{network}, w.aliases), ",alias="))
		}
	}
	add("--hostname ", w.hostname)
	add("--dns ", w.dns)
	add("--dns-search ", w.search)
	add("--label com.docker.compose.project=", w.project)
	add("--label com.docker.compose.service=", w.service)
	if w.oneOff {
		add("--label com.docker.compose.oneoff=", "True")
	} else if w.project != "" {
		add("--label com.docker.compose.oneoff=", "False")
	}
	if w.link != nil {
		add("--link ", w.link.name+":"+linkAlias)
	}
	add("", w.flags)
	if w.runtime == byPodman {
		add("", "--rootfs /bb sleep 1d")
	} else {
		add("", "--init bb sleep 1d")
	}
	return w.command(strings.Join(args, " "))
}

func (w *workload) runCommand() string {
	if w.runtime == byAttach {
		return w.createCommand(w.name)
	}
	return w.createCommand(w.name) + "; " + w.command("start "+w.name)
}

// launch runs workloads, on both hosts at the same time.
func (w *namesSite) launch(workloads ...*workload) {
	w.T().Helper()
	script := ""
	for _, each := range workloads {
		script += fmt.Sprintf("if [ $HOSTNAME = %s ]; then %s; fi\n", w.hosts[each.host].Name, each.runCommand())
	}
	w.lan.Each(script)
	for _, each := range workloads {
		w.inspect(each)
	}
}

// inspect reads the addresses and the network namespace of a workload that has started.
func (w *namesSite) inspect(of *workload) {
	w.T().Helper()
	on := w.hosts[of.host]
	of.state = stateRunning
	of.addrs = map[string]string{}
	of.netns = container{site: w.site, on: on, name: of.name, netns: "/run/netns/" + of.name}
	if of.runtime == byAttach {
		of.addrs[of.networks[0]] = w.Match(on.Run("ip -n "+of.name+" -4 address show eth0"), `inet ([0-9.]+)/`)
		return
	}
	var settings struct {
		SandboxKey string
		Networks   map[string]struct{ IPAddress string }
	}
	w.check(json.Unmarshal([]byte(on.Run(of.command("inspect -f '{{json .NetworkSettings}}' "+of.name))), &settings))
	of.netns.netns = strings.TrimPrefix(settings.SandboxKey, "/var")
	for network, endpoint := range settings.Networks {
		of.addrs[network] = endpoint.IPAddress
	}
}

// ask sends one query to the name server of the workload's resolv.conf. It returns sorted addresses, or else the
// response code, or else the error.
func (w *workload) ask(transport, question string) string {
	server := embedded
	if w.runtime != byDocker {
		server = "10.96.0.10:53"
	}
	conn, err := w.netns.dial(transport, server)
	if err != nil {
		return err.Error()
	}
	defer conn.Close()
	m, err := exchange(conn, question)
	if err != nil {
		return err.Error()
	}
	// A short name may be a CNAME of the full one.
	m.Answer = slices.DeleteFunc(m.Answer, func(rr wire.RR) bool { return rr.Header().Rrtype == wire.TypeCNAME })
	return plugintest.Data(m)
}

// lookUp returns the address that getaddrinfo chooses for each name, or NXDOMAIN if it finds none.
func (w *workload) lookUp(names []string) (map[string]string, error) {
	enter := w.command("exec " + w.name)
	if w.runtime == byAttach {
		enter = "ip netns exec " + w.name
	}
	out, err := w.netns.on.Try(enter + ` busybox sh -c 'for name; do
		echo $name $(busybox wget -T 1 http://$name:1/ 2>&1 | busybox sed -n "s/^Connecting.*(\(.*\):1)/\1/p")
	done' - ` + strings.Join(names, " "))
	found := map[string]string{}
	for line := range strings.Lines(out) {
		name, addr, _ := strings.Cut(strings.TrimSpace(line), " ")
		found[name] = cmp.Or(addr, "NXDOMAIN")
	}
	return found, err
}
