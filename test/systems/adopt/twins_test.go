package adopt

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

// Twins are two equal hosts, each in its own copy of this network. One gets nodenet, and the manual must list every
// difference between them.
//
//	neighbour lan 192.168.1.1 ── eth0  host  eth1 ── 10.20.0.9 neighbour private
//	  with the addresses below          │
//	                           containers web, app
const (
	internet    = "203.0.113.5"
	inServices  = "10.100.0.5"
	inWorkloads = "10.244.200.5"
)

const manual = "../../../docs/reference/host-changes.md"

// The manual's sections.
const (
	whileInstalled = "While nodenet is installed"
	afterSetup     = "After runtime setup"
	withIPv6       = "With an IPv6 network"
	notForwarding  = "On a host that did not forward"
	afterRemoval   = "After a removal"
)

// trait is a row: something that a used host has. Traits that do not interfere share a pair of twins.
type trait struct {
	// prepare runs on both twins, before their first reboot, and running after it.
	prepare, running string
	// facts prints further ones: see hostState.
	facts string
	// expect are patterns for facts that both twins have from the installation on. They prove that the trait has its effect.
	expect []string
	// installed runs after the installation, and rebooted after the reboot that follows.
	installed, rebooted func(*twins)
}

type twins struct {
	s             *scenario.Scenario
	with, without *host
	traits        []trait
	sections      []string // of the manual, which apply now
}

// unit returns a script that enables a service.
func unit(name, order, service string) string {
	return fmt.Sprintf("cat >/etc/systemd/system/%s.service <<'END'\n[Unit]\n%s\n[Service]\n%s\n"+
		"[Install]\nWantedBy=multi-user.target\nEND\nsystemctl enable %[1]s\n", name, order, service)
}

// privateLAN connects the second NIC at each boot.
var privateLAN = `echo 'ip netns add private; ip link add eth1 type veth peer name eth0 netns private; ip link set eth1 up
	ip address add 10.20.0.1/24 dev eth1; ip address add fd00:20::1/64 dev eth1 nodad
	ip -n private link set lo up; ip -n private link set eth0 up
	ip -n private address add 10.20.0.9/24 dev eth0; ip -n private address add fd00:20::9/64 dev eth0 nodad
	ip -n private route add default via 10.20.0.1; ip -n private route add default via fd00:20::1' >/etc/private.sh
	printf 'Address=fd00:1::11/64\nLinkLocalAddressing=ipv6\nIPv6AcceptRA=no\n' >>/etc/systemd/network/eth0.network
	` + unit("private", "Before=network.target", "Type=oneshot\nRemainAfterExit=yes\nExecStart=sh -e /etc/private.sh")

const runContainer = "docker run -d --init --restart always "

// bootUsed returns a host with some traits, freshly booted.
func bootUsed(s *scenario.Scenario, docker servers.Docker, traits ...trait) *host {
	h := &host{s: s, lan: servers.BootWith(s, 1, "bind9-dhcpcd-1", []string{"named.service", "dhcpcd.service"}, docker)}
	h.Server = h.lan.Servers[0]
	h.lan.Put("nodenet.deb", servers.Package(s.T()))
	out, err := h.lan.Client("sh", "-ec", `for a; do ip address add $a dev br0; done; ip address add fd00:1::1/64 dev br0 nodad
		ip route add default via 192.168.1.11; ip route add default via fd00:1::11`,
		"sh", internet, inServices, inWorkloads).CombinedOutput()
	if err != nil {
		s.T().Fatalf("%v: %s", err, out)
	}
	zone := []string{"--host-record=shop.example,192.0.2.7,2001:db8::7", "--mx-host=shop.example,mx.example.net",
		"--txt-record=shop.example,v=spf1", "--srv-host=shop.example,sip.example.net,5060",
		"--cname=alias.shop.example,sip.example.net", "--host-record=sip.example.net,192.0.2.8"}
	h.serveDNS("192.168.1.1", zone...)
	h.serveDNS("192.168.1.53", append(zone, "--host-record=db.office.example,192.168.9.7")...)
	h.Run(privateLAN + `mkdir -p /etc/docker; docker network create own
		` + runContainer + `--name web -p 8080:7000 -p 8080:7000/udp bb sleep 1d
		` + runContainer + `--name app --network own bb sleep 1d`)
	for _, tr := range traits {
		h.Run(tr.prepare)
	}
	h.Reboot()
	for _, tr := range traits {
		h.Run(tr.running)
	}
	return h
}

func compareTwins(t *testing.T, docker servers.Docker, traits ...trait) {
	s := scenario.New(t)
	tw := &twins{s: s, with: bootUsed(s, docker, traits...), without: bootUsed(s, docker, traits...)}
	tw.compare("the first boot")

	tw.with.install()
	tw.with.Until("ip address show nn-pods | grep -F 10.244.0.1/")
	tw.with.probesRanges = true
	tw.without.probesRanges = true
	tw.traits = traits
	tw.sections = []string{whileInstalled}
	for _, tr := range traits {
		if tr.installed != nil {
			tr.installed(tw)
		}
	}
	tw.startMember()
	tw.compare("the installation")

	tw.with.Reboot()
	tw.without.Reboot()
	for _, tr := range traits {
		if tr.rebooted != nil {
			tr.rebooted(tw)
		}
	}
	tw.startMember()
	tw.compare("a reboot")

	tw.with.Run("[ ! -e /run/docker.pid ] || docker rm -f member; dpkg --force-unsafe-io --purge nodenet")
	tw.sections = []string{afterRemoval}
	tw.compare("the purge")
}

// startMember is the control: a nodenet that does nothing would change nothing.
func (tw *twins) startMember() {
	h := tw.with
	if slices.Contains(tw.sections, notForwarding) {
		h.Run("nodectl exec --name member -- ping -c 1 192.168.1.1")
	} else {
		h.Until("docker network inspect pods")
		h.Run("docker start member || " + runContainer + "--name member --network pods bb sleep 1d")
		h.Until("docker exec member sh -c 'ping -c 1 -W 1 192.168.1.1 && ping -c 1 member.default.svc.cluster.local'")
	}
	h.Until("nodectl status --check")
}

// compare waits until the twins have settled in states that differ only as the manual says.
func (tw *twins) compare(after string) {
	t := tw.s.T()
	t.Helper()
	listed := listedIn(t, tw.sections)
	expect := []string{"DNS records: host MX * NOERROR *mx.example.net*", "path: host to neighbour private: udp * reaches *"}
	var more string
	for _, tr := range tw.traits {
		expect = append(expect, tr.expect...)
		more += tr.facts + "\n"
	}
	tw.s.Eventually("the twins are alike after "+after, servers.Soon, func() error {
		var facts [2][]fact
		var errs [2]error
		var both sync.WaitGroup
		for i, h := range []*host{tw.with, tw.without} {
			places := h.places()
			both.Go(func() { facts[i], errs[i] = h.observe(places, more) })
		}
		both.Wait()
		var wrong []string
		for i, twin := range []string{"with nodenet", "without nodenet"} {
			for _, f := range facts[i] {
				// nodenet adds interfaces, ports and rules, but takes none away.
				lost := i == 1 && slices.Contains([]string{"interface", "port", "route", "routing rule"}, f.kind)
				if !slices.Contains(facts[1-i], f) && (lost || !listed.MatchString(f.kind+": "+f.name)) {
					wrong = append(wrong, fmt.Sprintf("%s (only %s)", f, twin))
				}
			}
			for _, pattern := range missing(facts[i], expect) {
				wrong = append(wrong, fmt.Sprintf("%s (missing %s)", pattern, twin))
			}
		}
		if err := cmp.Or(errs[:]...); err != nil || len(wrong) == 0 {
			return err
		}
		slices.Sort(wrong)
		return errors.New("\n" + strings.Join(slices.Compact(wrong), "\n"))
	})
}

// missing returns the patterns that match no fact.
func missing(facts []fact, patterns []string) []string {
	return slices.DeleteFunc(slices.Clone(patterns), func(pattern string) bool {
		re := anyOf(pattern)
		return slices.ContainsFunc(facts, func(f fact) bool { return re.MatchString(f.String()) })
	})
}

// anyOf compiles patterns in which "*" stands for any text.
func anyOf(patterns ...string) *regexp.Regexp {
	quoted := regexp.QuoteMeta(strings.Join(patterns, "\n"))
	return regexp.MustCompile("^(" + strings.NewReplacer(`\*`, ".*", "\n", "|").Replace(quoted) + ")$")
}

// listedIn matches the "KIND: NAME" of the differences in some sections of the manual.
func listedIn(t *testing.T, sections []string) *regexp.Regexp {
	page, err := os.ReadFile(manual)
	if err != nil {
		t.Fatal(err)
	}
	rows := regexp.MustCompile("(?m)^\\| ([^|]+) \\| `([^|]+)` \\|")
	var patterns []string
	for _, heading := range sections {
		_, text, found := strings.Cut(string(page), "\n## "+heading+"\n")
		if !found {
			t.Fatalf("%s has no section %q", manual, heading)
		}
		text, _, _ = strings.Cut(text, "\n## ")
		for _, row := range rows.FindAllStringSubmatch(text, -1) {
			for name := range strings.SplitSeq(row[2], "`, `") {
				patterns = append(patterns, row[1]+": "+name)
			}
		}
	}
	return anyOf(patterns...)
}
