package routing

import (
	"net"
	"net/http"
	"syscall"
	"testing"
	"time"

	"nodenet/internal/base/netns"
	"nodenet/test/harness/hcloud"
)

const (
	cloudIP6              = "2001:db8:7::/64"
	cloudEcho, cloudEcho6 = "198.51.100.8", "2001:db8:7::8"
)

func cloudHetzner(c *cloudLab, nodeLines, providerLines string) *hcloud.Mock {
	mock := hcloud.New(c.route, cloudIP, cloudIP6, cloudEcho)
	server := &http.Server{Handler: mock}
	c.must(netns.In("/run/netns/"+c.Lab.Name()+"-rtr", func() error {
		l, err := net.Listen("tcp", cloudAPI)
		if err == nil {
			go func() { _ = server.Serve(l) }()
		}
		return err
	}))
	c.T().Cleanup(func() { _ = server.Close() })
	c.start("hetzner", nodeLines, providerLines, func(i int) string { return hcloud.Settings("http://"+cloudAPI, i) })
	return mock
}

// TestCloudHetznerDrain: floating IPs and a route leave a drained node, in spite of a rate limit and a conflict. Open
// connections go on, although the router accepts their replies only from the new owner.
func TestCloudHetznerDrain(t *testing.T) {
	c := cloudUp(t, 3)
	mock := cloudHetzner(c, "ingress_address "+cloudIP+" 2001:db8:7::1 192.0.2.80",
		"addresses "+cloudIP+" "+cloudIP6+" "+cloudEcho+"\nnetworks pods")
	hosts := []string{cloudIP, cloudIP + ":81", "[2001:db8:7::1]", "[2001:db8:7::2]:81"}
	for _, w := range c.web("--address " + cloudIP + " --address 2001:db8:7::2") {
		hosts = append(hosts, w.Addr+":81")
	}
	c.reaches(hosts...)
	c.Until("node2", "nodectl status", cloudIP+" routed by the cloud provider to node", "192.0.2.80 by static routes")

	t.Log("unused addresses do not loop")
	c.Shell("router", `nft add rule inet cloud sources ip daddr 10.244.200.1 counter
		nft add rule inet cloud sources ip6 daddr 2001:db8:7::99 counter`)
	c.Fail("outside", "sh -c 'ping -c1 -W1 10.244.200.1 & ping -c1 -W1 2001:db8:7::99; wait $!'")
	c.Want(c.Run("router", "nft list chain inet cloud sources"), "200.1 counter packets 0 ", "::99 counter packets 0 ")

	t.Log("all goes to node1, and does not move back")
	const first = 1
	for _, flag := range []string{"", "--undo"} { // a drain does not wait for the unused address
		c.Shell("node1", "nodectl node drain "+flag+" node2 & nodectl node drain "+flag+" node3; wait $!")
		c.Until("node1", cloudStatus, `cloud provider +ok +(\S+ at node1,? ?){4}$`)
	}
	m := &movingLab{Scenario: c.Scenario, nodes: []string{"node1", "node2", "node3"},
		outside: c.Existing(c.Lab.Name() + "-out")}
	for i := 2; i <= 3; i++ {
		m.serve(c.Workload(i, "echo"+cloudNode(i), "--label app=echo"))
	}
	c.Run("node1", "nodectl service add echo --port 80:8080 --select app=echo --address "+cloudEcho+" --address "+cloudEcho6)
	c.Until("node1", "nodectl service ls", `^echo\.default .* (2/2|4/4)`)
	conns := m.hold(10, cloudEcho, cloudEcho6)

	mock.With(func(s *hcloud.State) { s.Remaining, s.Conflicts = 0, 1 })
	drain := c.Background("node1", "nodectl node drain "+cloudNode(first))
	const waiting = cloudIP + ` waiting for (node\d)`
	next := c.Match(c.Until("node1", cloudStatus, waiting), waiting)
	c.Until(next, cloudStatus, "rate limit")
	c.reaches(cloudIP + ":81")
	m.kept("while the provider refuses", conns)
	m.kept("during the move", conns, func() {
		mock.With(func(s *hcloud.State) { s.Remaining = 3600 })
		c.Until("node1", cloudStatus, cloudEcho+" at node[23]", cloudIP6+" at node[23]")
	})
	conns.close()
	select {
	case <-drain.Done():
	case <-time.After(time.Minute):
		t.Fatal("the drain does not end: " + drain.Output())
	}
	c.Want(drain.Output(), "moves to "+next, "idle")
	mock.With(func(s *hcloud.State) {
		for target, holder := range s.Holders {
			if holder == first || holder == 0 {
				t.Errorf("after the drain of node%d, %s is at server %d", first, target, holder)
			}
		}
	})
	c.reaches(hosts...)
	c.hides(hcloud.Token)
}

// TestCloudHetznerPair: without a majority, the address moves only when it stops responding. It does not move back.
func TestCloudHetznerPair(t *testing.T) {
	c := cloudUp(t, 2)
	mock := cloudHetzner(c, "ingress_address "+cloudIP, "addresses "+cloudIP)
	c.web("--address " + cloudIP)
	c.reaches(cloudIP, cloudIP+":81")
	i := c.owner(1, cloudIP)
	first, second := cloudNode(i), cloudNode(3-i)
	mock.With(func(s *hcloud.State) { s.Changes = 0 })

	c.must(c.Lab.Cut(first, second, false))
	c.Until(second, cloudStatus, "the holder still responds", `holder: server \d`)
	c.must(c.Lab.Kill(t.Context(), first, syscall.SIGKILL))
	c.Until(second, cloudStatus, cloudIP+" at "+second)
	c.reaches(cloudIP, cloudIP+":81")

	t.Log("the first node returns with its old term")
	c.must(c.Lab.Start(t.Context(), first))
	c.Until(first, cloudStatus, "the holder still responds")
	c.must(c.Lab.Heal(first, second))
	c.Until(first, cloudStatus, cloudIP+" at "+second)
	mock.With(func(s *hcloud.State) {
		if s.Changes != 1 {
			t.Errorf("the address moved %d times, want once", s.Changes)
		}
	})
}
