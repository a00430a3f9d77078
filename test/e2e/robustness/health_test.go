package robustness

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"nodenet/api"
)

// checkHealthy demands that a cluster whose traffic matches the model reports only what the model explains.
func (c *cluster) checkHealthy() error {
	for _, node := range c.nodes {
		var status api.Status
		if err := c.query(node, "status", &status); err != nil {
			return err
		}
		for _, p := range status.Problems {
			if p.Failed() || !c.explains(p) {
				return violated(p.Subject, "node%d of a healthy cluster reports %s: %s", node, p.Code, p.Text)
			}
		}
	}
	return nil
}

// explains reports whether the operations so far are a reason for a warning.
func (c *cluster) explains(p api.Problem) bool {
	selectsNothing := func(kind string) bool {
		v := c.agreed[object{kind, p.Subject}]
		return v != nil && len(v.after("backend ")) == 0 && len(c.responses(v.after("select app=")...)) == 0
	}
	switch p.Code {
	case "service-empty":
		return selectsNothing("service")
	case "policy-ineffective":
		return selectsNothing("policy")
	case "node-drained":
		return c.agreed[object{"drain", p.Subject}] != nil
	case "service-degraded":
		return p.Subject == "fixed.default" &&
			slices.ContainsFunc(c.agreed.sorted(), func(o object) bool { return o.kind == "draining" })
	case "vm-mtu": // the ports of the test's machines keep the MTU 1500
		return len(c.responses(machine)) > 0
	case "upgrade-pending":
		return c.release != ""
	case "conflict":
		return c.explainsConflict(p.Text)
	}
	return time.Now().Before(c.expected[p.Code])
}

// aftermath is a warning that outlasts its fault, for as long as the manual says.
type aftermath struct {
	code  string
	lasts time.Duration
}

var (
	flapping = aftermath{"peer-flapping", 2 * time.Minute}
	refusal  = aftermath{"peer-refused", 10 * time.Minute} // of the revoked token

	// avoided lasts for the longest quiet period of a broken path. A daemon that is late or down is no reason for it.
	avoided    = []aftermath{{"backend-avoided", 4 * time.Minute}, {"service-cut-off", 4 * time.Minute}}
	brokenPath = append([]aftermath{flapping}, avoided...)
)

func (c *cluster) expect(warnings []aftermath) {
	for _, w := range warnings {
		c.expected[w.code] = time.Now().Add(w.lasts)
	}
}

// noteContests marks the objects that several nodes have written since the last agreement. The mark ends when a single
// node replaces the object.
func (c *cluster) noteContests() {
	for _, w := range c.writes {
		rival := func(z write) bool { return z.object == w.object && z.node != w.node }
		if slices.ContainsFunc(c.writes, rival) {
			c.contested[w.object] = true
		} else if !w.unknown && w.line == "" && w.value != nil {
			delete(c.contested, w.object)
		}
	}
}

func (c *cluster) explainsConflict(text string) bool {
	for o := range c.contested {
		if strings.Contains(text, strings.TrimSuffix(o.name, ".default")) {
			return true
		}
	}
	claims := 0
	for _, v := range c.agreed {
		if slices.Contains(v, fixedNodePort) {
			claims++
		}
	}
	return claims > 1 && strings.Contains(text, "31000")
}

// reports waits until a node's `status --check` fails with one of some codes.
func (c *cluster) reports(node int, codes ...string) {
	c.t.Helper()
	c.eventually(patience, func() error { return c.checkReported(node, codes...) })
}

func (c *cluster) checkReported(node int, codes ...string) error {
	var status api.Status
	if err := c.query(node, "status", &status); err != nil {
		return err
	}
	if !slices.ContainsFunc(status.Problems, func(p api.Problem) bool { return slices.Contains(codes, p.Code) }) {
		return fmt.Errorf("node%d does not report %v, but %+v", node, codes, status.Problems)
	}
	if _, err := c.run(node, patience, "nodectl status --check", ""); err == nil {
		return fmt.Errorf("`status --check` passes on node%d in spite of %v", node, codes)
	}
	return nil
}

// outages are chains of a foreign firewall that break traffic while all daemons stay in sync.
var outages = []struct{ chain, code string }{
	{"type filter hook forward priority 0; policy drop;", "firewall-forward"},
	{"type filter hook input priority 0; udp dport 53 drop;", "firewall-input"},
	{"type filter hook input priority 0; udp dport 4789 drop;", "path-broken"},
}

// breakTraffic demands that each outage is reported while it lasts, and no longer.
func (c *cluster) breakTraffic() {
	for _, o := range outages {
		c.note("outage on node1: %s", o.chain)
		_, err := c.run(1, patience, "nft -f -", "table inet outage {\nchain c {\n"+o.chain+"\n}\n}\n")
		c.must(err)
		c.eventually(patience, func() error { // the clients keep trying
			if c.checkTraffic() == nil {
				return errors.New("the outage breaks no traffic")
			}
			return c.checkReported(1, o.code)
		})
		c.Run("node1", "nft delete table inet outage")
		if o.code == "path-broken" {
			c.expect(avoided)
		}
		c.verify()
	}
}
