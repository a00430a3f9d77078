package lan

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/mdlayher/packet"
	"golang.org/x/net/bpf"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"

	"nodenet/internal/paths"
)

// Offsets in an Ethernet frame, and in the headers of its packet.
const (
	frameSource = 6
	frameHeader = 14
	ipv4Proto   = 9
	ipv6Proto   = 6
	tcpFlags    = 13
)

// The TCP flags FIN, RST, PSH and ACK.
const (
	flagsOfInterest = 0x1d
	flagACK         = 0x10
)

// Forwards opens a packet socket only for the moment, because it costs each packet of the interface some time.
func (*hostWire) Forwards(ctx context.Context, at Attachment, gateway netip.Addr) (bool, error) {
	mac, err := paths.Gateway{Link: at.index, Addr: gateway}.MAC()
	if mac == nil { // the kernel cannot send through it
		return false, err
	}
	filter, err := bpf.Assemble(responseFilter(mac, gateway.Is4()))
	if err != nil {
		return false, fmt.Errorf("assemble socket filter: %w", err)
	}
	proto := unix.ETH_P_IPV6
	if gateway.Is4() {
		proto = unix.ETH_P_IP
	}
	c, err := packet.Listen(&net.Interface{Index: at.index}, packet.Raw, proto, &packet.Config{Filter: filter})
	if err != nil {
		return false, fmt.Errorf("open packet socket on interface %d: %w", at.index, err)
	}
	defer func() { go c.Close() }() // the kernel takes tens of milliseconds
	if err := c.SetReadDeadline(time.Now().Add(responseTime)); err != nil {
		return false, err
	}
	_, _, err = c.ReadFrom(make([]byte, frameHeader))
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return false, ctx.Err()
	}
	return err == nil, err
}

// responseFilter passes the frames from a MAC to this host that respond to its packets: TCP acknowledgements and DNS
// responses. Clients would go on sending SYNs and their requests if only the return path were broken.
func responseFilter(source net.HardwareAddr, is4 bool) []bpf.Instruction {
	accept := bpf.RetConstant{Val: frameHeader}
	drop := bpf.RetConstant{}
	require := func(load bpf.Instruction, value uint32) []bpf.Instruction {
		return []bpf.Instruction{load, bpf.JumpIf{Cond: bpf.JumpEqual, Val: value, SkipTrue: 1}, drop}
	}
	ipHeader := []bpf.Instruction{
		bpf.LoadConstant{Dst: bpf.RegX, Val: ipv6.HeaderLen},
		bpf.LoadAbsolute{Off: frameHeader + ipv6Proto, Size: 1},
	}
	if is4 {
		ipHeader = []bpf.Instruction{
			bpf.LoadMemShift{Off: frameHeader},
			bpf.LoadAbsolute{Off: frameHeader + ipv4Proto, Size: 1},
		}
	}
	udp := append(require(bpf.LoadIndirect{Off: frameHeader, Size: 2}, dnsPort), accept)
	return slices.Concat(
		require(bpf.LoadExtension{Num: bpf.ExtType}, unix.PACKET_HOST),
		require(bpf.LoadAbsolute{Off: frameSource, Size: 4}, binary.BigEndian.Uint32(source)),
		require(bpf.LoadAbsolute{Off: frameSource + 4, Size: 2}, uint32(binary.BigEndian.Uint16(source[4:]))),
		ipHeader,
		[]bpf.Instruction{bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.IPPROTO_UDP, SkipFalse: uint8(len(udp))}},
		udp,
		[]bpf.Instruction{
			bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.IPPROTO_TCP, SkipTrue: 1},
			drop,
			bpf.LoadIndirect{Off: frameHeader + tcpFlags, Size: 1},
		},
		require(bpf.ALUOpConstant{Op: bpf.ALUOpAnd, Val: flagsOfInterest}, flagACK),
		[]bpf.Instruction{accept},
	)
}
