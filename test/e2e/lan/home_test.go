package lan

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin/plugintest"
	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// inLab replaces the servers that docs/getting-started/dns-and-dhcp.md names by those of home.provider, and ssh by the lab's command.
var inLab = strings.NewReplacer("9.9.9.9 149.112.112.112", "192.168.1.9", "set 192.168.1.1 ", "set 192.168.1.9 ",
	"https://raw.githubusercontent.com", "http://192.168.1.9", "ssh root@node2", "nodectl lab exec node2 --",
	"nodectl ui enable", "echo four words of mine | nodectl ui enable --password-file -").Replace

// upstreamAnswer is that of home.provider for any name.
const upstreamAnswer = "198.51.100.7"

type home struct{ *scenario.Scenario }

// TestSystemHome runs the commands of docs/getting-started/dns-and-dhcp.md on two bare machines, and then lets one fail.
func TestSystemHome(t *testing.T) {
	h := home{scenario.Up(t, lab.Options{Nodes: 2, Stopped: true})}
	h.Shell("node2", "ip link set eth0 down; ip link set eth0 name enp1s0 up; ip route add default via 192.168.1.1")
	h.provider()
	h.Host("home-laptop", "192.168.1.2")
	h.Host("home-tablet", "192.168.1.3")
	h.Host("home-phone", "192.168.1.4")
	h.follow("Start with one node")
	h.resolves("laptop", "doubleclick.net", "0.0.0.0")
	h.Until(scenario.Machine, "ip netns exec home-laptop dig +noall +answer @192.168.1.53 example.org", `\s(300|2\d\d)\s+IN`)
	h.follow("A page for your phone")
	h.follow("Add a second node")
	h.follow("Take over DHCP")
	h.Until("node1", "nodectl status", `served with node2(:|$)`, `DNS address`)
	laptop := h.lease("laptop")
	h.follow("Check it")
	h.resolves("laptop", "shop.example.com", "0.0.0.0")
	h.lease("tablet")
	h.lease("phone")
	h.follow("Everyday changes")
	answers := func() {
		t.Helper()
		for name, want := range map[string]string{"laptop.home.arpa": laptop, "nas.home.arpa": "192.168.1.10",
			"doubleclick.net": "0.0.0.0", "shop.example.com": upstreamAnswer, "games.example.com": upstreamAnswer} {
			h.resolves("laptop", name, want)
		}
		h.resolves("tablet", "games.example.com", "0.0.0.0")
	}
	answers()
	h.commands()
	h.renameTablet()
	h.ownServerBlock()
	h.replug()
	h.widen()

	holder := h.Match(h.Until("node1", "nodectl status", `1\.53 at node`), `1\.53 at (node\d)`)
	h.Run(holder, "nodectl wait --converged")
	h.Run(holder, "nodectl snapshot save home.snapshot")
	h.Run(scenario.Machine, "nodectl lab cut "+holder)
	h.Run(scenario.Machine, "nodectl lab kill -9 "+holder)
	h.Want(h.lease("laptop"), "^"+laptop+"$")
	answers()

	h.Shell(holder, "d=$"+lab.EnvNodeDir+"; rm $d/state/*.db; "+
		"nodectl snapshot restore home.snapshot --config $d/Nodefile --state $d/state")
	h.must(h.Lab.Start(t.Context(), holder))
	h.Until(holder, "nodectl dns rule ls", `^games\.example\.com@kids +block`)
}

func (h home) must(err error) {
	h.T().Helper()
	must(h.T(), err)
}

// provider serves a blocklist and DNS.
func (h home) provider() {
	var web net.Listener
	var dns net.PacketConn
	h.must(h.Host("home-provider", "192.168.1.9").Do(func() (err error) {
		if web, err = net.Listen("tcp", "192.168.1.9:80"); err == nil {
			dns, err = net.ListenPacket("udp", "192.168.1.9:53")
		}
		return err
	}))
	list := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, "0.0.0.0 doubleclick.net\n0.0.0.0 shop.example.com\n")
	})}
	go func() { _ = list.Serve(web) }()
	h.T().Cleanup(func() { _ = list.Close() })
	plugintest.Start(h.T(), &wire.Server{PacketConn: dns, Handler: wire.HandlerFunc(func(w wire.ResponseWriter, q *wire.Msg) {
		r := new(wire.Msg).SetReply(q)
		plugintest.Says("A "+upstreamAnswer)(r, false)
		_ = w.WriteMsg(r)
	})})
}

// follow runs the commands of a section of the page. It plays apt and systemd itself.
func (h home) follow(section string) {
	found := false
	ctx := h.T().Context()
	for _, step := range scenario.Transcript(h.T(), "docs/getting-started/dns-and-dhcp.md") {
		if step.Section != section {
			continue
		}
		found = true
		switch {
		case strings.HasPrefix(step.Command, "apt install"):
			h.install(h.Lab.Node(slices.Index([]string{"node1", "node2"}, step.Where) + 1))
		case strings.Contains(step.Command, "nodectl join"):
			h.must(h.Lab.Kill(ctx, "node2", syscall.SIGTERM))
			h.Shell(step.Where, inLab(step.Command))
			h.must(h.Lab.Start(ctx, "node2"))
			h.must(h.Lab.WaitConverged(ctx))
		case step.Where == "laptop":
			h.Until(scenario.Machine, "ip netns exec home-laptop "+step.Command, step.Patterns()...)
		case step.Command == "nodectl confirm":
			h.Until(step.Where, "nodectl status", "is a port of nn-home now")
			fallthrough
		default:
			out := h.Shell(step.Where, inLab(step.Command))
			h.Want(out, step.Patterns()...)
			h.Reject(out, "have no effect")
		}
	}
	if !found {
		h.T().Fatalf("the page has no commands under %q", section)
	}
}

// install starts a node with the packaged Nodefile and without state.
func (h home) install(n *lab.Node) {
	text, err := os.ReadFile("../../../packaging/Nodefile")
	text = fmt.Appendf(text, "node {\nname %s\n}\n", n.Name)
	h.must(errors.Join(err, os.WriteFile(filepath.Join(n.Dir, "Nodefile"), text, 0o644),
		os.RemoveAll(filepath.Join(n.Dir, "state")), h.Lab.Start(h.T().Context(), n.Name)))
	h.Until(n.Name, "nodectl status", `^dns +ok`)
}

func (h home) lease(client string) string {
	h.File("bound.sh", "#!/bin/sh\n[ $1 = bound ] || exit 0\nip address flush dev eth0\n"+
		"ip address add $ip/$mask dev eth0\necho $ip $router $dns $domain\n")
	return h.Match(h.Shell(scenario.Machine, "chmod +x bound.sh; ip netns exec home-"+client+
		" udhcpc -nq -t 60 -T 1 -s ./bound.sh -x hostname:"+client), `^(\S+) 192\.168\.1\.1 192\.168\.1\.53 home\.arpa$`)
}

func (h home) resolves(client, name, want string) {
	h.T().Helper()
	h.Until(scenario.Machine, "ip netns exec home-"+client+" dig +short +timeout=1 +tries=1 @192.168.1.53 "+name,
		"^"+want+"$")
}

// commands changes settings and changes them back.
func (h home) commands() {
	h.Want(h.Shell("node2", `set -e
		nodectl dns group add kids tablet; nodectl dns block games.example.com --group kids
		nodectl dns group add kids TV --unfiltered; nodectl dns group add kids phone; nodectl dns group ls
		nodectl dns group rm kids tv phone; nodectl dns group add kids --unfiltered=false
		nodectl dns upstream set 192.168.1.9 --domain LAN,10.0.0.0/22; nodectl dns upstream ls
		nodectl dns upstream rm lan --domain 10.0.0.0/22
		nodectl dns block a.example A.example.; nodectl dns allow a.example; nodectl __complete dns rule rm x a.
		nodectl dns rule rm a.example
		nodectl diff -f home.conf; nodectl events
		sed -i 's/lease 12h/lease 6h/' home.conf; nodectl apply -f home.conf`),
		`^kids +yes +phone tablet tv +no +always$`, `^10\.0\.0\.0/22 +192\.168\.1\.9`, `^changed +dns_rule +a\.example$`, `^a\.example$`,
		`nodectl dns allow a\.example`, `^changed +network +home$`)
	h.Want(h.Shell("node2", `set -e; nodectl apply -f home.conf --adopt
		sed -i '/^reserve /d' home.conf; nodectl apply -f home.conf --prune`), `^removed +reserve `)
	h.Want(h.Fail("node2", "nodectl dns upstream rm --domain ''"), "the domain is empty")
}

// renameTablet reserves another name for a member of a group.
func (h home) renameTablet() {
	mac := h.Match(h.Shell(scenario.Machine, "ip -n home-tablet link show eth0"), `ether (\S+)`)
	h.Run("node1", "nodectl reserve add 192.168.1.77 "+mac+" slate")
	h.Run("node1", "nodectl dns log on --keep 7d")
	h.must(h.Lab.WaitConverged(h.T().Context()))
	h.Want(h.lease("tablet"), `\.77$`)
	h.resolves("laptop", "slate", "192.168.1.77")
	h.resolves("tablet", "games.example.com", "0.0.0.0")
	h.Until("node1", "nodectl dns log show --client "+mac, `slate .* games\.example\.com +blocked`)
}

// ownServerBlock gives node2 a block that ignores the cluster's settings, and then the packaged one again.
func (h home) ownServerBlock() {
	h.Reject(h.Run("node1", "nodectl status"), "would change", "conflict", "^(objects|overlay) +FAIL")
	h.Shell("node2", `cd $`+lab.EnvNodeDir+`; cp Nodefile packaged; sed -i '/^\.:53 {/,/^}/d' Nodefile
		printf '. {\ncluster cluster.local\nforward . 192.168.1.9\nreload 2s\n}\n' >>Nodefile`)
	h.must(syscall.Kill(h.Lab.Node(2).Proc.PID, syscall.SIGHUP))
	h.Until("node1", "nodectl status", "failover of 192.168.1.53 would change DNS answers: only node1 has `blocklist`")
	h.Want(h.Run("node1", "nodectl dns block b.example"), "have no effect on node2: add `blocklist`")
	h.Shell("node2", "cd $"+lab.EnvNodeDir+"; mv packaged Nodefile")
	h.Gone("node1", "nodectl status", "would change")
}

// replug removes node2's NIC, as if it were a USB adapter. The host configures it again when it returns.
func (h home) replug() {
	h.Netns("home-drawer")
	h.Run("node2", "ip link set enp1s0 netns home-drawer")
	h.Until("node2", "nodectl status", "^overlay +FAIL")
	h.must(h.Lab.Kill(h.T().Context(), "node2", syscall.SIGTERM)) // so that the daemon finds the address there
	h.Run(scenario.Machine, "ip -n home-drawer link set enp1s0 netns "+h.Lab.Node(2).Netns)
	h.Shell("node2", "ip address add 192.168.1.12/24 dev enp1s0; ip link set enp1s0 up")
	h.must(h.Lab.Start(h.T().Context(), "node2"))
	h.Until("node2", "ip link show enp1s0", "master nn-home")
	h.Until("node2", "nodectl status", "^overlay +ok")
	h.must(h.Lab.WaitConverged(h.T().Context()))
}

// widen adds addresses to the range of a network that has leases.
func (h home) widen() {
	apply := func(first string) string {
		return "sed -i 's/range [0-9.]*-/range " + first + "-/' home.conf; nodectl apply -f home.conf --wait all"
	}
	h.Want(h.Shell("node2", "("+apply("192.168.1.120")+") 2>&1 || echo refused"), "other settings", "^refused")
	h.Want(h.Shell("node2", apply("192.168.1.60")), `^changed +network +home$`)
	for _, node := range []string{"node1", "node2"} {
		h.Until(node, "nodectl network show home", `192\.168\.1\.60-192\.168\.1\.249`)
		h.Gone(node, "nodectl conflicts", "range")
	}
	h.Want(h.Run("node1", "nodectl exec --name low --network home --ip 192.168.1.61 -- ip address"), `192\.168\.1\.61/24`)
}
