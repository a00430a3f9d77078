package hostfw

import (
	_ "embed"
	"net/netip"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/test/harness/needs"
)

// Rules of others, as they make them, made short.
var (
	//go:embed testdata/ufw.nft
	ufwRules string
	//go:embed testdata/firewalld.nft
	firewalldRules string
)

func pfx(s string) netip.Prefix { return netip.MustParsePrefix(s) }

// space is the network namespace of a test's goroutine, and of the programs that it starts.
type space struct{ t *testing.T }

// newSpace moves the goroutine into a new namespace. Its thread ends with it, and so does the namespace.
func newSpace(t *testing.T) space {
	t.Helper()
	needs.Root(t, "network namespaces and nftables")
	runtime.LockOSThread()
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Fatalf("new network namespace: %v", err)
	}
	return space{t}
}

func (s space) run(stdin, name string, args ...string) string {
	s.t.Helper()
	c := exec.Command(needs.Program(s.t, name), args...)
	c.Stdin = strings.NewReader(stdin)
	out, err := c.CombinedOutput()
	if err != nil {
		s.t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
	}
	return string(out)
}

// load gives rules to nft, which wants the end of a block on a line of its own.
func (s space) load(rules string) {
	s.t.Helper()
	s.run(strings.ReplaceAll(rules, "; }", ";\n}\n"), "nft", "-f", "-")
}

func (s space) kernel() *kernel {
	s.t.Helper()
	k, err := openKernel()
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { _ = k.Close() })
	return k
}

// guest moves the link guest0 to a new namespace, and runs a script there. It returns a function that calls others there.
func (s space) guest(script string) (call func(func())) {
	s.t.Helper()
	calls, thread := make(chan func()), make(chan int)
	s.t.Cleanup(func() { close(calls) })
	go func() {
		runtime.LockOSThread()
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			close(thread)
			return
		}
		thread <- unix.Gettid()
		for f := range calls {
			f()
		}
	}()
	id, ok := <-thread
	if !ok {
		s.t.Fatal("no second network namespace")
	}
	s.run("", "ip", "link", "set", "guest0", "netns", strconv.Itoa(id))
	s.run(script, "nsenter", "-n", "-t", strconv.Itoa(id), "sh", "-e")
	return func(f func()) {
		done := make(chan struct{})
		calls <- func() { f(); close(done) }
		<-done
	}
}
