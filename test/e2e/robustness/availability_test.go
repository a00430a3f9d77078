package robustness

import (
	"errors"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// conditions say what a fault means for operations. Under the zero value, each must succeed or be refused.
// The exceptions are those of docs/operations/availability.md.
type conditions struct {
	down     int   // this node gets no commands
	cutOff   []int // one side of a complete partition
	split    bool  // some nodes do not respond to others
	crashing int   // this node's daemon restarts
	diskFull int   // this node cannot save
}

// quorum is a row of the table "operations that need other nodes". Its value matches the error without those nodes.
type quorum string

const (
	founderOrDeputy quorum = `only node .* can (create|make) networks|cannot create networks yet`
	rangeOwner      quorum = `no ring yet|no space left: .* \((alive|suspect|dead): `
	deviceNode      quorum = `has not confirmed`
)

func (op operation) needing(q quorum) operation {
	op.needs = append(op.needs, q)
	return op
}

const (
	interrupted = `^signal: killed`
	daemonGone  = `daemon is not running|nodectl\.sock: .*(EOF|connection reset|broken pipe)|the daemon stopped|the node is starting`
	diskError   = `no space left on device`
)

// limit returns when an operation is interrupted. One that may wait for other nodes would outlast the fault.
func (under conditions) limit(op operation) time.Duration {
	if under.mayWait(op) {
		return 3 * time.Second
	}
	return patience
}

func (under conditions) mayWait(op operation) bool {
	// A node that restarts or cannot save also cannot donate a range.
	peerMissing := under.split || under.crashing != 0 || under.diskFull != 0
	refusedLease := op.node == under.diskFull && strings.Contains(op.cmdline, dhcpClient)
	return peerMissing && len(op.needs) > 0 || refusedLease
}

// excuses reports whether the fault is a reason for an operation's error.
func (under conditions) excuses(op operation, err error) bool {
	var allowed []string
	if under.mayWait(op) {
		allowed = append(allowed, interrupted)
		for _, q := range op.needs {
			allowed = append(allowed, string(q))
		}
	}
	switch op.node {
	case under.crashing:
		allowed = append(allowed, daemonGone)
	case under.diskFull:
		allowed = append(allowed, diskError)
	}
	return slices.ContainsFunc(allowed, func(p string) bool { return regexp.MustCompile(p).MatchString(err.Error()) })
}

func TestExcuses(t *testing.T) {
	local := operation{node: 1}
	remote := local.needing(deviceNode)
	for name, c := range map[string]struct {
		under   conditions
		op      operation
		err     string
		excused bool
	}{
		"waits without a fault":      {op: remote, err: "signal: killed"},
		"waits for its quorum":       {under: conditions{split: true}, op: remote, err: "signal: killed", excused: true},
		"lacks its quorum":           {under: conditions{split: true}, op: remote, err: "has not confirmed", excused: true},
		"fails for another reason":   {under: conditions{split: true}, op: remote, err: "internal error"},
		"waits, but needs no peer":   {under: conditions{split: true}, op: local, err: "signal: killed"},
		"its disk is full":           {under: conditions{diskFull: 1}, op: local, err: diskError, excused: true},
		"another node's disk":        {under: conditions{diskFull: 2}, op: local, err: diskError},
		"another node's daemon ends": {under: conditions{crashing: 2}, op: local, err: "daemon is not running"},
	} {
		if got := c.under.excuses(c.op, errors.New(c.err)); got != c.excused {
			t.Errorf("%s: excused is %t", name, got)
		}
	}
}
