package bridgeport

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"

	"github.com/mdlayher/packet"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// Listener reports the senders of the frames that come in by a port. It is safe for concurrent use.
type Listener interface {
	// Next waits for a frame. It fails once the port is down or gone, or the Listener is closed.
	Next() (net.HardwareAddr, error)
	// Ignore replaces the senders whose frames the kernel does not report.
	Ignore([]net.HardwareAddr) error
	// Close returns at once.
	Close()
}

const (
	sourceAt   = 6 // in an Ethernet header
	headerSize = 14
)

// socket is a packet socket on a port.
type socket struct{ *packet.Conn }

// Listen begins to report all senders.
func (Kernel) Listen(p Port) (Listener, error) { return open(p, filter(nil, 0, headerSize)) }

func open(p Port, only []bpf.RawInstruction) (socket, error) {
	c, err := packet.Listen(&net.Interface{Index: p.Index}, packet.Raw, unix.ETH_P_ALL, &packet.Config{Filter: only})
	if err != nil {
		return socket{}, fmt.Errorf("listen on %s: %w", p.Name, err)
	}
	s := socket{c}
	// Without this, the kernel would copy each frame for the machine before the filter drops it.
	if err := s.control(func(fd int) error {
		return unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_IGNORE_OUTGOING, 1)
	}); err != nil {
		s.Close()
		return socket{}, fmt.Errorf("listen on %s: %w", p.Name, err)
	}
	return s, nil
}

func (s socket) control(f func(fd int) error) (failed error) {
	raw, err := s.SyscallConn()
	if err == nil {
		err = raw.Control(func(fd uintptr) { failed = f(int(fd)) })
	}
	return errors.Join(err, failed)
}

func (s socket) Next() (net.HardwareAddr, error) {
	header := make([]byte, headerSize)
	_, _, err := s.ReadFrom(header)
	return header[sourceAt : sourceAt+6], err
}

func (s socket) Ignore(macs []net.HardwareAddr) error { return s.SetBPF(filter(macs, 0, headerSize)) }

// Close does not wait, because the kernel takes 10 ms or more to close a packet socket.
func (s socket) Close() { go func() { _ = s.Conn.Close() }() }

// filter keeps so many bytes of incoming frames from some MACs, and so many of the other incoming frames.
func filter(macs []net.HardwareAddr, theirs, others uint32) []bpf.RawInstruction {
	program := []bpf.Instruction{
		bpf.LoadExtension{Num: bpf.ExtType},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.PACKET_OUTGOING, SkipTrue: 1},
		bpf.RetConstant{},
	}
	for _, mac := range macs {
		program = append(program,
			bpf.LoadAbsolute{Off: sourceAt, Size: 4},
			bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: binary.BigEndian.Uint32(mac), SkipTrue: 3},
			bpf.LoadAbsolute{Off: sourceAt + 4, Size: 2},
			bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: uint32(binary.BigEndian.Uint16(mac[4:])), SkipTrue: 1},
			bpf.RetConstant{Val: theirs})
	}
	raw, _ := bpf.Assemble(append(program, bpf.RetConstant{Val: others})) // these instructions are valid
	return raw
}
