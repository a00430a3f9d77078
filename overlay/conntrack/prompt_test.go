package conntrack

import (
	"net"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/test/harness/needs"
)

// TestPrompt: a client that sends nothing answers the prompt, by IPv4 and IPv6.
func TestPrompt(t *testing.T) {
	needs.Root(t, "a network namespace")
	for _, host := range []string{"127.0.0.1", "[::1]"} {
		t.Run(host, func(t *testing.T) {
			runtime.LockOSThread() // the thread ends with the test, and so does its namespace
			must(t, unix.Unshare(unix.CLONE_NEWNET))
			must(t, exec.Command(needs.Program(t, "ip"), "link", "set", "lo", "up").Run())
			server, err := net.Listen("tcp", host+":0")
			must(t, err)
			defer server.Close()
			client, err := net.Dial("tcp", server.Addr().String())
			must(t, err)
			defer client.Close()
			must(t, prompt(Connection{Src: netip.MustParseAddrPort(client.LocalAddr().String()),
				Dest: netip.MustParseAddrPort(client.RemoteAddr().String())}))
			for end := time.Now().Add(time.Minute); ; runtime.Gosched() {
				text, err := os.ReadFile("/proc/thread-self/net/netstat")
				must(t, err)
				lines := strings.Split(string(text), "\n")
				if strings.Fields(lines[1])[slices.Index(strings.Fields(lines[0]), "TCPChallengeACK")] != "0" {
					return
				}
				if time.Now().After(end) {
					t.Fatal("the client sent no ACK")
				}
			}
		})
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
