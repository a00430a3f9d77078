package runtimes

import (
	"fmt"

	"nodenet/test/harness/scenario"
)

// staticAddresses is a part of TestSystemDocker. Container db has 10.244.0.77 on the first node.
func staticAddresses(s *scenario.Scenario, one, two *machine) {
	const web = " bb sh -c 'hostname >/index.html; exec httpd -f'"
	refused := func(m *machine, flags, want string) {
		s.T().Helper()
		out, err := m.try("docker run --rm " + flags + " bb true 2>&1")
		s.Want(fmt.Sprint(out, err), want)
	}

	s.T().Log("a static address in another node's open block, and its move")
	refused(two, "--network pods --ip 10.244.0.77", `10\.244\.0\.77 .*held by endpoint default/db on node1`)
	const roams = "roams --network pods --ip 10.244.0.78 --ip6 fd00:10:244::4e -h "
	for _, m := range []*machine{two, one, two} {
		m.run(run + roams + m.node + web)
		one.sees("docker exec db "+wget+"10.244.0.78", m.node) // a neighbour in the block
		if m == two {
			refused(one, "--network pods --ip 10.244.0.78", "held by endpoint .* on node2")
		}
		m.run("docker rm -f roams")
	}
	two.run(run + "six --network pods --ip 10.244.0.79 --ip6 fd00:10:244::4f -h six" + web)
	one.sees("docker exec db "+wget+"http://[fd00:10:244::4f]/", "six")
	two.run("docker rm -f six")

	s.T().Log("in a /24, it may be the network, broadcast or gateway address of a /28 block")
	one.run("docker network create -d nodenet --ipam-driver nodenet --subnet 172.29.7.0/24 small")
	two.hasNetwork("small")
	s.Until("node2", "nodectl status", `172\.29\.7\.128/28`)
	one.run("docker create --name early --network small --ip 172.29.7.2 -h at2" + web) // as Compose does
	one.run(run + "dynamic --network small -h dynamic" + web)
	one.run("docker start early")
	two.run(run + "broadcast --network small --ip 172.29.7.15 -h at15" + web)
	one.run(run + "network --network small --ip 172.29.7.128 -h at128" + web)
	refused(one, "--network small --ip 172.29.7.129", `gateway of 172\.29\.7\.128/28 on node2, which endpoint small/broadcast needs`)
	two.run(run + "gateway --network small --ip 172.29.7.17 -h at17" + web)
	for host, name := range map[int]string{2: "at2", 3: "dynamic", 15: "at15", 17: "at17", 128: "at128"} {
		one.sees(fmt.Sprint("docker exec early ", wget, "172.29.7.", host), name)
		two.sees(fmt.Sprint("docker exec gateway ", wget, "172.29.7.", host), name)
	}
	two.sees("docker exec broadcast "+wget+"early", "at2")
	s.Reject(s.Run("node1", "nodectl conflicts")+s.Run("node2", "nodectl conflicts"), `172\.29\.7\.`)
	s.Until("node1", "nodectl status", `overlay +ok`)
	one.run("docker rm -f early dynamic network")
	two.run("docker rm -f broadcast gateway")
	s.Run("node1", "nodectl network rm small")
}
