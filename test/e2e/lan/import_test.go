package lan

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// importScript gives udhcpc its address, and reports each lease.
const importScript = `#!/bin/sh
case $1 in
bound|renew) ip address replace $ip/$mask dev $interface; echo "$1 $ip from $serverid" ;;
esac
`

// importConf is the old server. Its range is wider than the new one.
const importConf = `port=0
no-ping
interface=eth0
dhcp-range=192.168.1.30,192.168.1.250,12h
dhcp-host=02:00:00:00:02:01,192.168.1.20,Smart_Plug
dhcp-host=02:00:00:00:02:02,id:*,192.168.1.21,infinite
dhcp-host=02:00:00:00:02:09,192.168.1.29,printer
`

// TestSystemImport: two nodes take a LAN over from a real dnsmasq, and its clients keep their addresses.
func TestSystemImport(t *testing.T) {
	needs.Program(t, "dnsmasq")
	needs.Program(t, "udhcpc")
	s := scenario.Up(t, lab.Options{Nodes: 2})
	script := filepath.Join(s.Dir(), "client.sh")
	if err := os.WriteFile(script, []byte(importScript), 0o755); err != nil {
		t.Fatal(err)
	}
	s.File("dnsmasq.conf", importConf)
	s.Host("old", "192.168.1.2")
	old := s.Background(scenario.Machine, fmt.Sprintf(
		"ip netns exec old dnsmasq --no-daemon --conf-file=%[1]s/dnsmasq.conf --dhcp-leasefile=%[1]s/dnsmasq.leases", s.Dir()))
	machines := []struct{ name, addr string }{
		{"esp", "192.168.1.20"}, {"nas", "192.168.1.21"},
		{"low", "192.168.1.101"}, {"high", "192.168.1.198"}, // in the parts of both nodes
		{"beyond", "192.168.1.240"},
	}
	ask := func(name string, mac int, flags string) {
		s.Host(name, fmt.Sprintf("192.168.1.%d", 2+mac))
		s.Shell(scenario.Machine, fmt.Sprintf("ip -n %s address flush dev eth0\nip -n %[1]s link set eth0 address 02:00:00:00:02:0%d",
			name, mac))
		s.Background(scenario.Machine, fmt.Sprintf("sh -c 'exec ip netns exec %s udhcpc -f -t 1000 -T 1 -i eth0 -s %s "+
			"-x hostname:%[1]s -p %[1]s.pid %[3]s >%[1]s.out 2>&1'", name, script, flags))
	}
	for i, m := range machines {
		ask(m.name, i+1, "-r "+m.addr)
	}
	for _, m := range machines {
		s.Until(scenario.Machine, "cat "+m.name+".out", `^bound `+regexp.QuoteMeta(m.addr)+` from 192\.168\.1\.2$`)
		s.Until(scenario.Machine, "cat dnsmasq.leases", regexp.QuoteMeta(m.addr)+" ")
	}
	old.Stop()

	const network = "nodectl network add home 192.168.1.0/24 --uplink auto --gateway 192.168.1.1 " +
		"--range 192.168.1.100-192.168.1.199"
	s.Run("node1", network)
	for _, node := range []string{"node1", "node2"} {
		s.Until(node, "ip -o address show dev nn-home", `192\.168\.1\.1[12]/24`)
		s.Until(node, "nodectl confirm")
	}
	const command = "nodectl lease import dnsmasq.leases dnsmasq.conf"
	s.Want(s.Run("node1", command+" --dry-run"), `^8 to add`, `^would add +lease +192\.168\.1\.240 .* outside of the range`)
	s.Reject(s.Run("node1", "nodectl lease ls"), `192`)
	s.Want(s.Run("node1", command), `^8 added`, `serves no DHCP yet.*--dhcp --replace`)
	s.Until("node2", "nodectl lease ls", `192\.168\.1\.21 .* nas .* never$`)
	s.Until("node2", "nodectl export", `^reserve home/192\.168\.1\.20 02:00:00:00:02:01 smart-plug$`)
	s.Until("node1", "nodectl events", `8 leases and reservations added`)
	const withDHCP = network + " --dhcp --dhcp-lease 12h --dhcp-domain lan --dhcp-dns-address 192.168.1.53"
	s.Want(s.Fail("node2", withDHCP), `repeat the command with --replace$`)
	s.Want(s.Fail("node2", withDHCP+" --mtu 1400 --replace"), `mtu: 1400 .*nodectl network rm home`)
	s.Want(s.Fail("node2", "nodectl network rm home"), `nodectl lease end`)
	s.Want(s.Run("node2", withDHCP+" --replace"), `^home .* dhcp `)

	// Clients ask the old server first. When it is silent, they ask all.
	for _, node := range []string{"node1", "node2"} {
		s.Until(node, "nodectl status", `^dhcp +ok .*home: 5 leases`)
	}
	s.Run(scenario.Machine, "ip -n old address flush dev eth0")
	for _, m := range machines {
		s.Until(scenario.Machine, fmt.Sprintf("sh -c 'cat %[1]s.out; grep -q \"from 192.168.1.1\" %[1]s.out || "+
			"{ kill -USR1 $(cat %[1]s.pid); sleep 1; }'", m.name), `^(renew|bound) \S+ from 192\.168\.1\.1[12]$`)
		for _, lease := range regexp.MustCompile(`(?m)^(?:renew|bound) (\S+)`).FindAllStringSubmatch(
			s.Run(scenario.Machine, "cat "+m.name+".out"), -1) {
			if lease[1] != m.addr {
				t.Errorf("%s had %s, and gets %s", m.name, m.addr, lease[1])
			}
		}
		name := strings.Replace(m.name, "esp", "smart-plug", 1)
		s.Until("node2", "nodectl dns query "+name+".default.pod.cluster.local", regexp.QuoteMeta(m.addr)+`$`)
	}
	ask("off", 9, "")
	s.Until(scenario.Machine, "cat off.out", `^bound 192\.168\.1\.29 `)
	s.Until("node2", command, `^0 added, 0 changed, 8 unchanged`)

	s.File("names.conf", "domain=lan\ncname=print.lan,printer\ncname=plex.lan,media\n192.168.1.9 media\n")
	s.Run("node1", "nodectl lease import names.conf")
	s.Until("node2", "nodectl dns query print.lan", `192\.168\.1\.29$`)
	s.Until("node2", "nodectl dns query plex.lan", `192\.168\.1\.9$`)

	s.Run("node1", "nodectl reserve add 192.168.1.30 02:00:00:00:02:08")
	s.Want(s.Run("node1", "nodectl reserve add 192.168.1.222 02:00:00:00:02:08 --wait all"), `192\.168\.1\.222 counts`)
	ask("twice", 8, "")
	s.Until(scenario.Machine, "cat twice.out", `^bound 192\.168\.1\.222 `)
}

// TestImportPihole: one command brings a whole Pi-hole to both nodes.
func TestImportPihole(t *testing.T) {
	needs.Program(t, "sqlite3")
	s := scenario.Up(t, lab.Options{Nodes: 2})
	if err := os.CopyFS(filepath.Join(s.Dir(), "old"), os.DirFS("../../../internal/importer/leasefile/testdata")); err != nil {
		t.Fatal(err)
	}
	s.Run(scenario.Machine, "sqlite3 old/pihole6/etc/pihole/gravity.db '.read old/gravity.sql'")
	// The lab has the addresses of the files.
	s.Shell(scenario.Machine, `sed -i 's/192\.168\.1\./10.20.0./g' old/pihole6/etc/pihole/*.[tl]* old/pihole6/etc/*.d/*`)
	const command = "nodectl lease import old/pihole6/etc/pihole"
	s.Want(s.Fail("node1", command), `is in no network.*--only dns`)
	s.Want(s.Run("node1", command+" --only dns --dry-run"), `^would add +name +nas\.lan A 10\.20\.0\.5$`)
	s.Reject(s.Run("node1", "nodectl export"), `nas|dns_`)
	s.Run("node1", "nodectl network add home 10.20.0.0/24 --overlay none --replace")
	s.Want(s.Run("node1", command+" --only dhcp --dry-run"), `^2 to add`)
	s.Want(s.Run("node1", command), `^added +lease +10\.20\.0\.150 `, `^added +rule +block /\^ad`,
		`^skipped +setting .*--range 10\.20\.0\.100-10\.20\.0\.199`, `^added +rule +allow \|good\.example\^$`)
	again := s.Run("node1", command)
	s.Want(again, `^0 added, 0 changed`)
	s.Until("node2", "nodectl export", `^dns_upstream fritz\.box `, `^dns_group the-kids `, `lists\.example/games`)
	s.Until("node2", "nodectl dns query files.lan", `10\.20\.0\.5$`)
	s.Until("node2", "nodectl dns query wiki.apps.lan", `10\.20\.0\.9$`)
	s.Until("node2", "nodectl dns query bad.example", `\s0\.0\.0\.0$`)
}
