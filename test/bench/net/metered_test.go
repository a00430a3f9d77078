package net

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

const (
	// restTime is longer than any part of a node waits before it takes a path for idle.
	restTime = 50 * time.Second
	// meteredTime covers the longest regular interval but those of ten minutes and more.
	meteredTime = 5 * time.Minute
	month       = 30 * 24 * time.Hour
)

// source is a kind of packet. match has %s where the direction's word for the interface goes.
type source struct {
	name, match string
	overhead    float64 // bytes that each packet gains until it is an Ethernet frame
}

// sources returns the kinds of packets of a node behind NAT; the first that matches counts. link is the local port of
// its connection for replication.
func sources(link string) []source {
	const ethernet, tunnel = 14, 14 + 20 + 8 + 32 + 8 // WireGuard pads to 16 bytes
	return []source{
		{"membership", `%s "nw-cluster" meta l4proto { tcp, udp } th dport 7946`, tunnel},
		{"membership", `%s "nw-cluster" meta l4proto { tcp, udp } th sport 7946`, tunnel},
		{"data-path probes", `%s "nw-cluster" udp dport 4789`, tunnel},
		{"other packets in the tunnel", `%s "nw-cluster"`, tunnel},
		{"mesh pings", `%s "eth0" meta l4proto udp @th,64,32 0x6e6e7701`, ethernet},
		{"WireGuard's handshakes and keep-alives", `%s "eth0" meta l4proto udp @th,64,8 { 1, 2 }`, ethernet},
		{"WireGuard's handshakes and keep-alives", `%s "eth0" udp length 40`, ethernet},
		{"link pings and anti-entropy", `%s "eth0" tcp sport ` + link, ethernet},
		{"link pings and anti-entropy", `%s "eth0" tcp dport ` + link, ethernet},
		{"relay pings and other TCP", `%s "eth0" meta l4proto tcp`, ethernet},
	}
}

func number(t *testing.T, s string) float64 {
	t.Helper()
	n, err := strconv.ParseFloat(strings.TrimSpace(s), 64)
	must(t, err)
	return n
}

// linkPort returns the local port of node2's connection that has received most, which is the one with the cluster state.
func linkPort(t *testing.T, s *scenario.Scenario) (port string) {
	most := 0.0
	out := s.Run("node2", "ss -HOtin state established dst 198.19.1.11:7947")
	for _, m := range regexp.MustCompile(`:(\d+) .*bytes_received:(\d+)`).FindAllStringSubmatch(out, -1) {
		if n := number(t, m[2]); n > most {
			most, port = n, m[1]
		}
	}
	return port
}

// TestMeteredUplink: the Ethernet frames that idle nodes at home exchange with a VPS, in both directions.
func TestMeteredUplink(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-net")
	}
	for _, nodes := range []int{1, 2} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			s := scenario.Up(t, lab.Options{Sites: []lab.Site{{Kind: lab.SiteFirewall, Nodes: 1},
				{Kind: lab.SiteHome, Nodes: nodes}}})
			workloads(s)
			time.Sleep(restTime)
			list, rules := []source(nil), ""
			if nodes == 1 {
				list = sources(linkPort(t, s))
			}
			for _, c := range [][2]string{{"prerouting", "iifname"}, {"postrouting", "oifname"}} {
				rules += fmt.Sprintf("chain %s { type filter hook %[1]s priority -450\n", c[0])
				for _, x := range list {
					rules += fmt.Sprintf(x.match, c[1]) + " counter accept\n"
				}
				rules += "}\n"
			}
			s.File("count.nft", "table inet count {\n"+rules+"}\n")
			uplink := func() float64 {
				return number(t, s.Shell("site2", `awk '$1 == "wan:" { print $2 + $10 }' /proc/net/dev`))
			}
			s.Run("node2", "nft -f count.nft")
			before, began := uplink(), time.Now()
			time.Sleep(meteredTime)
			total, counters := uplink()-before, s.Run("node2", "nft list table inet count")
			perMonth := float64(month) / float64(time.Since(began)) / 1e6

			t.Logf("| each of %d idle nodes at home, MB a month on the uplink | %.0f |", nodes, total*perMonth/float64(nodes))
			var names []string
			bytes := map[string]float64{}
			for i, m := range regexp.MustCompile(`packets (\d+) bytes (\d+)`).FindAllStringSubmatch(counters, -1) {
				x := list[i%len(list)]
				bytes[x.name] += number(t, m[2]) + number(t, m[1])*x.overhead
				if !slices.Contains(names, x.name) {
					names = append(names, x.name)
				}
			}
			for _, name := range names {
				t.Logf("| … %s | %.0f |", name, bytes[name]*perMonth)
			}
		})
	}
}

// TestIdleFaults: how long a VPS and a home need to recover from faults, on a path in use and on an idle one.
func TestIdleFaults(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-net")
	}
	s := scenario.Up(t, lab.Options{Sites: []lab.Site{{Kind: lab.SiteFirewall, Nodes: 1}, {Kind: lab.SiteHome, Nodes: 1}}})
	addrs := workloads(s)
	ping := "ping -c 1 -i 0.1 -w 60 " + addrs[2].String()
	renumber := func() { _, err := s.Lab.Renumber("site2"); must(t, err); s.Until("w1", ping) }
	cut := func() { must(t, s.Lab.Cut("node2", "", false)); s.Until("node1", "nodectl peers", `^node2 +dead`) }
	for _, c := range []struct {
		what  string
		fault func()
	}{{"the home router gets another address: the VPS reaches home after", renumber},
		{"the home node loses power: it is dead for the VPS after", cut}} {
		for _, use := range []string{"in use", "idle"} {
			var took []time.Duration
			for i := range 3 {
				s.Until("w1", ping)
				must(t, s.Lab.WaitConverged(t.Context()))
				stop, wait := func() string { return "" }, restTime
				if use == "in use" {
					stop, wait = s.Background("w1", "ping -q -i 0.5 "+addrs[2].String()).Stop, restTime/2
				}
				time.Sleep(wait + time.Duration(i)*1700*time.Millisecond) // each at another point between two pings
				begin := time.Now()
				c.fault()
				took = append(took, time.Since(begin).Round(100*time.Millisecond))
				stop()
				must(t, s.Lab.Heal("", ""))
			}
			slices.Sort(took)
			t.Logf("| path %s, %s | %s | at most %s |", use, c.what, took[len(took)/2], took[len(took)-1])
		}
	}
}
