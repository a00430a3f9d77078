package flowcache

import (
	"fmt"
	"slices"
)

// outcome is what became of a packet that arrived by a port or tunnel with the programs.
type outcome int16

const (
	notTCP  outcome = iota // also fragments, and packets with options or a VLAN tag
	brief                  // opens or ends its connection, or that is not busy
	byRules                // renews its entry, or the rules or its route let it have none
	fast
	direct // fast, and past the tunnel's interface
	outcomes
)

var slowReasons = [fast]string{
	notTCP:  "not TCP",
	brief:   "short or quiet connections",
	byRules: "marked, masqueraded or to other interfaces",
}

// tally counts packets by their outcome.
type tally [outcomes]uint64

func (t tally) since(earlier tally) tally {
	for i := range t {
		t[i] -= earlier[i]
	}
	return t
}

// share describes the packets for a status line. It is empty without any.
func (t tally) share(fastTunnel bool) string {
	var all uint64
	for _, n := range t {
		all += n
	}
	if all == 0 {
		return ""
	}
	percent := 100 * (t[fast] + t[direct]) / all
	text := fmt.Sprintf("%d %% of packets fast", percent)
	if fastTunnel {
		text += fmt.Sprintf(", %d %% by fast_tunnel", 100*t[direct]/all)
	}
	if percent < 90 {
		slow := t[:fast]
		text += "; the rest mostly " + slowReasons[slices.Index(slow, slices.Max(slow))]
	}
	return text
}
