package lan

import (
	"fmt"
	"net"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// echoInit is all that the guest runs: a DHCP client, then an echo server.
const echoInit = `#!/bin/busybox sh
/bin/busybox --install -s /bin
for module in $(cat /modules); do insmod "/$module"; done
ip link set eth0 up
udhcpc -f -q -T 1 -i eth0 -s /lease -x hostname:qemu
ping 10.245.255.254 >/dev/null & # a daemon that is held up may miss the announcements
exec nc -ll -p 7 -e cat
`

// makeInitrd packs it with the kernel in $1.
const makeInitrd = `mkdir -p guest/bin
cp "$1/bin/busybox" guest/bin/
cp init lease guest/
chmod 755 guest/init guest/lease
modprobe -d "$1" -S "$(ls "$1/lib/modules")" --show-depends -a virtio_pci virtio_net |
	awk '$1 == "insmod" && !seen[$2]++ { print $2 }' | while read -r file; do
	cp "$file" guest/
	basename "$file" >>guest/modules
done
cd guest
find . | busybox cpio -o -H newc >../initrd
`

// migrateQEMU migrates a real guest to node2 and back, while it has a connection.
func (s *hosts) migrateQEMU() {
	machine, console := needsQEMU(s)
	kernel := strings.TrimSpace(s.Run(scenario.Machine, "sh "+mustAbs(s, "../../../.ci/kernel")+" bullseye"))
	s.File("init", echoInit)
	s.File("lease", scenario.LeaseScript)
	s.File("make-initrd", makeInitrd)
	s.Run(scenario.Machine, "sh -e make-initrd "+kernel)
	images, _ := filepath.Glob(kernel + "/boot/vmlinuz-*")
	start := func(node, tap, more string) *scenario.Process {
		p := s.Background(node, fmt.Sprintf("%s -accel tcg -m 128 -nographic -nodefaults -no-reboot -serial stdio "+
			"-kernel %s -initrd initrd -append 'console=%s quiet panic=-1 mitigations=off nokaslr no_timer_check cryptomgr.notests' "+
			"-netdev tap,id=net,ifname=%s,script=no,downscript=no -device virtio-net-pci,netdev=net,mac=52:54:00:00:00:09,romfile= "+
			"-monitor unix:%[4]s.monitor,server,nowait %s", machine, images[0], console, tap, more))
		s.Until(node, "ip link set "+tap+" master nn-vms up")
		return p
	}
	source, from := start("node1", "qemu0", ""), "qemu0"
	s.Eventually("the guest has a lease", 5*time.Minute, func() error { return matches(source.Output(), `leased \S+\s`) })
	addr := s.Match(source.Output(), `leased (\S+)`)
	conn := s.dial(s.client, addr)
	for n, node := range []string{"node2", "node1"} {
		tap := fmt.Sprint("qemu", n+1)
		target := start(node, tap, "-incoming unix:"+tap+".in")
		s.Until(scenario.Machine, "test -S "+tap+".in")
		monitor, err := net.Dial("unix", filepath.Join(s.Dir(), from+".monitor"))
		if err == nil {
			_, err = fmt.Fprintf(monitor, "migrate -d unix:%s.in\n", tap)
		}
		if err != nil {
			s.T().Fatal(err)
		}
		s.isOn(node, "qemu", addr) // while the paused guest still has its old port
		s.echoes(conn)
		_ = monitor.Close()
		source.Kill()
		s.echoes(conn)
		source, from = target, tap
	}
	source.Kill()
}

// needsQEMU returns the command for an emulated machine like this one, and the name of its console.
func needsQEMU(s *hosts) (machine, console string) {
	if runtime.GOARCH == "arm64" {
		return needs.Program(s.T(), "qemu-system-aarch64") + " -M virt -cpu cortex-a57", "ttyAMA0"
	}
	return needs.Program(s.T(), "qemu-system-x86_64") + " -M q35 -cpu Nehalem", "ttyS0"
}

func mustAbs(s *hosts, path string) string {
	abs, err := filepath.Abs(path)
	if err != nil {
		s.T().Fatal(err)
	}
	return abs
}
