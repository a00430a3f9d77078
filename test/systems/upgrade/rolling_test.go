package upgrade

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"nodenet/test/harness/scenario"
)

// facts are what users see of a filled cluster, from where they see it.
var facts = []struct{ where, command string }{
	{"client.apps", "dig +short web.apps.svc.cluster.local auto.apps.svc.cluster.local labelled.apps.svc.cluster.local"},
	{"client.apps", "dig +short eat.example.net"},
	{"client.apps", "curl -sf -m 2 -o /dev/null -w %{http_code} http://web.apps/"},
	{"client.apps", "curl -sf -m 2 -o /dev/null -w %{http_code} http://ext.apps/"},
	{"client.apps", "nodectl lab get -n 8 http://drained.apps/"},
	{"web1.apps", "curl -sf -m 2 -o /dev/null -w %{http_code} http://$db/"},
	{"client.apps", "curl -sf -m 1 -o /dev/null -w %{http_code} http://$db/"},
	{"router", "curl -sf -m 2 -o /dev/null -w %{http_code} http://192.168.1.13:30081/"},
	{"router", "curl -sf -m 2 -o /dev/null -w %{http_code} http://192.168.1.201/"},
	{"router", "curl -sf -m 2 -o /dev/null -w %{http_code} http://192.168.1.11:8070/"},
	{"router", "curl -sf -m 2 -o /dev/null -w %{http_code} http://192.168.1.11:8081/"},
}

// TestSystemRolling: the nodes of the last release get today's program one after the other, with the founder first or
// last. Those of an earlier release stop together. No request fails, and all that was stored stays in effect.
func TestSystemRolling(t *testing.T) {
	for _, r := range upgraded(t) {
		if r.isOutdated() {
			t.Run(r.commit, func(t *testing.T) { upgradeUnderLoad(t, r, (*cluster).upgradeTogether) })
			continue
		}
		for _, order := range [][]string{{"node1", "node2", "node3"}, {"node3", "node2", "node1"}} {
			t.Run(r.commit+"/"+order[0], func(t *testing.T) {
				upgradeUnderLoad(t, r, func(c *cluster, holds func(when string)) { c.upgradeInTurn(r, order, holds) })
			})
		}
	}
}

var nodes = []string{"node1", "node2", "node3"}

// install makes a program the one that nodes start from now on.
func (c *cluster) install(program string) {
	c.Shell(scenario.Machine, fmt.Sprintf(`cp %s %s.next; mv %[2]s.next %[2]s`, program, c.program))
}

const today = `"$(command -v nodectl)"`

func (c *cluster) stop(nodes ...string) {
	for _, node := range nodes {
		must(c.T(), c.Lab.Kill(c.T().Context(), node, syscall.SIGTERM))
	}
}

func (c *cluster) start(nodes ...string) {
	for _, node := range nodes {
		must(c.T(), c.Lab.Start(c.T().Context(), node))
	}
}

// untilStatus waits for a program's status, which may have failures.
func (c *cluster) untilStatus(node, program string, patterns ...string) {
	c.T().Helper()
	c.File("status", program+" status || true\n")
	c.Until(node, "sh status", patterns...)
}

func (c *cluster) upgradeInTurn(r release, order []string, holds func(when string)) {
	c.install(today)
	last := order[len(order)-1]
	for _, node := range order {
		c.stop(node)
		c.start(node)
		c.Until(node, "nodectl endpoints", `^web1\.apps`)
		if node != last {
			c.mixed(r, node, last)
		}
		holds("after " + node)
	}
}

func (c *cluster) upgradeTogether(holds func(when string)) {
	c.stop(nodes...)
	c.install(today)
	c.start(nodes...)
	holds("after the upgrade")
}

func upgradeUnderLoad(t *testing.T, r release, upgrade func(c *cluster, holds func(when string))) {
	c := fill(t, r)
	db := c.Match(c.Run("node1", c.old+" endpoints"), `^db\.shop +([0-9.]+)`)
	look := func() (seen []string) {
		for _, f := range facts {
			out, _ := c.Exec(f.where, strings.ReplaceAll(f.command, "$db", db)) // one of them must fail
			seen = append(seen, strings.Join(strings.Fields(out), " "))
		}
		return seen
	}
	want := []string{"", "food.example.net. 192.0.2.10", "200", "200", "8 web2", "200", "000", "200", "200", "200", "200"}
	want[0] = look()[0]
	c.Want(want[0], `^10\.96\.1\.20 10\.\S+ 10\.\S+$`)
	holds := func(when string) {
		c.Eventually("all works "+when, time.Minute, func() error {
			if diff := cmp.Diff(want, look()); diff != "" {
				return fmt.Errorf("(-want +got):\n%s", diff)
			}
			return nil
		})
	}
	holds("before the upgrade")
	printer, camera := c.lease("printer"), c.lease("camera")
	c.File("load", "while sleep 0.05; do curl -sf -m 5 -o /dev/null http://10.96.1.20/ && echo ok || echo failed; done\n")
	load := c.Background("client.apps", "sh load")

	upgrade(c, holds)
	must(t, c.Lab.WaitConverged(t.Context()))
	out := load.Stop()
	c.Want(out, "^ok$")
	c.Reject(out, "failed")

	for _, node := range nodes {
		c.Until(node, "nodectl status", `^overlay +ok`, `^gossip +ok`)
		c.Reject(c.Run(node, "nodectl status"), `^versions`, `(?i)invalid`)
		c.Reject(c.Run(node, "ip addr show lo"), "nodenet")
	}
	c.Reject(c.Run("node1", "nodectl conflicts"), "service|backend|lease")
	c.Want(c.Run("node1", "nodectl ipam explain 10.244.0.2"), "web1")
	if got := []string{c.lease("printer"), c.lease("camera")}; got[0] != printer || got[1] != camera {
		t.Errorf("leases %v, want %s and %s", got, printer, camera)
	}
	if out, err := c.join("nodectl", c.used); err == nil || !strings.Contains(out, "was used") {
		t.Errorf("the used token: %v: %s", err, out)
	}
	if out, err := c.join("nodectl", c.unused); err != nil {
		t.Errorf("the unused token: %s", out)
	}
	c.Run("node1", "nodectl explain web1.apps")
	c.Run("node1", "nodectl detach web1.apps")
	c.Reject(c.Run("node1", "nodectl publish ls"), "8070")
	c.Reject(c.Run("node1", "ip link show master nn-pods"), ": ve")
}

// mixed checks an upgraded node beside one that is not. The new defaults wait for the latter.
func (c *cluster) mixed(r release, node, old string) {
	c.untilStatus(node, "nodectl", `^versions +warn .*`+regexp.QuoteMeta(r.version)+` on .*`+old+`.* for narrower trust`)
	c.untilStatus(old, c.old, `^versions +ok `)
	c.Run(node, "nodectl name add new-"+node+".example.org 192.0.2.1")
	c.Run(old, c.old+" name add old-"+node+".example.org 192.0.2.2")
	c.Run(old, c.old+" dns wait new-"+node+".example.org --timeout 1m")
	c.Run(node, "nodectl dns wait old-"+node+".example.org --timeout 1m")
}

// TestSystemOutdatedNodeReturns: a node that missed the upgrade is refused, and both sides name the cause.
func TestSystemOutdatedNodeReturns(t *testing.T) {
	for _, r := range slices.DeleteFunc(upgraded(t), func(r release) bool { return !r.isOutdated() }) {
		t.Run(r.commit, func(t *testing.T) {
			c := fill(t, r)
			c.stop(nodes...)
			c.install(today)
			c.start("node1", "node2")
			c.Until("node1", "nodectl name add later.example.org 192.0.2.3")
			c.install(c.old)
			c.start("node3")
			c.untilStatus("node3", c.old, `node3 runs a release of nodenet before 0\.4\.0`)
			c.install(today) // it is also the nodectl of the nodes' scripts
			c.untilStatus("node1", "nodectl", `node3: refused, because nodenet there is older than 0\.4\.0`)
			c.untilStatus("node1", "nodectl", `upgrade nodenet there, because a release before 0\.4\.0 is refused`)
			c.Reject(c.Run("node1", "nodectl peers"), `^node3 .*alive`)
			c.Reject(c.Run("node3", c.old+" name ls"), "later")
			if out, err := c.join(c.old, c.unused); err == nil || !strings.Contains(out, "before 0.4.0") {
				t.Errorf("a new node of that release: %v: %s", err, out)
			}

			c.stop("node3")
			c.start("node3")
			c.Until("node3", "nodectl dns wait later.example.org --timeout 1m")
			c.untilStatus("node1", "nodectl", `^node3 +alive`, `^gossip +(ok|warn)`)
		})
	}
}

// TestSystemGoBack: a node can go back to the last release.
func TestSystemGoBack(t *testing.T) {
	all := releases(t)
	c := fill(t, all[len(all)-1])
	restart := func(program string) {
		c.stop("node1")
		c.install(program)
		c.start("node1")
		c.Until("node1", c.program+" service ls", `^full\.apps .* 3/3`)
	}
	restart(today)
	c.Until("node1", "nodectl name add later.example.org 192.0.2.3")
	restart(c.old)
	c.Until("node1", c.old+" wait --converged --timeout 5s")
	c.Until("node1", c.old+" status", `^overlay +ok`, `^lb +ok`)
	c.Until("router", "curl -sf -m 2 http://192.168.1.11:8070/", "web1")
	c.Until("client.apps", "curl -sf -m 2 http://10.244.0.2/", "web1")
}

// TestSystemUnluckyUpgrade: during the upgrade from the first release, node1 loses its tables and node3 dies.
func TestSystemUnluckyUpgrade(t *testing.T) {
	c := fill(t, releases(t)[0])
	c.Netns("vm")
	c.Run("node2", c.old+" attach --netns vm --network vms --mode dhcp")
	c.Run(scenario.Machine, "ip netns exec vm udhcpc -i eth0 -f -n -q -t 20 -T 1 -s ./dhcp.sh -x hostname:sent")
	for _, node := range nodes {
		must(t, c.Lab.Kill(t.Context(), node, syscall.SIGKILL))
	}
	c.Shell(scenario.Machine, fmt.Sprintf(`cp "$(command -v nodectl)" %s.next; mv %[1]s.next %[1]s; rm %s/state/state.db`,
		c.program, c.Lab.Node(1).Dir))
	must(t, errors.Join(c.Lab.Start(t.Context(), "node1"), c.Lab.Start(t.Context(), "node2")))

	c.Until("node2", "dig +short @10.96.0.10 sent.default.pod.cluster.local", `^10\.60\.`)
	c.File("status", "nodectl status || true\n")
	c.Until("node1", "sh status", `^workloads +FAIL`, `lost their records`)
	c.Reject(c.Workload(1, "next", "--network pods").Addr, `^10\.244\.0\.2$`)
	c.Until("node2", "nodectl node forget node3 --force")
	c.Gone("node2", "nodectl endpoints", "node3")
}
