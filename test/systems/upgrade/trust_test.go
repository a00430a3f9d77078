package upgrade

import (
	"testing"
)

// TestSystemUpgradeCloses: a cluster from before 0.2.0 gets the defaults of a new one.
func TestSystemUpgradeCloses(t *testing.T) {
	c := fill(t, release{commit: "cfe2e613", format: "2"})
	c.Run("node1", c.old+" ingress add shop.home.arpa web.apps --allow-http")
	c.Run("router", "ip route add 10.244.0.0/16 via 192.168.1.11")
	const curl = "curl -sf -m 2 --interface 203.0.113.1 "
	requests := []string{curl + "http://10.244.0.2/", curl + "-H 'Host: shop.home.arpa' http://192.168.1.11/"}
	reached := func() {
		for _, request := range requests {
			c.Until("router", request, "web")
		}
	}
	reached()
	c.upgradeTogether(func(string) {})
	c.Until("node1", "nodectl trust ls", "^the cluster is closed")
	c.Applied(1)

	c.Want(c.Run("node1", "nodectl publish ipv6 status"), "^off")
	c.Until("node1", "nodectl publish ipv6 on", "^on")

	for _, request := range requests {
		c.Fail("router", request)
	}
	c.Reject(c.Run("node1", "nodectl status"), "^trust")
	c.Run("node1", "nodectl trust add 203.0.113.0/24")
	reached()
}
