package gray

import (
	"testing"
	"time"
)

// Each test of this file runs one event in two clusters at the same time: with the reactions, and without them.
// compare_test.go has the method.
//
//	make bench-reactions
//	make bench-reactions RUN='Switch|ARPLimit' BENCHFLAGS=-encrypted

// Faults of node1. One row for each reaction must show that it helps, or the control would be none.

func TestSystemControlPairCut(t *testing.T) {
	compare(t, event{fault: inSwitch(fromHolder, toHolder), helps: "VIP"})
}

func TestSystemControlNoGateway(t *testing.T) {
	compare(t, event{fault: loseGateway("node1"), helps: "floating IP"})
}

func TestSystemControlHungBackend(t *testing.T) {
	compare(t, event{fault: hangBackend, clients: row{unchecked: true}, helps: "ingress"})
}

func TestSystemControlConntrackFull(t *testing.T) {
	compare(t, event{fault: fillConntrack, clients: row{localLoss: true}})
}

func TestSystemControlOneWayFromHolder(t *testing.T) { compare(t, event{fault: inSwitch(fromHolder)}) }
func TestSystemControlOneWayToHolder(t *testing.T)   { compare(t, event{fault: inSwitch(toHolder)}) }
func TestSystemControlTunnelBlocked(t *testing.T)    { compare(t, event{fault: blockTunnel("node1")}) }
func TestSystemControlLinkFlaps(t *testing.T)        { compare(t, event{fault: flapLink}) }
func TestSystemControlBondDropsOthers(t *testing.T)  { compare(t, event{fault: breakBondLink(0)}) }
func TestSystemControlBondDropsGossip(t *testing.T)  { compare(t, event{fault: breakBondLink(1)}) }
func TestSystemControlLoss(t *testing.T)             { compare(t, event{fault: losePackets("node1")}) }

// Faults of all nodes.

func TestSystemControlSharedNoGateway(t *testing.T) {
	compare(t, event{fault: loseGateway(allNodes), harmless: true})
}

func TestSystemControlSharedTunnelBlocked(t *testing.T) {
	compare(t, event{fault: blockTunnel(allNodes), harmless: true})
}

func TestSystemControlSharedLoss(t *testing.T) {
	compare(t, event{fault: losePackets(allNodes), harmless: true})
}

// A starved daemon loses requests in rare bursts, so one run shows little.
func TestSystemControlSharedStarved(t *testing.T) {
	compare(t, event{fault: starveDaemons, harmless: true, runs: 5})
}

// Ordinary events.

func TestSystemControlSwitchPauses(t *testing.T) {
	compare(t, event{fault: twice(stopSwitch), lasts: twoPauses, harmless: true})
}

func TestSystemControlSwitchPausesSilently(t *testing.T) {
	compare(t, event{fault: twice(silenceSwitch), lasts: twoPauses, harmless: true})
}

func TestSystemControlRouterReboots(t *testing.T) {
	compare(t, event{fault: rebootRouter, lasts: 15 * time.Second, harmless: true})
}

// The workloads of a paused VM send nothing. Nobody can tell it from a power cut, so its addresses leave and return
// in the control too.
func TestSystemControlPausedVM(t *testing.T) {
	compare(t, event{fault: pauseVM, lasts: 3 * time.Second, clients: row{localLoss: true}, failsOver: true})
}

func TestSystemControlSaturatedLink(t *testing.T) {
	compare(t, event{fault: saturateLink, harmless: true})
}

func TestSystemControlARPLimit(t *testing.T) {
	compare(t, event{fault: limitNeighbourRequests(allNodes, "2/second burst 2 packets"), harmless: true})
}

// The timing of the nodes' requests decides which one a common limit hits. Here it is always the holder.
func TestSystemControlARPLimitAtHolder(t *testing.T) {
	compare(t, event{fault: limitNeighbourRequests("node1", "10/minute burst 1 packets"), harmless: true})
}

func TestSystemControlICMPAndSYNLimit(t *testing.T) {
	compare(t, event{fault: limitControlPlane, harmless: true})
}
