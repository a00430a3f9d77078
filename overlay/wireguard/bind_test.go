package wireguard

import (
	"bytes"
	"errors"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"nodenet/internal/base/netns"
	"nodenet/test/harness/needs"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// All packets of a batch arrive, whether or not they fit into the path MTU (denoland/clawpatrol#790).
func TestBatchOverPathMTU(t *testing.T) {
	needs.Root(t, "makes a network namespace")
	bind := resending{newDualStack()}
	var peer *net.UDPConn
	must(t, netns.Alone(func() error {
		lo, err := netlink.LinkByName("lo")
		if err != nil {
			return err
		}
		if peer, err = net.ListenUDP("udp", &net.UDPAddr{Port: 7947}); err != nil {
			return err
		}
		_, _, err = bind.Open(0)
		return errors.Join(err, netlink.LinkSetMTU(lo, 1280), netlink.LinkSetUp(lo))
	}))
	defer func() { must(t, errors.Join(bind.Close(), peer.Close())) }()
	must(t, peer.SetReadDeadline(time.Now().Add(time.Minute)))
	for _, endpoint := range []string{"127.0.0.1:7947", "[::1]:7947"} {
		to, err := bind.ParseEndpoint(endpoint)
		must(t, err)
		for _, size := range []int{1452, 1000} {
			var batch [][]byte
			for i := range 3 { // the library merges packets into the spare capacity of the first
				batch = append(batch, append(make([]byte, 0, 1<<16), bytes.Repeat([]byte{byte(i)}, size)...))
			}
			must(t, bind.Send(batch, to))
			for i, want := range batch {
				b := make([]byte, 1<<16)
				n, err := peer.Read(b)
				if must(t, err); !bytes.Equal(b[:n], want) {
					t.Errorf("to %s: packet %d of %d bytes has %d that begin with %d", endpoint, i, size, n, b[0])
				}
			}
		}
	}
}

func TestErrorLog(t *testing.T) {
	var out strings.Builder
	log := errorLog(slog.New(slog.NewTextHandler(&out, nil)))
	for i := range 100 {
		log("send: %d", i)
		log("receive: %d", i)
	}
	if got := out.String(); strings.Count(got, "level=WARN") != 2 || !strings.Contains(got, "receive: 0") {
		t.Errorf("want one warning of each kind:\n%s", got)
	}
}
