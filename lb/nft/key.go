package nft

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"strings"
)

// Kind is the type of one part of a key or a value.
type Kind uint8

const (
	KindAddr Kind = iota + 1 // IPv4
	KindAddr6
	KindProto
	KindPort
	KindSlot
	KindClass
	KindIfname
	KindEther
	KindRaw6 // an IPv6 address, wherever it stands in the packet
	KindVerdict
)

// kinds has the length of each kind in registers, in bytes, and nft's names for
// the type and for a value of it.
var kinds = [...]struct {
	size       int
	typ, value string
}{
	KindAddr:    {4, "ipv4_addr", "ip daddr"},
	KindAddr6:   {16, "ipv6_addr", "ip6 daddr"},
	KindProto:   {4, "inet_proto", "meta l4proto"},
	KindPort:    {4, "inet_service", "th dport"},
	KindSlot:    {4, "", "numgen random mod 256"}, // a number, for which nft has no type
	KindClass:   {4, "classid", "meta priority"},
	KindIfname:  {16, "ifname", "iifname"},
	KindEther:   {8, "ether_addr", "ether saddr"},
	KindRaw6:    {16, "", "@nh,64,128"},
	KindVerdict: {0, "verdict", ""},
}

// Size is the length in bytes of a part of this kind.
func (k Kind) Size() int { return kinds[k].size }

// AddrKind is the kind of an address of a version.
func AddrKind(v Version) Kind { return [...]Kind{V4: KindAddr, V6: KindAddr6}[v] }

// ReadAddr is the address in a part of kind KindAddr or KindAddr6.
func ReadAddr(part string) netip.Addr {
	a, _ := netip.AddrFromSlice([]byte(part))
	return a
}

// ReadAddrPort is what KeyAddrPort wrote; of something else it is invalid.
func ReadAddrPort(v string) netip.AddrPort {
	n := len(v) - KindPort.Size()
	if n < 0 {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(ReadAddr(v[:n]), ReadPort(v[n:]))
}

// ReadPort is the port in a part of kind KindPort.
func ReadPort(part string) uint16 { return uint16(part[0])<<8 | uint16(part[1]) }

// Key builds the register layout of a key or a value. Each method appends a part.
type Key []byte

func (k Key) Addr(a netip.Addr) Key {
	if a.Is6() {
		b := a.As16()
		return append(k, b[:]...)
	}
	b := a.As4()
	return append(k, b[:]...)
}
func (k Key) Proto(p uint8) Key   { return append(k, p, 0, 0, 0) }
func (k Key) Port(p uint16) Key   { return append(k, byte(p>>8), byte(p), 0, 0) }
func (k Key) Host(n uint32) Key   { return binary.NativeEndian.AppendUint32(k, n) }
func (k Key) Ether(m [6]byte) Key { return append(append(k, m[:]...), 0, 0) }
func (k Key) Ifname(n string) Key {
	var b [16]byte
	copy(b[:15], n)
	return append(k, b[:]...)
}

// NewKey has room for all but the longest, so that most are built on the stack.
func NewKey() Key { return make(Key, 0, 48) }

// KeyAddrPort is the value of a map that leads to an address and a port.
func KeyAddrPort(ap netip.AddrPort) string {
	return string(NewKey().Addr(ap.Addr()).Port(ap.Port()))
}

// Format prints the parts of a key or value.
func Format(kinds []Kind, b string) string {
	var parts []string
	for _, k := range kinds {
		if k == KindVerdict {
			parts = append(parts, "goto "+b)
			break
		}
		if len(b) < k.Size() {
			parts = append(parts, "?")
			break
		}
		p := b[:k.Size()]
		b = b[k.Size():]
		switch k {
		case KindAddr, KindAddr6:
			parts = append(parts, ReadAddr(p).String())
		case KindRaw6:
			parts = append(parts, fmt.Sprintf("0x%x", p))
		case KindProto:
			parts = append(parts, ProtoName(p[0]))
		case KindPort:
			parts = append(parts, fmt.Sprint(ReadPort(p)))
		case KindSlot:
			parts = append(parts, fmt.Sprint(binary.NativeEndian.Uint32([]byte(p))))
		case KindClass:
			n := binary.NativeEndian.Uint32([]byte(p))
			parts = append(parts, fmt.Sprintf("%x:%x", n>>16, n&0xffff))
		case KindIfname:
			parts = append(parts, fmt.Sprintf("%q", strings.TrimRight(p, "\x00")))
		case KindEther:
			parts = append(parts, fmt.Sprintf("%02x:%02x:%02x:%02x:%02x:%02x", p[0], p[1], p[2], p[3], p[4], p[5]))
		}
	}
	return strings.Join(parts, " . ")
}
