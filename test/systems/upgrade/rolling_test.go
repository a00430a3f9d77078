package upgrade

import (
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"nodenet/internal/state"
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

// TestSystemRolling: the nodes of each release get today's program one after the other. No request
// fails, and all that was stored stays in effect.
func TestSystemRolling(t *testing.T) {
	for _, r := range upgraded(t) {
		t.Run(r.commit, func(t *testing.T) { rolling(t, r) })
	}
}

func rolling(t *testing.T, r release) {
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

	c.Shell(scenario.Machine, fmt.Sprintf(`cp "$(command -v nodectl)" %s.next; mv %[1]s.next %[1]s`, c.program))
	for _, node := range []string{"node1", "node2", "node3"} {
		must(t, c.Lab.Kill(t.Context(), node, syscall.SIGTERM))
		must(t, c.Lab.Start(t.Context(), node))
		c.Until(node, "nodectl endpoints", `^web1\.apps`)
		if node != "node3" {
			c.mixed(r, node)
		}
		holds("after " + node)
	}
	must(t, c.Lab.WaitConverged(t.Context()))
	out := load.Stop()
	c.Want(out, "^ok$")
	c.Reject(out, "failed")

	for _, node := range []string{"node1", "node2", "node3"} {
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

// mixed checks an upgraded node beside node3, which is not.
func (c *cluster) mixed(r release, node string) {
	status := func(patterns ...string) {
		c.File("status", "nodectl status || true\n")
		c.Until(node, "sh status", patterns...)
	}
	listed := regexp.QuoteMeta(r.version) + ` on .*node3`
	switch lacking := r.lacking(c.T()); {
	case len(lacking) == 0:
		status(`^versions +ok .*` + listed)
	case slices.Contains(lacking, state.FeaturePlacement):
		status(`^versions +warn .*` + listed + `.*WARNING: upgrade .*node3`)
	default: // a setting warns only once it is used
		status(`^versions +(ok|warn) .*` + listed)
	}
	if r.format == "1" {
		status(`no sync with .*node3: the first release`, `upgrade nodenet there`, `^node3 +alive`)
		return
	}
	c.Run(node, "nodectl name add new-"+node+".example.org 192.0.2.1")
	c.Run("node3", c.old+" name add old-"+node+".example.org 192.0.2.2")
	c.Run("node3", c.old+" dns wait new-"+node+".example.org --timeout 1m")
	c.Run(node, "nodectl dns wait old-"+node+".example.org --timeout 1m")
}

// TestSystemGoBack: the steps of docs/operations/upgrade.md lead back to each release.
func TestSystemGoBack(t *testing.T) {
	for _, r := range upgraded(t) {
		t.Run(r.commit, func(t *testing.T) {
			c := fill(t, r)
			restart := func(program, between string) {
				must(t, c.Lab.Kill(t.Context(), "node1", syscall.SIGTERM))
				c.Shell(scenario.Machine, fmt.Sprintf(`cp %s %s.next; mv %[2]s.next %[2]s; cd %s; %s`, program, c.program,
					filepath.Join(c.Lab.Node(1).Dir, "state"), between))
				must(t, c.Lab.Start(t.Context(), "node1"))
				c.Until("node1", c.program+" service ls", `^full\.apps .* 3/3`)
			}
			restart(`"$(command -v nodectl)"`, "true")
			c.Until("node1", "nodectl name add later.example.org 192.0.2.3")
			restart(c.old, map[bool]string{true: "cp state.db.format-1 state.db; rm -f tokens.json", false: "true"}[r.format == "1"])
			c.Until("node1", c.old+" wait --converged --timeout 5s")
			c.Until("node1", c.old+" status", `^overlay +ok`, `^lb +ok`)
			c.Until("router", "curl -sf -m 2 http://192.168.1.11:8070/", "web1")
			c.Until("client.apps", "curl -sf -m 2 http://10.244.0.2/", "web1")
		})
	}
}

// TestSystemFullDiskBesideRelease: nodes before 0.2.0 follow a node with a full disk, also after its restart.
func TestSystemFullDiskBesideRelease(t *testing.T) {
	c := fill(t, release{commit: "cfe2e613", format: "2"})
	c.Shell(scenario.Machine, fmt.Sprintf(`cp "$(command -v nodectl)" %s.next; mv %[1]s.next %[1]s`, c.program))
	disk := c.OwnDisk(2)
	must(t, c.Lab.WaitConverged(t.Context()))
	makeRoom := c.FillDisk(disk)
	c.OutgrowDisk("node1", "node2")
	for _, workload := range []string{"db.shop", "web2.apps"} {
		c.Until("node1", c.old+" endpoints", "^"+workload)
		c.Until("node2", "nodectl detach "+workload)
		c.Gone("node1", c.old+" endpoints", "^"+workload)
		must(t, c.Lab.Kill(t.Context(), "node2", syscall.SIGKILL))
		must(t, c.Lab.Start(t.Context(), "node2"))
	}
	makeRoom()
	must(t, c.Lab.WaitConverged(t.Context()))
	c.Run("node2", "nodectl wait --converged --timeout 1m")
	c.Reject(c.Run("node3", c.old+" endpoints"), `^db\.shop`, `^web2\.apps`)
	c.Reject(c.Run("node3", c.old+" conflicts"), "signed two")
}

// TestSystemUnluckyUpgrade: during the upgrade from the first release, node1 loses its tables and node3 dies.
func TestSystemUnluckyUpgrade(t *testing.T) {
	c := fill(t, releases(t)[0])
	c.Netns("vm")
	c.Run("node2", c.old+" attach --netns vm --network vms --mode dhcp")
	c.Run(scenario.Machine, "ip netns exec vm udhcpc -i eth0 -f -n -q -t 20 -T 1 -s ./dhcp.sh -x hostname:sent")
	for _, node := range []string{"node1", "node2", "node3"} {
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
