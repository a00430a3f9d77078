package growth

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/api"
	"nodenet/internal/base/netns"
	"nodenet/internal/lab"
	"nodenet/test/harness/paired"
	"nodenet/test/harness/scenario"
)

// daemon is a node of a lab, with the test that measures it.
type daemon struct {
	*testing.T
	world  *scenario.Scenario
	lab    *lab.Lab
	node   *lab.Node
	client *api.Client
	file   string // FILE of the Nodefile
}

// pods is the Nodefile that most daemons start with.
const pods = "network pods 10.244.0.0/16\n"

func up(t *testing.T, nodes int, nodefile string) []*daemon {
	return upWith(t, paired.Builds()[0], nodes, nodefile)
}

func upWith(t *testing.T, build paired.Build, nodes int, nodefile string) (all []*daemon) {
	if *profiles != "" {
		nodefile += ". {\n cluster\n pprof 127.0.0.1:6053\n}\n"
	}
	s := scenario.Up(t, lab.Options{Nodes: nodes, Nodefile: nodefile, Binary: build.Program("nodectl")})
	for i := range nodes {
		n := s.Lab.Node(i + 1)
		d := &daemon{T: t, world: s, lab: s.Lab, node: n, client: n.Client()}
		t.Cleanup(d.client.Close)
		all = append(all, d)
	}
	return all
}

func (d *daemon) must(err error) {
	d.Helper()
	if err != nil {
		d.Fatal(err)
	}
}

// cpu is what the daemon has computed so far, the kernel on its behalf included.
func (d *daemon) cpu() time.Duration {
	used, err := paired.CPU(d.node.Proc.PID)
	d.must(err)
	return used
}

// rest returns cpu once the daemon has used less than a twentieth of a core for a while.
func (d *daemon) rest() time.Duration { return d.restFor(300 * time.Millisecond) }

func (d *daemon) restFor(window time.Duration) time.Duration {
	for before := d.cpu(); ; {
		time.Sleep(window)
		now := d.cpu()
		if now-before < window/20 {
			return now
		}
		before = now
	}
}

// cost is the daemon's CPU time for a change and all that follows from it.
func (d *daemon) cost(change func() error) time.Duration {
	begin := d.rest()
	profiled := make(chan struct{})
	go func() {
		defer close(profiled)
		d.profile("profile?seconds=10", d.Name())
	}()
	err := change()
	took := d.rest() - begin
	<-profiled
	d.must(err)
	return took
}

func (d *daemon) nodefile() string { return filepath.Join(d.node.Dir, "Nodefile") }

// reload adds blocks to the Nodefile, and waits until the daemon has declared them.
func (d *daemon) reload(blocks string) error {
	old, err := os.ReadFile(d.nodefile())
	if err != nil {
		return err
	}
	err = errors.Join(os.WriteFile(d.nodefile(), append(old, blocks...), 0o600), unix.Kill(d.node.Proc.PID, unix.SIGHUP))
	for err == nil && d.node.Proc.Alive() {
		time.Sleep(50 * time.Millisecond)
		var log []byte
		log, err = os.ReadFile(d.node.Log())
		if bytes.Contains(log, []byte("Nodefile reloaded")) {
			return nil
		}
		if _, why, refused := bytes.Cut(log, []byte("Nodefile not reloaded")); refused {
			return fmt.Errorf("the Nodefile was refused: %.500s", why)
		}
	}
	return errors.Join(errors.New("the Nodefile was not reloaded"), err)
}

// check is the CPU time of `nodectl check` for the daemon's Nodefile.
func (d *daemon) check() time.Duration {
	cmd := exec.Command(fmt.Sprintf("/proc/%d/exe", d.node.Proc.PID), "check", d.nodefile())
	cmd.Args[0] = "nodectl"
	if out, err := cmd.CombinedOutput(); err != nil {
		d.Fatalf("check: %v: %.500s", err, out)
	}
	return cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
}

// megabytes reads a field of proc_pid_status(5).
func (d *daemon) megabytes(field string) int {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", d.node.Proc.PID))
	d.must(err)
	_, value, _ := strings.Cut(string(status), field+":")
	var kib int
	_, err = fmt.Sscan(value, &kib)
	d.must(err)
	return (kib*1024 + 500_000) / 1_000_000
}

// profile saves one of the daemon's profiles, if they are wanted.
func (d *daemon) profile(which, name string) {
	if *profiles == "" {
		return
	}
	dial := func(_ context.Context, network, addr string) (c net.Conn, err error) {
		err = netns.In(d.node.Netns, func() error { c, err = net.Dial(network, addr); return err })
		return c, err
	}
	client := http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
	resp, err := client.Get("http://127.0.0.1:6053/debug/pprof/" + which)
	if err != nil {
		d.Error(err)
		return
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	file := filepath.Join(*profiles, strings.NewReplacer("/", "-", " ", "_").Replace(name)+".pprof")
	if err := errors.Join(err, os.WriteFile(file, data, 0o600)); err != nil {
		d.Error(err)
	}
}
