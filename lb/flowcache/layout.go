package flowcache

import (
	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/bpfasm"
)

// This file has the memory layouts of the programs. Offsets and sizes are in bytes.

// Registers that survive calls.
const (
	regSKB   = bpfasm.SKB
	regCPU   = asm.R7 // this processor's value of the map "cpu"
	regFound = asm.R8 // a value in another map
	regNow   = asm.R9 // nanoseconds of the coarse monotonic clock

	regRecord = regNow // in learn, which needs no time: the value in the map "flows" that it writes
)

// Fields of struct __sk_buff in linux/bpf.h.
var (
	skbLen      = bpfasm.At(regSKB, 0)
	skbMark     = bpfasm.At(regSKB, 8)
	skbProtocol = bpfasm.At(regSKB, 16)
	skbTagged   = bpfasm.At(regSKB, 20)
	skbPriority = bpfasm.At(regSKB, 32)
	skbIfindex  = bpfasm.At(regSKB, 40)
	skbTCIndex  = bpfasm.At(regSKB, 44)
	skbGSOSize  = bpfasm.At(regSKB, 176)
)

// Values of tc_index, by which one program hands a packet to the next.
const (
	echo     = 0x0e01 // a copy for conntrack alone, see assembler.closeTracked
	requeued = 0x0e02 // a SYN that has waited for such copies

	// These kinds come with a serial number.
	noted      = 0x4000 // its arrival is in the map "cpu"
	offeredIn  = 0x8000 // its outer header is in the map "offers"
	offeredOut = 0xc000 // likewise, but the kernel is still to build that header
	kindBits   = 0xc000
	serialBits = 0x3fff
)

// A copy of a packet's headers. It begins with two zero bytes, so that the IP header is aligned.
const (
	atFrame      = 2
	atIP         = 16
	linkBytes    = 16 // the Ethernet header with those two bytes
	headersBytes = 80 // up to the TCP options, in IPv6

	ethernetLen = 14
)

// Offsets in the headers of IPv4 (RFC 791 section 3.1), TCP (RFC 9293 section 3.1) and UDP (RFC 768).
const (
	ipTOS      = 1
	ipLength   = 2
	ipID       = 4
	ipFragment = 6
	ipChecksum = 10

	tcpSequence = 4
	tcpAck      = 8
	tcpOffset   = 12
	tcpFlags    = 13
	tcpWindow   = 14
	tcpChecksum = 16

	udpChecksum = 6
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
	entryEndLimit = 80 // uint32: the last sequence number that may skip conntrack
	entryAckLimit = 84 // uint32: and that of the other direction
	entryOutKey   = 88 // the addresses and ports with which packets leave; version.entryService follows

	mostEntryBytes = 152
)

// The progress of a TCP connection follows its entry in the map. The programs change it in place, so it has no seal.
const (
	progressEnd     = 0  // uint32: the sequence number after the highest that was sent
	progressAck     = 4  // uint32: the highest acknowledgement
	progressID      = 8  // uint32: random, because the next connection may have the same key
	progressAsked   = 12 // uint32: names the last request for a grant
	progressWindow  = 16 // as in the last segment
	progressSkipped = 18 // uint8: conntrack has missed that segment
	progressGranted = 19 // uint8: it may have missed any
	progressClosing = 20 // uint8: echoes of a reset are under way
	progressFIN     = 21 // uint8: either direction has sent one
	progressBytes   = 24
)

// A grant lets the segments of one direction skip conntrack. Only the daemon writes it.
const (
	grantID      = 0 // uint32: as progressID
	grantRenewAt = 4 // uint32: the sequence number from which the programs ask for the next one
	grantLimits  = 8 // as entryEndLimit and entryAckLimit
	grantBytes   = 16
)

// Flags of an entry.
const (
	confirmed  = 1 << iota // the other direction mirrors it; otherwise packets take the slow path
	rewritten              // packets leave with other headers
	translated             // with another source or another destination
	newPort
	fromTunnel // packets arrive by a tunnel that the programs may bypass
	toTunnel
)

// A route is the outer header of one direction of a connection. Its key is that of the inner packets.
const (
	routeNIC    = 24 // uint32: interface index
	routeTunnel = 28 // uint32: interface index
	routeHeader = 32
	routeBytes  = routeHeader + outerBytes
)

// A peer is the other end of tunnels. Its key is its IPv4 address.
const (
	peerProven = 0 // uint8
	peerUsed   = 1 // uint8: since the daemon last wrote it
	peerBytes  = 2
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
	cpuSerial     = 8 * int16(outcomes) // uint32: of the last arrival or offer
	cpuIn         = cpuSerial + 4       // uint32: interface index of the last arrival
	cpuGeneration = cpuIn + 4           // uint32
	cpuSize       = cpuGeneration + 4   // uint32
	cpuIndex      = cpuSize + 4         // uint32: its tc_index
	cpuLearn      = cpuIndex + 4        // uint32: whether it may teach an entry
	cpuHeaders    = cpuLearn + 4
	cpuBytes      = cpuHeaders + headersBytes
)

// gateBits: a processor counts the packets of 1 << gateBits connections that have no entry.
const gateBits = 12

// The stack.
var (
	packet     = bpfasm.At(asm.RFP, -headersBytes)
	outer      = packet.Plus(-(outerBytes + linkBytes)) // with the inner Ethernet header
	entry      = outer.Plus(-(mostEntryBytes + progressBytes))
	route      = entry.Plus(-routeBytes)
	reverse    = route.Plus(-40)     // the key of the other direction
	argument   = reverse.Plus(-16)   // a small key or value for a helper
	frameSize  = argument.Plus(-4)   // uint32: see assembler.measure
	handedOn   = frameSize.Plus(-4)  // uint32: tc_index as it came
	segmentEnd = handedOn.Plus(-4)   // uint32: as progressEnd
	segmentAck = segmentEnd.Plus(-4) // uint32
	mayLearn   = segmentAck.Plus(-4) // uint32: becomes cpuLearn
)

// version is where an IP version has its fields in a copy of the headers (RFC 791 section 3.1, RFC 8200 section 3).
// Both addresses and both ports follow one another: these bytes are the key of a connection.
type version struct {
	suffix                    string // of its maps and labels
	etherType                 uint16
	dscp                      uint16 // mask for the first two bytes
	protocol, ttl, key, ports int16
}

var (
	ipv4 = version{suffix: "4", etherType: unix.ETH_P_IP, dscp: 0x00fc,
		protocol: atIP + 9, ttl: atIP + 8, key: atIP + 12, ports: atIP + 20}
	ipv6 = version{suffix: "6", etherType: unix.ETH_P_IPV6, dscp: 0x0fc0,
		protocol: atIP + 6, ttl: atIP + 7, key: atIP + 8, ports: atIP + 40}

	versions = []version{ipv4, ipv6}
)

// transport is TCP or UDP.
type transport struct {
	letter           string // in the names of its maps and labels
	number           uint8
	length, checksum int16 // of its header without options; where that has the checksum
}

var (
	tcp = transport{letter: "t", number: unix.IPPROTO_TCP, length: 20, checksum: tcpChecksum}
	udp = transport{letter: "u", number: unix.IPPROTO_UDP, length: 8, checksum: udpChecksum}
)

// kind is a kind of connection. Each has its own maps, and its own part of each program.
type kind struct {
	version
	transport
}

var (
	tcpKinds = []kind{{ipv4, tcp}, {ipv6, tcp}}
	kinds    = []kind{{ipv4, tcp}, {ipv6, tcp}, {ipv4, udp}, {ipv6, udp}}
)

// local returns the name that a label or a map has for this kind.
func (k kind) local(name string) string { return name + k.suffix + k.letter }

// recordBytes is the size of an entry with its progress.
func (k kind) recordBytes() int16 {
	if k.transport == tcp {
		return k.entryBytes() + progressBytes
	}
	return k.entryBytes()
}

func (v version) addrBytes() int16 { return (v.ports - v.key) / 2 }
func (v version) keyBytes() int16  { return 2*v.addrBytes() + 4 }

// entryService is where an entry has the address and port that its client connected to, if it is translated.
func (v version) entryService() int16 { return entryOutKey + padded(v.keyBytes()) }
func (v version) serviceBytes() int16 { return v.addrBytes() + 2 }
func (v version) entryBytes() int16   { return v.entryService() + padded(v.serviceBytes()) }

func padded(n int16) int16 { return (n + 7) &^ 7 }

// endpoint is the source or the destination in a key.
type endpoint struct{ addr, port place }

func (v version) source(key place) endpoint {
	return endpoint{key, key.Plus(2 * v.addrBytes())}
}

func (v version) destination(key place) endpoint {
	return endpoint{key.Plus(v.addrBytes()), key.Plus(2*v.addrBytes() + 2)}
}
