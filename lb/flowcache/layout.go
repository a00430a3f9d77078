package flowcache

import (
	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"
)

// This file has the memory layouts of the programs. Offsets and sizes are in bytes.

// Registers that survive calls.
const (
	regSKB   = asm.R6
	regCPU   = asm.R7 // this processor's value of the map "cpu"
	regFound = asm.R8 // a value in another map
	regNow   = asm.R9 // nanoseconds of the coarse monotonic clock
)

// Fields of struct __sk_buff in linux/bpf.h.
var (
	skbLen      = place{regSKB, 0}
	skbMark     = place{regSKB, 8}
	skbProtocol = place{regSKB, 16}
	skbTagged   = place{regSKB, 20}
	skbPriority = place{regSKB, 32}
	skbIfindex  = place{regSKB, 40}
	skbTCIndex  = place{regSKB, 44}
	skbGSOSize  = place{regSKB, 176}
)

// Values of tc_index, by which one program hands a packet to the next.
const (
	noted       = 0x4e00 // its arrival is in the map "cpu"
	offeredIn   = 0x8000 // with a serial number: its outer header is in the map "offers"
	offeredOut  = 0xc000 // likewise, but the kernel is still to build that header
	offerKind   = 0xc000
	offerSerial = 0x3fff
)

// A copy of a packet's headers. It begins with two zero bytes, so that the IP header is aligned.
const (
	atFrame      = 2
	atIP         = 16
	linkBytes    = 16 // the Ethernet header with those two bytes
	headersBytes = 80 // up to the TCP options, in IPv6

	ethernetLen = 14
	tcpLen      = 20
)

// Offsets in the headers of IPv4 (RFC 791 section 3.1) and TCP (RFC 9293 section 3.1).
const (
	ipTOS      = 1
	ipLength   = 2
	ipID       = 4
	ipFragment = 6
	ipChecksum = 10

	tcpSequence = 4
	tcpOffset   = 12
	tcpFlags    = 13
	tcpWindow   = 14
	tcpChecksum = 16
)

// Flags of TCP.
const (
	fin = 0x01
	syn = 0x02
	rst = 0x04
	ack = 0x10
)

// A copy of the headers of VXLAN over IPv4 (RFC 7348 section 5) continues with these.
const (
	atUDP       = atIP + 20
	atUDPLength = atUDP + 4
	atVXLAN     = atUDP + 8
	atInnerType = atVXLAN + 8 + 12
	outerBytes  = 56 // up to the inner frame, rounded up

	outerLen = 50 // on the wire
)

// Entries and routes begin with these fields.
const (
	atSeal       = 0  // uint64: see assembler.seal
	atExpiry     = 8  // uint64: as regNow
	atGeneration = 16 // uint32: see Cache.Forget
	atSize       = 20 // uint32: of the frame that passed; a larger one may exceed an MTU
)

// An entry describes one direction of a connection. Its key is the addresses and ports with which packets arrive.
const (
	entryIn       = 24 // uint32: index of the interface by which packets arrive
	entryOut      = 28 // uint32: and leave
	entryAddrDiff = 32 // uint32: what the new addresses add to a checksum (RFC 1624)
	entryPortDiff = 36 // uint32: and the new ports
	entryIPDiff   = 40 // uint16: and all changes of an IPv4 header
	entryFlags    = 42 // uint16
	entryClass    = 44 // uint16: the DSCP
	entryInTTL    = 46 // uint8
	entryOutTTL   = 47 // uint8
	entryInLink   = 48
	entryOutLink  = 64
	entryOutKey   = 80 // the addresses and ports with which packets leave; version.entryService follows

	mostEntryBytes = 144
)

// Flags of an entry.
const (
	confirmed  = 1 << iota // the other direction mirrors it; otherwise packets take the slow path
	rewritten              // packets leave with other headers
	translated             // with another source or another destination
	newPort
	fromTunnel // packets arrive by a tunnel that the programs may bypass
	toTunnel
	sentReset // its last segment was one; the entry is void
)

// A route is the outer header of one direction of a connection. Its key is that of the inner packets.
const (
	routeNIC    = 24 // uint32: interface index
	routeTunnel = 28 // uint32: interface index
	routeHeader = 32
	routeBytes  = routeHeader + outerBytes
)

// An offer is a route until its packet has passed the host's rules.
const (
	offerIndex = routeBytes // uint32: the packet's tc_index
	offerKey   = offerIndex + 8
	offerShift = 8 // an offer has 1 << offerShift bytes
	offerBits  = 6 // a processor has 1 << offerBits of them
)

// The value of the map "cpu" begins with one counter for each outcome.
const (
	cpuSerial     = 8 * int16(outcomes) // uint32: of the last offer
	cpuIn         = cpuSerial + 4       // uint32: interface index of the last arrival
	cpuGeneration = cpuIn + 4           // uint32
	cpuSize       = cpuGeneration + 4   // uint32
	cpuHeaders    = cpuSize + 4
	cpuBytes      = cpuHeaders + headersBytes
)

// gateBits: a processor counts the packets of 1 << gateBits connections that have no entry.
const gateBits = 12

// The stack.
var (
	packet    = place{asm.RFP, -headersBytes}
	outer     = packet.plus(-(outerBytes + linkBytes)) // with the inner Ethernet header
	entry     = outer.plus(-mostEntryBytes)
	route     = entry.plus(-routeBytes)
	reverse   = route.plus(-40)    // the key of the other direction
	argument  = reverse.plus(-16)  // a small key or value for a helper
	frameSize = argument.plus(-4)  // uint32: see assembler.measure
	handedOn  = frameSize.plus(-4) // uint32: tc_index as it came
)

// version is where an IP version has its fields in a copy of the headers (RFC 791 section 3.1, RFC 8200 section 3).
// Both addresses and both ports follow one another: these bytes are the key of a connection.
type version struct {
	suffix                  string // of its maps and labels
	etherType               uint16
	dscp                    uint16 // mask for the first two bytes
	protocol, ttl, key, tcp int16
}

var (
	ipv4 = version{suffix: "4", etherType: unix.ETH_P_IP, dscp: 0x00fc,
		protocol: atIP + 9, ttl: atIP + 8, key: atIP + 12, tcp: atIP + 20}
	ipv6 = version{suffix: "6", etherType: unix.ETH_P_IPV6, dscp: 0x0fc0,
		protocol: atIP + 6, ttl: atIP + 7, key: atIP + 8, tcp: atIP + 40}

	versions = []version{ipv4, ipv6}
)

func (v version) addrBytes() int16 { return (v.tcp - v.key) / 2 }
func (v version) keyBytes() int16  { return 2*v.addrBytes() + 4 }

// entryService is where an entry has the address and port that its client connected to, if it is translated.
func (v version) entryService() int16 { return entryOutKey + padded(v.keyBytes()) }
func (v version) serviceBytes() int16 { return v.addrBytes() + 2 }
func (v version) entryBytes() int16   { return v.entryService() + padded(v.serviceBytes()) }

func padded(n int16) int16 { return (n + 7) &^ 7 }

// endpoint is the source or the destination in a key.
type endpoint struct{ addr, port place }

func (v version) source(key place) endpoint {
	return endpoint{key, key.plus(2 * v.addrBytes())}
}

func (v version) destination(key place) endpoint {
	return endpoint{key.plus(v.addrBytes()), key.plus(2*v.addrBytes() + 2)}
}
