// Package capture copies the packets of a network interface to a stream in the pcap format, which
// tcpdump and Wireshark read.
package capture

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"time"
	"unsafe"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/netns"
)

// snapLength is how many bytes of a packet are kept: more than any has, also before the kernel splits it.
const snapLength = 262_144

// gatherTime is the pause after the socket was emptied. Its buffer of 16 MiB lasts longer at 25 Gbit/s.
const gatherTime = 2 * time.Millisecond

// Link types of the pcap format, by the kernel's hardware type of a device. Others are IP packets without a
// frame around them.
const (
	linkEthernet = 1
	linkRaw      = 101
)

// A Source is a packet socket on an interface.
type Source struct {
	fd       int
	ethernet bool
}

// Open starts to capture the packets of an interface that a filter accepts, in the network namespace at a
// path; empty: the current one.
func Open(nsPath, ifName string, filter []bpf.RawInstruction) (s *Source, err error) {
	if nsPath == "" {
		return open(ifName, filter)
	}
	err = netns.In(nsPath, func() error {
		s, err = open(ifName, filter)
		return err
	})
	return s, err
}

func open(ifName string, filter []bpf.RawInstruction) (*Source, error) {
	ifi, err := net.InterfaceByName(ifName)
	if err != nil {
		return nil, fmt.Errorf("find interface %s: %w", ifName, err)
	}
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK,
		0) // nothing arrives before bind
	if err != nil {
		return nil, fmt.Errorf("open packet socket: %w", err)
	}
	s := &Source{fd: fd}
	for _, o := range []struct{ level, name, value int }{
		{unix.SOL_SOCKET, unix.SO_TIMESTAMPNS, 1}, {unix.SOL_PACKET, unix.PACKET_AUXDATA, 1}, // for VLAN tags
		{unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 16 << 20},
	} {
		if err := unix.SetsockoptInt(fd, o.level, o.name, o.value); err != nil && o.name != unix.SO_RCVBUFFORCE {
			return nil, errors.Join(fmt.Errorf("prepare packet socket: %w", err), s.Close())
		}
	}
	if len(filter) > 0 {
		p := unix.SockFprog{Len: uint16(len(filter)), Filter: (*unix.SockFilter)(unsafe.Pointer(&filter[0]))}
		if err := unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &p); err != nil {
			return nil, errors.Join(fmt.Errorf("set filter: %w", err), s.Close())
		}
	}
	all := binary.BigEndian.Uint16(binary.NativeEndian.AppendUint16(nil, unix.ETH_P_ALL))
	if err := unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: all, Ifindex: ifi.Index}); err != nil {
		return nil, errors.Join(fmt.Errorf("capture on %s: %w", ifName, err), s.Close())
	}
	at, err := unix.Getsockname(fd)
	if ll, ok := at.(*unix.SockaddrLinklayer); ok && err == nil {
		s.ethernet = ll.Hatype == unix.ARPHRD_ETHER || ll.Hatype == unix.ARPHRD_LOOPBACK
	}
	return s, nil
}

// Close ends the capture.
func (s *Source) Close() error { return unix.Close(s.fd) }

// Copy writes what is captured until ctx ends or nobody reads any more, and then returns the number of
// packets that it wrote and of those that came too fast.
func (s *Source) Copy(ctx context.Context, to io.Writer) (packets, lost int, err error) {
	w := bufio.NewWriterSize(to, 1<<16)
	link := uint32(linkRaw)
	if s.ethernet {
		link = linkEthernet
	}
	header := binary.LittleEndian.AppendUint32(nil, 0xa1b23c4d) // with times in nanoseconds
	header = binary.LittleEndian.AppendUint16(header, 2)
	header = binary.LittleEndian.AppendUint16(header, 4)
	for _, v := range []uint32{0, 0, snapLength, link} {
		header = binary.LittleEndian.AppendUint32(header, v)
	}
	w.Write(header) // an error comes with Flush
	frame, control := make([]byte, snapLength), make([]byte, 256)
	for {
		n, nc, _, _, err := unix.Recvmsg(s.fd, frame, control, 0)
		switch {
		case err == nil:
			packets++
			if err = write(w, frame[:n], control[:nc]); err == nil {
				continue
			}
		case errors.Is(err, unix.EINTR):
			continue
		case errors.Is(err, unix.EAGAIN):
			if err = w.Flush(); err == nil && ctx.Err() == nil && s.wait(to) {
				continue
			}
		}
		st, statErr := unix.GetsockoptTpacketStats(s.fd, unix.SOL_PACKET, unix.PACKET_STATISTICS)
		if statErr == nil {
			lost = int(st.Drops)
		}
		if errors.Is(err, unix.EPIPE) {
			err = nil
		}
		return packets, lost, err
	}
}

// wait returns soon, or when there are packets. False: nobody reads the other end of to.
func (s *Source) wait(to io.Writer) bool {
	fds := []unix.PollFd{{Fd: int32(s.fd), Events: unix.POLLIN}}
	if f, ok := to.(*os.File); ok {
		fds = append(fds, unix.PollFd{Fd: int32(f.Fd())})
	}
	const often = 200 // milliseconds; the context may have ended
	// A socket that is polled wakes its reader for each packet, which costs the sender too. So let some gather first.
	time.Sleep(gatherTime)
	_, _ = unix.Poll(fds, often)
	return len(fds) == 1 || fds[1].Revents&unix.POLLERR == 0
}

// write appends one packet, with the VLAN tag that the kernel took out of the frame.
func write(w *bufio.Writer, frame, control []byte) error {
	at, tag := time.Now(), []byte(nil)
	for len(control) >= unix.SizeofCmsghdr {
		header, data, rest, err := unix.ParseOneSocketControlMessage(control)
		if err != nil {
			break
		}
		control = rest
		m := unix.SocketControlMessage{Header: header, Data: data}
		switch {
		case m.Header.Level == unix.SOL_SOCKET && m.Header.Type == unix.SO_TIMESTAMPNS &&
			len(m.Data) >= int(unsafe.Sizeof(unix.Timespec{})):
			at = time.Unix((*unix.Timespec)(unsafe.Pointer(&m.Data[0])).Unix())
		case m.Header.Level == unix.SOL_PACKET && m.Header.Type == unix.PACKET_AUXDATA &&
			len(m.Data) >= int(unsafe.Sizeof(unix.TpacketAuxdata{})):
			if x := (*unix.TpacketAuxdata)(unsafe.Pointer(&m.Data[0])); x.Status&unix.TP_STATUS_VLAN_VALID != 0 &&
				len(frame) >= 12 {
				tpid := uint16(unix.ETH_P_8021Q)
				if x.Status&unix.TP_STATUS_VLAN_TPID_VALID != 0 {
					tpid = x.Vlan_tpid
				}
				tag = binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(nil, tpid), x.Vlan_tci)
			}
		}
	}
	size := uint32(len(frame) + len(tag))
	head := w.AvailableBuffer()
	for _, v := range []uint32{uint32(at.Unix()), uint32(at.Nanosecond()), size, size} {
		head = binary.LittleEndian.AppendUint32(head, v)
	}
	w.Write(head)
	if tag != nil {
		w.Write(frame[:12])
		w.Write(tag)
		frame = frame[12:]
	}
	_, err := w.Write(frame)
	return err
}
