package hostfw

import (
	_ "embed"
	"net/netip"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/test/needs"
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
