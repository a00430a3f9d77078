package scenario

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"

	"golang.org/x/sys/unix"
)

// Hypervisor stands in for a virtual machine: as a user without rights it opens the tap device of a
// node, and a network namespace has the network card at the other end, eth0 with the given MAC.
func (s *Scenario) Hypervisor(node, tap string, user int, name, mac string) *Workload {
	s.t.Helper()
	s.Netns(name)
	// The DHCP client writes its resolver there, and not into the file of this machine.
	etc := filepath.Join(netnsEtcDir, name)
	if err := errors.Join(os.MkdirAll(etc, 0o755), os.WriteFile(filepath.Join(etc, "resolv.conf"), nil, 0o644)); err != nil {
		s.t.Fatal(err)
	}
	outside, err := openTap(filepath.Join(netnsDir, s.name+"-"+node), tap, user, unix.IFF_MULTI_QUEUE)
	if err != nil {
		s.t.Fatalf("open %s as user %d: %v", tap, user, err)
	}
	s.t.Cleanup(func() { outside.Close() })
	inside, err := openTap(filepath.Join(netnsDir, name), "eth0", 0, 0)
	if err != nil {
		s.t.Fatalf("make the network card of %s: %v", name, err)
	}
	s.t.Cleanup(func() { inside.Close() })
	go relay(outside, func() *os.File { return inside })
	go relay(inside, func() *os.File { return outside })
	if out, err := s.Exec(Machine, fmt.Sprintf("ip -n %s link set eth0 address %s up", name, mac)); err != nil {
		s.t.Fatalf("set eth0 of %s up: %v: %s", name, err, out)
	}
	return s.workload[len(s.workload)-1]
}

// openTap opens a tap device in a network namespace with the rights of a user.
func openTap(netns, name string, user int, flags uint16) (f *os.File, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // for good: the thread ends with the goroutine
		var ns *os.File
		if ns, err = os.Open(netns); err != nil {
			return
		}
		defer ns.Close()
		if err = unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET); err != nil {
			return
		}
		fd, e := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
		if err = e; err != nil {
			return
		}
		id := uintptr(user)
		for _, call := range []uintptr{unix.SYS_SETRESGID, unix.SYS_SETRESUID} { // of this thread alone
			if _, _, errno := unix.RawSyscall(call, id, id, id); errno != 0 {
				err = errno
				return
			}
		}
		r, e := unix.NewIfreq(name)
		if err = e; err != nil {
			return
		}
		r.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI | flags)
		if err = unix.IoctlIfreq(fd, unix.TUNSETIFF, r); err != nil {
			unix.Close(fd)
			return
		}
		f = os.NewFile(uintptr(fd), name)
	}()
	<-done
	return f, err
}
