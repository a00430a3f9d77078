// Package bird runs Debian's BIRD 2 in a lab.
//
//	s := scenario.Up(t, lab.Options{Nodefile: networks + bird.Nodefile, Stopped: true})
//	router := bird.Router(t, s.Lab, "")
//	bird.StartNodes(t, s.Lab)
//	router.WaitHops("198.51.100.1/32", 1, 2, 3)
package bird

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
)

// Nodefile is a bgp block for Router.
const Nodefile = `
bgp {
    as 65001
    peer 192.168.1.1 as 65000
    networks pods
}
`

const timeout = time.Minute

// BIRD is a running daemon. It ends with the test.
type BIRD struct {
	t          *testing.T
	lab        *lab.Lab
	where, dir string
}

// Start runs BIRD at a place of the lab, with a configuration to which it adds logging and the device protocol.
func Start(t *testing.T, l *lab.Lab, where, config string) *BIRD {
	t.Helper()
	program := needs.Program(t, "/usr/sbin/bird")
	b := &BIRD{t: t, lab: l, where: where, dir: filepath.Join(l.Dir(), "bird-"+where)}
	config = fmt.Sprintf("log \"%s/log\" all;\nprotocol device { }\n%s", b.dir, config)
	b.must(os.Mkdir(b.dir, 0o700))
	b.must(os.WriteFile(b.dir+"/conf", []byte(config), 0o600))
	b.run(program, "-p", "-c", b.dir+"/conf")
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_, _ = l.Exec(t.Context(), where, program, "-f", "-c", b.dir+"/conf", "-s", b.dir+"/ctl") // it is killed
	}()
	t.Cleanup(func() {
		if <-ended; t.Failed() {
			t.Logf("BIRD on %s:\n%s", where, strings.Join(b.Logged(`.*(?: > |<RMT>|<ERR>|restart|session).*`), "\n"))
		}
	})
	b.wait(func() error { _, err := l.Exec(t.Context(), where, "sh", "-c", b.Command("show status")); return err })
	return b
}

// Router runs BIRD on the lab's router, in AS 65000 with ECMP by ports, and removes the static route to the service
// range. Node N is an eBGP peer at 192.168.1.1N and fd00:1::1N; see AddIPv6. Options are added to each session.
func Router(t *testing.T, l *lab.Lab, options string) *BIRD {
	t.Helper()
	nodes, err := l.Nodes()
	if err != nil {
		t.Fatal(err)
	}
	config := "template bgp nodes { local as 65000; passive; error wait time 1, 1; debug { routes, events, packets }; " + options + " }\n"
	for version, addr := range map[int]string{4: "192.168.1.", 6: "fd00:1::"} {
		config += fmt.Sprintf("protocol kernel { merge paths; ipv%d { export all; }; }\n", version)
		for _, n := range nodes {
			config += fmt.Sprintf("protocol bgp %s_%d from nodes { neighbor %s%d external; ipv%[2]d { import all; export all; }; }\n",
				n.Name, version, addr, 10+n.Index)
		}
	}
	b := Start(t, l, "router", config)
	b.run("sh", "-ec", `ip route flush proto boot via 192.168.1.11
		for v in 4 6; do echo 1 >/proc/sys/net/ipv$v/fib_multipath_hash_policy; done`)
	return b
}

// AddIPv6 gives the LAN fd00:1::/64, and the outside host 2001:db8:ff::10.
func AddIPv6(t *testing.T, l *lab.Lab) {
	t.Helper()
	const host = "ip address add %s%d/64 dev eth0 nodad; ip route add default via %[1]s1"
	scripts := map[string]string{"outside": fmt.Sprintf(host, "2001:db8:ff::", 10),
		"router": `echo 1 >/proc/sys/net/ipv6/conf/all/forwarding
			ip address add fd00:1::1/64 dev eth0 nodad; ip address add 2001:db8:ff::1/64 dev eth1 nodad`}
	nodes, err := l.Nodes()
	for _, n := range nodes {
		scripts[n.Name] = fmt.Sprintf(host, "fd00:1::", 10+n.Index)
	}
	for where, script := range scripts {
		if err == nil {
			_, err = l.Exec(t.Context(), where, "sh", "-ec", script)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
}

// StartNodes starts the daemons of a lab with Options.Stopped, and waits for the cluster. A lab with BGP peers does
// not converge before its router runs.
func StartNodes(t *testing.T, l *lab.Lab) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	nodes, err := l.Nodes()
	for i := 0; err == nil && i < len(nodes); i++ {
		err = l.Start(ctx, nodes[i].Name)
	}
	if err == nil {
		err = l.WaitConverged(ctx)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// Command returns the command line that sends a command to this BIRD.
func (b *BIRD) Command(command string) string {
	return "/usr/sbin/birdc -s " + b.dir + "/ctl " + command
}

// WaitHops waits until the kernel routes a prefix to exactly these nodes, given in ascending order.
func (b *BIRD) WaitHops(prefix string, nodes ...int) {
	b.t.Helper()
	via := regexp.MustCompile(`via (?:192\.168\.1\.|fd00:1::)(\d+)`)
	b.wait(func() error {
		var have []int
		for _, m := range via.FindAllStringSubmatch(b.run("ip", "route", "show", "table", "all", "exact", prefix), -1) {
			n, _ := strconv.Atoi(m[1])
			have = append(have, n-10)
		}
		if slices.Sort(have); !slices.Equal(have, nodes) {
			return fmt.Errorf("%s is routed to nodes %v, want %v", prefix, have, nodes)
		}
		return nil
	})
}

// Withdrawn returns a line for each route that a Router has lost so far, for whatever reason.
func (b *BIRD) Withdrawn() []string { return b.Logged(`node\S+ > removed .*`) }

// Logged returns all matches of a regular expression in the log.
func (b *BIRD) Logged(pattern string) []string {
	return regexp.MustCompile(pattern).FindAllString(b.log(), -1)
}

// Restart calls a function that restarts a node's daemon, and waits for End-of-RIB in its new IPv4 session.
func (b *BIRD) Restart(node string, restart func() error) {
	b.t.Helper()
	done := node + `_4: Got END-OF-RIB`
	before := len(b.Logged(done))
	b.must(restart())
	b.wait(func() error {
		if len(b.Logged(done)) == before {
			return fmt.Errorf("%s has sent no End-of-RIB", node)
		}
		return nil
	})
}

func (b *BIRD) log() string {
	text, err := os.ReadFile(b.dir + "/log")
	b.must(err)
	return string(text)
}

func (b *BIRD) run(argv ...string) string {
	b.t.Helper()
	out, err := b.lab.Exec(b.t.Context(), b.where, argv...)
	b.must(err)
	return out
}

func (b *BIRD) wait(check func() error) {
	b.t.Helper()
	err := check()
	for end := time.Now().Add(timeout); err != nil && time.Now().Before(end); err = check() {
		time.Sleep(50 * time.Millisecond)
	}
	b.must(err)
}

func (b *BIRD) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}
