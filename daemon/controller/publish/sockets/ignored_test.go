package sockets

import (
	"net"
	"os/exec"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/test/harness/needs"
)

func TestStays(t *testing.T) {
	for name, c := range map[string]struct {
		before uint32
		queue  []uint32 // at each look; the last one lasts
		want   bool
	}{
		"stays":                   {0, []uint32{1}, true},
		"arrives late, and stays": {0, []uint32{0, 0, 0, 1}, true},
		"taken at once":           {0, []uint32{0}, false},
		"taken, then another":     {0, []uint32{1, 0, 1}, false},
		"was there, and is taken": {1, []uint32{0, 1}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			looks := 0
			got := stays(Socket{Waiting: c.before}, func() ([]Socket, error) {
				looks++
				return []Socket{{Waiting: c.queue[min(looks, len(c.queue))-1]}}, nil
			})
			if got != c.want {
				t.Errorf("stays = %t after %d looks", got, looks)
			}
		})
	}
}

// The address of a link without carrier stays tentative, and nothing arrives there.
// Nor does anything arrive at an address that the kernel has not yet given its local route.
func TestIgnoredBesideTentativeAddress(t *testing.T) {
	needs.Root(t, "makes a network namespace")
	runtime.LockOSThread() // the thread ends with the test
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Fatal(err)
	}
	ip := exec.Command("timeout", "60", "sh", "-ec", `ip link set lo up
		ip link add first up type veth peer name unplugged
		ip address add fe80::1/64 dev first
		for i in 2 3; do
			ip link add br$i type bridge; ip link set br$i addrgenmode none; ip link set br$i up
			ip address add fe80::$i/64 dev br$i nodad
			until ip -6 route show table local fe80::$i | grep -q .; do sleep 0.01; done
		done
		ip -6 route delete table local local fe80::2 dev br2`)
	if out, err := ip.CombinedOutput(); err != nil {
		t.Fatalf("ip: %v: %s", err, out)
	}
	u, err := net.ListenUDP("udp6", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer u.Close()
	list, err := Kernel{}.Bound()
	if err != nil || len(list) != 1 {
		t.Fatalf("sockets %v, %v", list, err)
	}
	if to := list[0].near().Addr(); to.WithZone("").String() != "fe80::3" || !(Kernel{}).Ignored(list[0]) {
		t.Errorf("the reservation is not recognised by way of %s", to)
	}
}
