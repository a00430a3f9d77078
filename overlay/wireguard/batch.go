package wireguard

import (
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/tun"
)

// batching reads all packets that wait in a TUN device at once. The library gets its batches by splitting large TCP
// segments, but the kernel splits those inside VXLAN itself. Each packet would be encrypted and sent alone.
type batching struct{ tun.Device }

// Read implements tun.Device. Half of the buffers stay free for a large segment of the host's own.
func (b batching) Read(bufs [][]byte, sizes []int, offset int) (n int, err error) {
	for more := true; more; more = err == nil && n < len(bufs)/2 && b.readable() {
		var got int
		got, err = b.Device.Read(bufs[n:], sizes[n:], offset)
		n += got
	}
	return n, err
}

func (b batching) readable() (waits bool) {
	raw, err := b.File().SyscallConn()
	return err == nil && raw.Control(func(fd uintptr) {
		fds := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
		_, err := unix.Poll(fds, 0)
		waits = err == nil && fds[0].Revents&unix.POLLIN != 0
	}) == nil && waits
}
