package lan

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// ovmf is UEFI firmware for QEMU.
const ovmf = "/usr/share/ovmf/OVMF.fd"

// floorWait is the limit for all that floors waits for. Firmware runs without KVM.
const floorWait = 5 * time.Minute

// floorScript gives a client its address, and writes down what it was told.
const floorScript = `#!/bin/sh
case $1 in
bound|renew)
	ip address replace $ip/$mask dev $interface
	ip route replace default via $router
	echo "event=$1 ip=$ip/$mask router=$router dns=$dns server=$serverid tftp=$tftp mtu=$mtu own=$opt224"
esac
`

// floors is a lab with two LANs. The nodes are on the first only.
//
//	office 192.168.1.0/24 ──┬───────┬───────┬──────────┬─────────┬── guest with BIOS
//	                      node1   node2   files .5   relay .2
//	floor  10.20.0.0/24   ─────────────────────────────┴ .1 ─────┴── clients, guest with UEFI
type floors struct {
	*scenario.Scenario
	relay *scenario.Process
}

// TestSystemOptions: real clients and real firmware get options, classes and boot files, on a LAN and behind a relay.
func TestSystemOptions(t *testing.T) {
	for _, program := range []string{"qemu-system-x86_64", "dnsmasq", "busybox", "tcpdump"} {
		needs.Program(t, program)
	}
	needs.System(t, ovmf)
	f := floors{Scenario: scenario.Up(t, lab.Options{Nodes: 2})}
	f.build()
	f.declare()
	f.boot()
	f.relayed()
}

func (f *floors) build() {
	f.Host("files", "192.168.1.5")
	f.Host("relay", "192.168.1.2")
	f.Shell(scenario.Machine, `
ip -n relay link add floor address 02:00:00:00:20:01 type bridge
ip -n relay address add 10.20.0.1/24 dev floor
ip -n relay link set floor up
ip netns exec relay sysctl -qw net.ipv4.ip_forward=1
ip -n files route add 10.20.0.0/24 via 192.168.1.2`)
	for _, node := range []string{"node1", "node2"} {
		f.Run(node, "ip route add 10.20.0.0/24 via 192.168.1.2")
	}
	f.startRelay()
	if err := os.WriteFile(filepath.Join(f.Dir(), "client.sh"), []byte(floorScript), 0o755); err != nil {
		f.T().Fatal(err)
	}
}

const dnsmasqAlone = "dnsmasq --no-daemon --conf-file=/dev/null --port=0 --no-resolv --no-hosts --leasefile-ro "

func (f *floors) startRelay() {
	f.relay = f.Background(scenario.Machine, "ip netns exec relay "+dnsmasqAlone+
		"--dhcp-relay=10.20.0.1,192.168.1.11 --dhcp-relay=10.20.0.1,192.168.1.12")
}

// declare makes one network by flags and the other by a file, and reads both back.
func (f *floors) declare() {
	f.Run("node1", "nodectl network add office 192.168.1.0/24 --uplink eth0 --gateway 192.168.1.1 "+
		"--range 192.168.1.100-192.168.1.199 --dhcp --dhcp-boot 'ipxe http://192.168.1.5/menu.ipxe' "+
		"--dhcp-class 'qemu mac 52:54:00' --dhcp-option 'qemu 224 text hello, guest'")
	for _, node := range []string{"node1", "node2"} {
		f.Until(node, "ip -o address show dev nn-office", `192\.168\.1\.1[12]/24`)
		f.Until(node, "nodectl confirm")
	}
	const floor = `network floor 10.20.0.0/24 {
    gateway 10.20.0.1
    range 10.20.0.100-10.20.0.199
    dhcp {
        relay RELAY
        namespace floor
        class phones vendor "Acme Phone"
        option phones 66 text provision.example
        option 224 hex ca:fe
        boot uefi-x64 pxe.efi 192.168.1.5
        boot http-x64 http://192.168.1.5/http.efi
        reserve 10.20.0.50 printer
    }
}
`
	apply := func(relay string) {
		f.File("floor.nodefile", strings.Replace(floor, "RELAY", relay, 1))
		f.Run("node1", "nodectl apply -f floor.nodefile")
	}
	// The usual mistake: the relay's address on the side of the nodes.
	apply("192.168.1.2")
	early := f.client("early", "")
	f.Until("node1", "nodectl status", `relay 10\.20\.0\.1 `)
	apply("10.20.0.1")
	f.await(early, `^event=bound ip=10\.20\.0\.1\d\d/24 `)
	early.Stop()
	for _, node := range []string{"node1", "node2"} {
		f.Until(node, "nodectl status", `^dhcp +ok .*floor: 1 lease`)
	}

	exported := f.Run("node2", "nodectl export")
	f.Want(exported, `^ +option qemu 224 text hello, guest$`, `^ +class phones vendor "Acme Phone"$`,
		`^ +boot uefi-x64 pxe\.efi 192\.168\.1\.5$`, `^ +relay 10\.20\.0\.1$`)
	f.File("exported.nodefile", exported)
	f.Run("node1", "nodectl diff -f exported.nodefile")
	f.Netns("misplaced")
	f.Want(f.Fail("node1", "nodectl attach --netns misplaced --network floor"), `behind a DHCP relay`)
}

// boot starts two guests without disks. One has QEMU's iPXE ROM. The other has UEFI, which tries PXE and then HTTP,
// since neither file is a program.
func (f *floors) boot() {
	f.File("menu.ipxe", "#!ipxe\necho script at ${ip} says ${224:string}.\n")
	f.File("pxe.efi", "not a program\n")
	f.File("http.efi", "not a program\n")
	tftp := f.Background(scenario.Machine, "ip netns exec files "+dnsmasqAlone+"--enable-tftp --tftp-root="+f.Dir())
	web := f.Background(scenario.Machine, "ip netns exec files busybox httpd -f -vv -h "+f.Dir())
	guest := func(netns, bridge, card, firmware string) *scenario.Process {
		f.Shell(scenario.Machine, fmt.Sprintf("ip -n %s tuntap add guest mode tap\nip -n %[1]s link set guest master %s up",
			netns, bridge))
		return f.Background(scenario.Machine, "ip netns exec "+netns+" qemu-system-x86_64 -accel tcg -m 256 -nodefaults "+
			"-nographic -serial stdio -netdev tap,id=n,ifname=guest,script=no,downscript=no "+
			"-device virtio-net-pci,netdev=n,bootindex=1,"+card+" "+firmware)
	}
	bios := guest(f.Lab.Name()+"-lan", "lan0", "mac=52:54:00:00:00:01", "-boot reboot-timeout=1000")
	f.await(bios, `script at 192\.168\.1\.1\d\d says hello, guest\.`)
	bios.Stop()

	uefi := guest("relay", "floor", "mac=52:54:00:00:00:02,romfile=", "-bios "+ovmf+" -device virtio-rng-pci "+
		"-fw_cfg name=opt/org.tianocore/IPv6PXESupport,string=n")
	f.await(tftp, `sent \S+/pxe\.efi to 10\.20\.0\.1\d\d`, uefi)
	f.await(web, `10\.20\.0\.1\d\d\S* url:/http\.efi`, uefi)
	uefi.Stop()
}

// relayed follows clients behind the relay through a renewal without it, and through the death of their server.
func (f *floors) relayed() {
	printer := f.client("printer", "")
	f.await(printer, `^event=bound ip=10\.20\.0\.50/24 router=10\.20\.0\.1 dns=\S+ \S+ server=\S+ tftp= mtu= own=cafe$`)
	phone := f.client("phone", "-V 'Acme Phone 7'")
	told := f.await(phone, `^event=bound .* tftp=provision\.example mtu= own=cafe$`)
	addr, server := f.Match(told, ` ip=(\S+)/24`), f.Match(told, `server=192\.168\.1\.1(\d)`)
	for _, dns := range strings.Fields(f.Match(told, `dns=(.*) server`)) {
		f.Until(scenario.Machine, "ip netns exec printer dig +short @"+dns+" phone.floor.pod.cluster.local",
			`^`+regexp.QuoteMeta(addr)+`$`)
	}

	f.relay.Stop()
	// The answer is read on the wire. udhcpc asks once, and misses one that comes before it has closed its sending socket.
	wire := f.Background(scenario.Machine, "ip netns exec phone tcpdump -lnv --immediate-mode -i eth0 udp dst port 68")
	f.await(wire, `listening on`)
	f.Shell(scenario.Machine, "kill -USR1 $(cat phone.pid)") // renew now
	f.await(wire, fmt.Sprintf(`(?s)192\.168\.1\.1%s\.67 > %s\.68: .*Client-IP %[2]s\s+Your-IP %[2]s\s.*: ACK$`, server,
		regexp.QuoteMeta(addr)), phone)
	wire.Stop()
	phone.Kill()
	f.startRelay()

	other := map[string]string{"1": "2", "2": "1"}[server]
	if err := f.Lab.Kill(f.T().Context(), "node"+server, unix.SIGKILL); err != nil {
		f.T().Fatal(err)
	}
	f.await(f.udhcpc("phone", ""), `^event=bound ip=`+regexp.QuoteMeta(addr)+`/24 .* server=192\.168\.1\.1`+other)
	f.await(f.client("late", ""), `^event=bound ip=10\.20\.0\.1\d\d/24 .* server=192\.168\.1\.1`+other)
}

// client plugs a machine into the LAN behind the relay.
func (f *floors) client(name, flags string) *scenario.Process {
	f.Netns(name)
	f.Shell(scenario.Machine, strings.ReplaceAll(`
ip link add eth0 netns NAME type veth peer name NAME netns relay
ip -n relay link set NAME master floor up
ip -n NAME link set eth0 up`, "NAME", name))
	return f.udhcpc(name, flags)
}

func (f *floors) udhcpc(name, flags string) *scenario.Process {
	return f.Background(scenario.Machine, fmt.Sprintf("ip netns exec %s busybox udhcpc -f -t 1000 -T 1 -i eth0 -O mtu "+
		"-x hostname:%[1]s -s %s/client.sh -p %[2]s/%[1]s.pid %[3]s", name, f.Dir(), flags))
}

// await returns the output of a process once it matches. A failure shows that of the others too.
func (f *floors) await(p *scenario.Process, pattern string, others ...*scenario.Process) string {
	f.T().Helper()
	re := regexp.MustCompile("(?m)" + pattern)
	f.Eventually(pattern, floorWait, func() error {
		out := p.Output()
		if re.MatchString(out) {
			return nil
		}
		for _, o := range others {
			out += o.Output()
		}
		return fmt.Errorf("%q", out)
	})
	return p.Output()
}
