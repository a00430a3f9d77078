package labs

import (
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

func TestLab28Explain(t *testing.T) {
	s := scenario.New(t)
	s.Page("docs/labs/28-explain.md", "Lab 28: a route, a neighbour entry and an FDB entry for one remote container")
	s.Say(`
		A container network over VXLAN, built by hand, needs three commands for each remote container or
		host: a route into the tunnel, a neighbour entry for the next hop, and an entry of the forwarding
		database (FDB) that maps this neighbour to its host. nodenet keeps them for you. When packets do not
		arrive, you want to see them: ` + "`nodectl explain`" + `.`)
	s.Up(lab.Options{Name: "lab28", Nodes: 2, Nodefile: `network pods 10.244.0.0/16 {
    pin 10.244.{$NODENET_INDEX}.0/24
    masquerade
}
`})
	client, db := s.Workload(1, "client", ""), s.Workload(2, "db", "")
	s.Until("node1", "nodectl routes", `10\.244\.2\.0/24 +node2 .* yes `)
	s.Until("node1", "nodectl explain db", `^probe +ok`)

	s.Say(`
		This is the path from node1 to ` + "`db`" + ` on node2. Each line was compared with the kernel just now. The commands beside the lines
		would create the same by hand, from top to bottom:`)
	s.Want(s.Run("node1", "nodectl explain db"), `^vxlan +ok +ip link add nv-pods `,
		`^neighbour +ok +ip neigh replace 192\.168\.1\.12 lladdr \S+ dev nv-pods`, `^fdb +ok +bridge fdb replace \S+ dev nv-pods dst 192\.168\.1\.12`,
		`^route +ok +ip route replace 10\.244\.2\.0/24 via 192\.168\.1\.12 dev nv-pods`, `^inside on node2 +ok +ip -n db addr add `+db.Addr)
	s.Say("The kernel's own tools show the three entries:")
	s.Want(s.Run("node1", "ip route show 10.244.2.0/24"), `via 192\.168\.1\.12 dev nv-pods`)
	s.Want(s.Run("node1", "ip neigh show dev nv-pods"), `192\.168\.1\.12 lladdr`)
	s.Want(s.Run("node1", "bridge fdb show dev nv-pods"), `dst 192\.168\.1\.12`)

	s.Say("If you delete one, the daemon restores it at once:")
	s.Run("node1", "ip route del 10.244.2.0/24")
	s.Until("node1", "ip route show 10.244.2.0/24", `via 192\.168\.1\.12`)
	s.Want(s.Run("node1", "ip route show 10.244.2.0/24"), `via 192\.168\.1\.12 dev nv-pods`)

	s.Say(`
		It does not touch the routes of other programs. Here a VPN has taken a part of the same range. The first line that fails
		is the cause, and has a fix:`)
	s.Run("node1", "ip route add 10.244.2.0/25 via 192.168.1.1")
	s.Until("node1", "nft list set inet nodenet-hold routed", `10\.244\.2\.`) // until then, the rules refuse that path
	client.Fail("ping -q -c 1 -W 1 " + db.Addr)
	if out, err := s.Exec("node1", "nodectl explain db"); err == nil {
		t.Errorf("the exit status is 0 though a line fails:\n%s", out)
	}
	s.Want(s.Shell("node1", "nodectl explain db | grep -A 1 FAIL"), `^lookup +FAIL .* by 10\.244\.2\.0/25 via 192\.168\.1\.1 dev eth0`, `fix: ip route del 10\.244\.2\.0/25`)
	s.Run("node1", "ip route del 10.244.2.0/25")

	s.Say("The other node checks the last part of the path. Here the container has lost its address:")
	s.Run(scenario.Machine, "ip -n db addr flush dev eth0")
	s.Want(s.Shell("node1", "nodectl explain db | grep -A 3 FAIL"), `^inside on node2 +FAIL`, `fix: ip -n db addr add `+db.Addr+`/24 dev eth0`)
	s.Run(scenario.Machine, "ip -n db addr add "+db.Addr+"/24 dev eth0")
	s.Run(scenario.Machine, "ip -n db route add default via 10.244.2.1")

	s.Say("Do packets arrive at the container? `nodectl capture` writes them in the format of tcpdump and Wireshark:")
	dump := s.Start("node2", `sh -c 'nodectl capture db icmp | tcpdump -l -n -c 2 -r -'`)
	s.Eventually("the capture begins", scenarioTimeout, func() error { return contains(dump.Output(), "capturing on") })
	s.Want(client.Run("ping -q -c 1 -W 2 "+db.Addr), "1 received")
	<-dump.Done()
	s.Want(s.Show(dump), client.Addr+` > `+db.Addr+`: ICMP echo request`, db.Addr+` > `+client.Addr+`: ICMP echo reply`)
}
