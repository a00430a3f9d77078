package gray

import (
	"testing"
	"time"
)

// allNodes is a set of the switch's ports.
const allNodes = "{ node1, node2, node3 }"

func TestSystemSharedNoGateway(t *testing.T)     { movesNothing(t, loseGateway(allNodes)) }
func TestSystemSharedTunnelBlocked(t *testing.T) { movesNothing(t, blockTunnel(allNodes)) }
func TestSystemSharedLoss(t *testing.T)          { movesNothing(t, losePackets(allNodes)) }
func TestSystemSharedStarved(t *testing.T)       { movesNothing(t, starveDaemons) }

// movesNothing: no node is better than node1 while all have the same fault, nor when it ends for all.
func movesNothing(t *testing.T, f fault) {
	eachMode(t, func(c *cluster) {
		lan := c.watchLAN()
		lan.await("node1 holds all addresses", c.floating(), onlyNode1)
		began := time.Now()
		repair := f(c)
		lan.awaitRounds(int(*shared / roundTime))
		repair()
		lan.awaitRounds(40)
		if moved := lan.heldElsewhere(began); moved != "" {
			c.T().Errorf("addresses moved:\n%s", moved)
		}
	})
}
