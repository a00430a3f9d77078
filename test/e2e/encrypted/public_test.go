package encrypted

import (
	"fmt"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

const publicNodefile = `network pods 10.244.0.0/16 fd00:10:244::/112 {
    pin 10.244.{$NODENET_INDEX}.0/24
    masquerade
}
services 10.96.0.0/12 fd00:10:96::/108
`

// TestPublicSubnet has two rented servers on one switch. The second joins with a copy of the secret.
func TestPublicSubnet(t *testing.T) {
	b := &gateBed{Scenario: scenario.Up(t, lab.Options{Nodes: 2, Stopped: true, Nodefile: publicNodefile})}
	for i := 1; i <= 2; i++ {
		b.Shell(fmt.Sprint("node", i), fmt.Sprintf(`ip address add 198.51.100.%[1]d/24 dev eth0
			ip address add 2001:db8:1::%[1]d/64 dev eth0 nodad
			sed -i 's/join .*/join 198.51.100.1/' %[2]s/Nodefile`, i, b.Lab.Node(i).Dir))
	}
	b.AddNodeSetting(1, "advertise 198.51.100.1")
	here := b.Workload(1, "here", "")
	b.Want(b.Run("node1", "nodectl encryption status"), `^encryption is off$`)
	b.underlay = b.capture(scenario.Machine, "ip netns exec "+b.Lab.Name()+"-lan tcpdump -n -l --immediate-mode -i node1 "+
		"'udp port 4789 or tcp portrange 8080-8081 or net 10.244.0.0/16 or net fd00:10:244::/112 or icmp[0] = 8'")

	t.Log("a firewall holds the trial back, and nothing takes the path meanwhile")
	b.Shell("node2", `nft 'table inet fw { chain incoming { type filter hook input priority 0; policy drop;
		iifname { lo, eth0, nn-pods, nv-pods } accept; }; }'`)
	b.AddNodeSetting(2, "advertise 198.51.100.2")
	there := b.Workload(2, "there", "")
	b.Run("node2", "nodectl attach --mode host --name db --label app=db")
	b.Serve("node2", "db", 8080)
	b.Serve("node2", "api", 8081)
	b.Run("node2", "nodectl service add db --vip 10.96.1.1 --port 80:8080 --node-port 30080 --select app=db")
	b.Run("node2", "nodectl service add api --vip 10.96.1.2 --families ipv4,ipv6 --port 80:8081 --check tcp "+
		"--backend 198.51.100.2 --backend 2001:db8:1::2")
	b.Run("node2", "nodectl ingress add / db")
	b.Until("node1", "sh -c 'nodectl status || true'", "workload traffic to node2 waits for encryption")
	b.Until("node1", "nodectl service show db", "the path to node2 waits for encryption")
	b.Until("node1", "ip route show 10.244.2.0/24", "^unreachable")
	b.Until("node1", "ip -6 route show fd00:10:244::200/120", "^unreachable")
	b.Want(b.Fail("node1", "nodectl explain --from here "+there.Addr+":80"), "broken at encryption: the path to node2 is public")
	here.Fail("ping -c1 -W1 " + there.Addr)
	there.Fail("ping -c1 -W1 " + here.Addr)
	here.Fail("curl -sS --max-time 1 http://10.96.1.1/")

	t.Log("encryption turns itself on, and covers the backends on the host")
	b.Run("node2", "nft delete table inet fw")
	b.reaches(here, there.Addr)
	b.Until("node1", "nodectl encryption status", `^encryption is on$`)
	b.Host("visitor", "192.168.1.3")
	for _, c := range [][3]string{
		{"here", "http://10.96.1.1/", "^db saw "},
		{"here", "-4 http://api/", "^api saw "},
		{"here", "-6 http://api/", "^api saw fd00:"},
		{"visitor", "http://192.168.1.11:30080/", "^db saw "},
		{"visitor", "http://192.168.1.11/", "^db saw "},
	} {
		b.Until(scenario.Machine, "ip netns exec "+c[0]+" curl -sS --max-time 2 "+c[1], c[2])
	}
	b.Until("node1", "curl -sS --max-time 2 http://10.96.1.1/", "^db saw ")
	if out := packets(b.underlay); out != "" {
		t.Fatalf("unencrypted on the switch:\n%s", out)
	}

	t.Log("an explicit off stays, also after a restart")
	b.Run("node1", "nodectl encryption off")
	b.kill()
	b.must(b.Lab.Start(t.Context(), "node1"))
	b.Until("node1", "nodectl status", `2 alive`, `^unencrypted +warn `)
	b.reaches(here, there.Addr)
	b.Want(b.Run("node1", "nodectl encryption status"), `^encryption is off$`)
	b.Want(packets(b.underlay), `10\.244\.2\.`)
}
