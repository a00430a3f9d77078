package bridgeport

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/netns"
	"nodenet/test/harness/needs"
)

var guestMAC = net.HardwareAddr{0x52, 0x54, 0, 0, 0, 1}

// TestAnswers: Answers waits for a guest as long as its hypervisor reads the tap, and for no other.
func TestAnswers(t *testing.T) {
	needs.Root(t, "makes tap devices")
	const paused = 5 * time.Second
	const late = int(paused/probeEvery)*firstProbes + 1 // the first probe after that time
	answer := slices.Concat([]byte{255, 255, 255, 255, 255, 255}, guestMAC, []byte{8, 6}, make([]byte, 46))
	for name, c := range map[string]struct {
		reads int // probes, before it does the rest
		then  func(tap int) error
		want  bool
	}{
		"a paused guest": {reads: 1},
		"a busy guest":   {late, func(tap int) error { _, err := unix.Write(tap, answer); return err }, true},
		"the hypervisor lets go of the tap": {reads: late, then: func(tap int) error {
			return unix.Dup3(unix.Stderr, tap, unix.O_CLOEXEC) // closes it, and keeps the number
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			err := netns.Alone(func() error {
				p, tap, err := newTap()
				if err != nil {
					return err
				}
				defer func() { _ = unix.Close(tap) }()
				done := make(chan error, 1)
				go func() {
					err := readProbes(tap, c.reads)
					if err == nil && c.then != nil {
						err = c.then(tap)
					}
					done <- err
				}()
				got, err := Kernel{}.Answers(t.Context(), p, guestMAC, []netip.Addr{netip.MustParseAddr("10.0.0.2")},
					Patience{Paused: paused, Running: time.Hour})
				if got != c.want {
					t.Errorf("answers: %v, want %v", got, c.want)
					return err
				}
				return errors.Join(err, <-done)
			})
			if err != nil {
				t.Fatal(err)
			}
		})
	}
}

func newTap() (Port, int, error) {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return Port{}, 0, err
	}
	r, _ := unix.NewIfreq("tap0") // the name is short enough
	r.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI)
	if err := errors.Join(unix.IoctlIfreq(fd, unix.TUNSETIFF, r), unix.IoctlSetInt(fd, unix.TUNSETPERSIST, 1)); err != nil {
		return Port{}, 0, err
	}
	l, err := netlink.LinkByName("tap0")
	if err != nil {
		return Port{}, 0, err
	}
	return Port{Index: l.Attrs().Index, Name: "tap0", BridgeMAC: [6]byte{2, 0, 0, 0, 0, 1}}, fd, netlink.LinkSetUp(l)
}

// readProbes reads a tap until so many frames of ARP have come.
func readProbes(tap, n int) error {
	for frame := make([]byte, 2048); n > 0; {
		if _, err := unix.Read(tap, frame); err != nil && !errors.Is(err, unix.EINTR) {
			return err
		} else if err == nil && frame[12] == 8 && frame[13] == 6 {
			n--
		}
	}
	return nil
}
