// Command dns measures nodenet's name server against others, on one machine
// and over loopback, and prints a table of figures and ratios.
//
//	core 0: the server in question      core 1: load generator, upstream
//
// Each round asks every server in turn, so that whatever else the machine does
// falls on all of them alike. Queries a CPU-second is the figure to trust: it
// is what came back, divided by the time that the server's threads ran,
// and hardly depends on who else wanted the core.
//
// Peers that are not installed are left out; .ci/deps-bench installs them.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/base/netns"
	"nodenet/test/harness/paired"
)

const (
	serverCore = 0
	clientCore = 1
)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run() error {
	serve := flag.String("serve", "", "be a server: nodenet, echo, x/net-echo, naive, upstream (used by the benchmark itself)")
	port := flag.Int("port", 0, "port to serve on")
	up := flag.Int("upstream", 0, "port to forward to")
	rounds := flag.Int("rounds", 5, "dozens of rounds for the latency")
	each := flag.Duration("time", 200*time.Millisecond, "time of one server in one round")
	limit := flag.Duration("limit", 2*time.Minute, "time after which a comparison ends, even if its interval is wider than ±5 %")
	only := flag.String("only", "", "measurements, separated by commas: cluster, hit, miss, latency, change, "+
		"blocking, transports (default all)")
	flag.Parse()
	if *serve != "" {
		return serveAs(*serve, *port, *up)
	}
	if runtime.NumCPU() < 2 && os.Getenv("NODENET_BENCH_PINNED") == "" {
		return errors.New("the benchmark needs two cores: one for the server, one for the load")
	}
	if os.Getenv("NODENET_BENCH_PINNED") == "" {
		// Threads inherit the affinity of the one that made them, so it is set
		// before there are any.
		runtime.LockOSThread()
		if err := pin(clientCore); err != nil {
			return err
		}
		exe, err := os.Executable()
		if err != nil {
			return err
		}
		return syscall.Exec(exe, os.Args, append(os.Environ(), "NODENET_BENCH_PINNED=1"))
	}
	want := func(what string) bool { return *only == "" || strings.Contains(","+*only+",", ","+what+",") }
	b := &bench{rounds: *rounds, each: *each, limit: *limit}
	return b.all(want)
}

// pin binds the calling thread, and those that it makes, to one core.
func pin(core int) error {
	var set unix.CPUSet
	set.Set(core)
	if err := unix.SchedSetaffinity(0, &set); err != nil {
		return fmt.Errorf("bind to core %d: %w", core, err)
	}
	return nil
}

// server is a process that answers on a port.
type server struct {
	name   string
	port   int
	cmd    *exec.Cmd
	dir    string
	pid    int
	family []int  // see pids
	netns  string // path of its network namespace; empty: the benchmark's
}

// beside runs f in the server's network namespace.
func (s *server) beside(f func() error) error {
	if s.netns == "" {
		return f()
	}
	return netns.In(s.netns, f)
}

// start runs a command on a core and waits until its port answers.
func start(name, dir string, port, core int, argv ...string) (*server, error) {
	return startIn("", name, dir, port, core, argv...)
}

// startIn is start in a network namespace, given by its path; empty: the benchmark's.
func startIn(netns, name, dir string, port, core int, argv ...string) (*server, error) {
	if netns != "" {
		argv = append([]string{"nsenter", "--net=" + netns}, argv...)
	}
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Dir = dir
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	log, err := os.Create(dir + "/" + strings.ReplaceAll(name, "/", "-") + ".log")
	if err != nil {
		return nil, err
	}
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	runtime.LockOSThread()
	err = pin(core)
	if realtime {
		err = errors.Join(err, fifo(1))
	}
	if err == nil {
		err = cmd.Start()
	}
	if realtime {
		err = errors.Join(err, fifo(0))
	}
	err = errors.Join(err, pin(clientCore))
	// The thread stays locked: Pdeathsig is about the thread that forked.
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	s := &server{name: name, port: port, cmd: cmd, dir: dir, pid: cmd.Process.Pid, netns: netns}
	if err := s.beside(s.wait); err != nil {
		s.stop()
		text, _ := os.ReadFile(log.Name())
		return nil, fmt.Errorf("start %s: %w\n%s", name, err, text)
	}
	return s, nil
}

func (s *server) stop() {
	s.cmd.Process.Signal(os.Interrupt)
	t := time.AfterFunc(3*time.Second, func() { s.cmd.Process.Kill() })
	defer t.Stop()
	s.cmd.Wait()
}

// cpu returns how long the process and those that it forked have run.
func (s *server) cpu() (time.Duration, error) {
	if s.family == nil {
		s.family = s.pids()
	}
	return paired.CPU(s.family...)
}

// stat returns the fields of /proc/PID/stat behind the command's name.
func stat(pid int) ([]string, error) {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return nil, err
	}
	return strings.Fields(string(b[strings.LastIndexByte(string(b), ')')+1:])), nil
}

// pids returns the process and its descendants.
func (s *server) pids() []int {
	children := make(map[int][]int)
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return []int{s.pid}
	}
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil {
			continue
		}
		if f, err := stat(pid); err == nil {
			if parent, err := strconv.Atoi(f[1]); err == nil {
				children[parent] = append(children[parent], pid)
			}
		}
	}
	out := []int{s.pid}
	for i := 0; i < len(out); i++ {
		out = append(out, children[out[i]]...)
	}
	return out
}

// memory returns the resident sets in MiB.
func (s *server) memory() float64 { return s.statusMiB("VmRSS:") }

// statusMiB sums a field of /proc/PID/status.
func (s *server) statusMiB(field string) (mib float64) {
	for _, pid := range s.pids() {
		b, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		if err != nil {
			continue
		}
		for line := range strings.Lines(string(b)) {
			if f := strings.Fields(line); f[0] == field {
				kib, _ := strconv.ParseFloat(f[1], 64)
				mib += kib / 1024
			}
		}
	}
	return mib
}
