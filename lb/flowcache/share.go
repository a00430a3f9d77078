package flowcache

import (
	"fmt"
	"slices"
)

// outcome is what became of a packet that arrived by a port or tunnel with the programs.
type outcome int16

const (
	otherProtocol outcome = iota // also fragments, and packets with options or a VLAN tag
	brief                        // opens or ends its connection, or that is not busy
	byRules                      // was noted for learn
	fast
	direct  // fast, and past the tunnel's interface
	learned // those of byRules that got an entry; the rules or their route let the others have none
	outcomes
)

var slowReasons = [fast]string{
	otherProtocol: "fragments, or neither TCP nor UDP",
	brief:         "short or quiet connections",
	byRules:       "marked, needed by a rule, or on interfaces without the cache",
}

// tally counts packets by their outcome.
type tally [outcomes]uint64

func (t tally) since(earlier tally) tally {
	for i := range t {
		t[i] -= earlier[i]
	}
	return t
}

// share describes the packets for a status line. It is empty for so few as idle workloads send.
func (t tally) share(fastTunnel bool) string {
	renewals := min(t[learned], t[byRules]) // they are many only if connections send little
	t[byRules] -= renewals
	t[brief] += renewals
	var all uint64
	for _, n := range t[:learned] {
		all += n
	}
	if all < busyRate {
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
