package lan

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"

	"nodenet/test/harness/scenario"
)

var dnsLines = regexp.MustCompile(`dns_address .*(\n *dns .*)?`)

// setDNS replaces the lines about DNS in the dhcp block of both nodes, and reloads them.
func (p *pair) setDNS(lines ...string) {
	p.T().Helper()
	for i := 1; i <= 2; i++ {
		node := p.Lab.Node(i)
		path := filepath.Join(node.Dir, "Nodefile")
		text, err := os.ReadFile(path)
		if err != nil {
			p.T().Fatal(err)
		}
		text = dnsLines.ReplaceAll(text, []byte(strings.Join(lines, "\n")))
		if err := errors.Join(os.WriteFile(path, text, 0o600), syscall.Kill(node.Proc.PID, syscall.SIGHUP)); err != nil {
			p.T().Fatal(err)
		}
	}
}

// changeDNSAddress moves `dns_address` as docs/guides/dhcp.md says, then to addresses that machines have, and back.
func (p *pair) changeDNSAddress() {
	const mac, boxes = "02:00:00:00:03:01", `192\.168\.1\.1[12] 192\.168\.1\.1[12]`
	script := p.write("dns.sh", "#!/bin/sh\necho \"$1 DNS $dns\"\n")
	told := func(servers string) {
		p.T().Helper()
		p.Until(scenario.Machine, "ip netns exec pc busybox udhcpc -fnq -t 60 -T 2 -i eth0 -x hostname:pc -s "+script,
			"^bound DNS "+servers+"$")
	}
	answer := func(servers ...string) {
		p.T().Helper()
		for _, a := range servers {
			p.Until(scenario.Machine, "ip netns exec pc dig +short +timeout=1 +tries=1 @"+a+" pc.default.pod.cluster.local",
				`^192\.168\.1\.1\d\d$`)
		}
	}
	both := func(status ...string) {
		p.T().Helper()
		p.Until("node1", "nodectl status", status...)
		p.Until("node2", "nodectl status", status...)
	}
	p.setDNS("dns_address 192.168.1.53", "dns 192.168.1.11 192.168.1.12")
	told(boxes)
	answer("192.168.1.53", "192.168.1.11", "192.168.1.12")

	leased := p.boot(mac) // the machine does not answer for it, as if it slept
	p.setDNS("dns_address " + leased)
	both(leased+": leased to m0301", mac+" has dns_address "+leased)
	told(boxes)
	answer("192.168.1.11", "192.168.1.12")
	if got := p.boot(mac); got == leased {
		p.T().Errorf("the machine got the dns_address %s again", got)
	}
	delete(p.has, leased)
	told(leased)
	answer(leased)

	p.setDNS("dns_address 192.168.1.2")
	both(`has dns_address 192\.168\.1\.2,`)
	told(boxes)

	p.Run("node1", "nodectl reserve add 192.168.1.53 desk")
	p.setDNS("dns_address 192.168.1.53")
	both(`never allocated: 192\.168\.1\.53 for desk`, `DNS address 192\.168\.1\.53 at`)
	p.Run("node1", "nodectl reserve rm 192.168.1.53")
	for _, a := range []string{"192.168.1.1", "192.168.1.12", "192.168.1.53"} {
		p.Want(p.Fail("node1", "nodectl reserve add "+a+" desk"), "no machine can get it")
	}
	told(`192\.168\.1\.53`)
}
