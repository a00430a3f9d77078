package upgrade

import (
	"slices"
	"testing"
)

// TestSystemLabelOnOlderNode: the last release does not know nodenet.io/allow-from. A workload with that label is closed
// there, and admits its clients after the upgrade.
func TestSystemLabelOnOlderNode(t *testing.T) {
	for _, r := range slices.DeleteFunc(upgraded(t), release.isOutdated) {
		t.Run(r.commit, func(t *testing.T) {
			c := fill(t, r)
			c.install(today)
			c.stop("node1")
			c.start("node1")
			c.Netns("vault")
			// The older nodectl would refuse the label, but the older daemon takes it, as it does from Docker.
			addr := c.Match(c.Run("node2", "nodectl attach --netns vault --namespace apps --resolv-conf none "+
				"--label nodenet.io/allow-from=labelled"), `^([0-9.]+)/`)
			c.File("reach", "ping -c 1 -W 1 "+addr+" >/dev/null && echo open || echo closed\n")
			c.untilStatus("node1", "nodectl", `allow-from=labelled of vault\.apps: the older nodenet on node2 would ignore it`)
			c.Until("client.apps", "sh reach", "^closed")
			c.Until("web2.apps", "sh reach", "^closed")

			c.stop("node2")
			c.start("node2")
			c.Until("web2.apps", "sh reach", "^open")
			c.Want(c.Run("client.apps", "sh reach"), "^closed")
			c.Run("node2", "nodectl detach vault.apps")
		})
	}
}
