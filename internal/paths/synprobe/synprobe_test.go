package synprobe

import (
	"net"
	"net/netip"
	"os/exec"
	"runtime"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/test/harness/needs"
)

func TestProbe(t *testing.T) {
	needs.Root(t, "a network namespace")
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	runtime.LockOSThread() // the thread ends with the test, and so does its namespace
	must(unix.Unshare(unix.CLONE_NEWNET))
	must(exec.Command(needs.Program(t, "ip"), "link", "set", "lo", "up").Run())
	frozen, err := net.Listen("tcp", ":80") // never accepts
	must(err)
	defer func() { _ = frozen.Close() }()
	for name, c := range map[string]struct {
		targets []string
		want    Result
	}{
		"no target":       {want: Silent},
		"no route":        {[]string{"192.0.2.1:80"}, Silent},
		"closed port":     {[]string{"127.0.0.1:81"}, Refused},
		"frozen program":  {[]string{"127.0.0.1:80"}, Open},
		"IPv6":            {[]string{"[::1]:80"}, Open},
		"the best counts": {[]string{"192.0.2.1:80", "127.0.0.1:81", "127.0.0.1:80"}, Open},
	} {
		var targets []Target
		for _, a := range c.targets {
			targets = append(targets, Target{To: netip.MustParseAddrPort(a)})
		}
		if got, err := Probe(t.Context(), time.Second, Open, targets...); got != c.want || err != nil {
			t.Errorf("%s: %d, %v; want %d", name, got, err, c.want)
		}
	}
	for to, want := range map[string]bool{"127.0.0.1:80": true, "127.0.0.1:81": true, "[::1]:80": true, "192.0.2.1:80": false} {
		const count = 5
		got, err := Series(t.Context(), Target{To: netip.MustParseAddrPort(to)}, count, time.Millisecond, time.Second)
		if !slices.Equal(got, slices.Repeat([]bool{want}, count)) || err != nil {
			t.Errorf("a series to %s: %v, %v; want all %t", to, got, err, want)
		}
	}
	for _, parity := range []string{"0", "1"} { // the link of a bond that drops its flows
		rules := "add table ip bond; flush table ip bond; table ip bond { chain in { type filter hook input priority 0; " +
			"tcp dport 80 tcp sport & 1 == " + parity + " drop; }; }"
		must(exec.Command(needs.Program(t, "nft"), rules).Run())
		to := Target{From: netip.MustParseAddr("127.0.0.1"), To: netip.MustParseAddrPort("127.0.0.1:80")}
		got, err := Series(t.Context(), to, 8, 0, 100*time.Millisecond)
		if !slices.Contains(got, true) || !slices.Contains(got, false) || err != nil {
			t.Errorf("without the ports of parity %s: %v, %v; want some responses", parity, got, err)
		}
	}
}
