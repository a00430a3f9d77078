package wireguard

import (
	"errors"
	"fmt"
	"os"
	"syscall"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/conn"
	"golang.zx2c4.com/wireguard/tun"
)

// queueLength is how many packets may wait for the process. The kernel's 500 are meant for large segments: one TCP
// connection inside VXLAN overruns them with each burst.
const queueLength = 4096

// mostSegments is the number of buffers that Read keeps free for a large segment. The kernel splits one with more
// parts itself, which happens below an MSS of 1024. The library would drop the rest.
const mostSegments = conn.IdealBatchSize / 2

// batching reads all packets that wait in a TUN device at once. The library gets its batches by splitting large TCP
// segments, but the kernel splits those inside VXLAN itself. Each packet would be encrypted and sent alone.
//
// The library's file is unknown to Go's poller, so its reads fail with EAGAIN when the queue is empty. That saves a
// system call for each packet. A second descriptor does the waiting.
type batching struct {
	tun.Device
	polled *os.File
	wait   syscall.RawConn // of polled
}

// openTUN attaches to an existing TUN device.
func openTUN(name string, mtu int) (_ tun.Device, err error) {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/net/tun: %w", err)
	}
	file, b := os.NewFile(uintptr(fd), name), &batching{} // Go polls only what is non-blocking at this point
	defer func() {
		if err != nil {
			_, _ = file.Close(), b.polled.Close()
		}
	}()
	request, err := unix.NewIfreq(name)
	if err != nil {
		return nil, err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI | unix.IFF_VNET_HDR)
	link := &netlink.Tuntap{LinkAttrs: netlink.LinkAttrs{Name: name}}
	if err := errors.Join(unix.IoctlIfreq(fd, unix.TUNSETIFF, request), unix.SetNonblock(fd, true),
		netlink.LinkSetTxQLen(link, queueLength), netlink.LinkSetGSOMaxSegs(link, mostSegments)); err != nil {
		return nil, err
	}
	second, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	b.polled = os.NewFile(uintptr(second), name)
	if b.wait, err = b.polled.SyscallConn(); err != nil {
		return nil, err
	}
	if b.Device, err = tun.CreateTUNFromFile(file, mtu); err != nil {
		return nil, err
	}
	return b, nil
}

// Read implements tun.Device. Half of the buffers stay free for a large segment.
func (b *batching) Read(bufs [][]byte, sizes []int, offset int) (n int, err error) {
	failed := b.wait.Read(func(uintptr) (done bool) {
		for err == nil && n < len(bufs)/2 {
			var got int
			got, err = b.Device.Read(bufs[n:], sizes[n:], offset)
			n += got
		}
		if errors.Is(err, unix.EAGAIN) {
			err = nil
		}
		return n > 0 || err != nil
	})
	return n, errors.Join(err, failed)
}

// Close implements tun.Device.
func (b *batching) Close() error { return errors.Join(b.polled.Close(), b.Device.Close()) }
