// Package gray tests gray failures: node1 half works, and holds all floating IPs. Clients of the VIP, the floating IP,
// the ingress address and dns_address must stop losing requests, in both IP versions.
//
// Each test is a row of the table, with the subtests plain and encrypted. As root:
//
//	make one PKG=./test/e2e/gray RUN=SystemPairCut/plain
//	make bench-gray RUN='Loss|Gateway' # watches each fault for a minute, and prints the loss of each client
//	go test ./test/e2e/gray -timeout 90m -run SystemSharedStarved/plain -shared 1h # no address moves
//
// The tests wait for a long run of requests without a loss, and assert no duration.
//
// control_test.go has a second table, which compares each fault with a cluster that does not react to it.
// neighbours_test.go counts ARP and neighbour discovery packets.
package gray

import (
	"flag"
	"testing"
	"time"

	"nodenet/test/harness/scenario"
)

var (
	figures  = flag.Duration("figures", 0, "watch each fault for this long, and print the loss instead of judging it")
	patience = flag.Duration("patience", 90*time.Second, "how long to wait for each result")
	// The default is longer than a move takes after a fault of node1 alone.
	shared = flag.Duration("shared", 25*time.Second, "how long a fault of all nodes lasts")
)

func TestMain(m *testing.M) { scenario.Main(m) }

// mode is a column of the table.
type mode string

const (
	plain     mode = "plain"
	encrypted mode = "encrypted"
)

// row is a fault of node1, and what must hold besides the responses.
type row struct {
	fault fault

	oneHolder bool // no address may have two holders at any time
	moves     bool // the floating IPs must leave node1, and return after the fault
	localLoss bool // node1's own workloads have no working path
	unchecked bool // the ingress routes to a service without a health check
	stalls    bool // beginning or ending the fault stalls the machine
}

func TestSystemPairCut(t *testing.T) {
	run(t, row{fault: inSwitch(fromHolder, toHolder), oneHolder: true})
}

func TestSystemOneWayFromHolder(t *testing.T) {
	run(t, row{fault: inSwitch(fromHolder), oneHolder: true})
}

func TestSystemOneWayToHolder(t *testing.T) {
	run(t, row{fault: inSwitch(toHolder), oneHolder: true})
}

func TestSystemTunnelBlocked(t *testing.T) { run(t, row{fault: blockTunnel("node1")}) }

// Filling the table takes more CPU time than two other rows.
func TestSystemConntrackFull(t *testing.T) {
	run(t, row{fault: fillConntrack, moves: true, localLoss: true, stalls: true})
}

func TestSystemNoGateway(t *testing.T) {
	run(t, row{fault: loseGateway("node1"), moves: true})
}

func TestSystemLinkFlaps(t *testing.T) { run(t, row{fault: flapLink, moves: true}) }

// The flows between the daemons have fixed ports, so they all take one link of a bond.
func TestSystemBondDropsOthers(t *testing.T) {
	run(t, row{fault: breakBondLink(0), moves: true})
}

func TestSystemBondDropsGossip(t *testing.T) {
	run(t, row{fault: breakBondLink(1), moves: true})
}

func TestSystemLoss(t *testing.T) {
	run(t, row{fault: losePackets("node1"), moves: true})
}

func TestSystemHungBackend(t *testing.T) {
	run(t, row{fault: hangBackend, unchecked: true})
}

// eachMode runs a subtest with a new cluster for each column.
func eachMode(t *testing.T, test func(*cluster)) {
	for _, m := range []mode{plain, encrypted} {
		t.Run(string(m), func(t *testing.T) { test(newCluster(t, m)) })
	}
}

func run(t *testing.T, r row) {
	eachMode(t, func(c *cluster) {
		if *figures > 0 {
			c.awaitTurn(r)
		}
		load := c.startClients(r)
		load.awaitCleanRun("before the fault", time.Now(), shortRun)
		lan := c.watchLAN()
		lan.await("node1 holds all addresses", c.floating(), onlyNode1)

		healthy := time.Now()
		repair := r.fault(c)
		began := time.Now() // filling a table takes seconds
		if *figures > 0 {
			load.printFigures(began, *figures)
			return
		}
		load.awaitCleanRun("during the fault", began, longRun)
		if load.lostSince(healthy) == 0 {
			c.T().Error("no request was lost: the fault has no effect")
		}
		if r.moves {
			lan.await("the addresses have left node1", c.floating(), anotherNode)
		}

		repair()
		if r.moves {
			// The ingress address does not fail back, because a move cuts its connections.
			lan.await("the addresses are back at node1", append(c.service[:], c.dns[:]...), onlyNode1)
		}
		load.awaitCleanRun("after the fault", time.Now(), shortRun)
		if twice := lan.heldTwice(); r.oneHolder && twice != "" {
			c.T().Errorf("two holders at once:\n%s", twice)
		}
	})
}
