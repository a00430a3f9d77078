package shortcut

import (
	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/bpfasm"
)

// Probes are IP headers without a payload, with the protocol numbers for experiments (RFC 3692). Workloads' packets of
// these protocols stay in VXLAN.
const (
	protocolProbe  = 253
	protocolAnswer = 254
	probeMark      = 0x6e6e7363 // on the daemon's probes; a workload's mark ends at its interface
)

// closedAt is the number of unanswered probes from which a pair's packets stay in VXLAN. One is usually in flight.
const closedAt = 2

const ethernetLen = 14

// version describes the header of an IP version.
type version struct {
	name      string // of its map of blocks, and in labels
	etherType uint16
	addrLen   int16
	// Offsets. The destination follows the source.
	protocol, source int16
}

var (
	ipv4     = version{name: "blocks4", etherType: unix.ETH_P_IP, addrLen: 4, protocol: 9, source: 12}
	ipv6     = version{name: "blocks6", etherType: unix.ETH_P_IPV6, addrLen: 16, protocol: 6, source: 8}
	versions = []version{ipv4, ipv6}
)

const pairsMap = "pairs"

// The registers that outlast calls.
const (
	regOwn  = asm.R7 // this node's block
	regFar  = asm.R8 // the peer's
	regPair = asm.R9
)

// Offsets in a blockValue.
const blockTunnel, blockID, blockMAC, blockOwn = 0, 4, 8, 14

var (
	ownBlock = bpfasm.At(regOwn, 0)
	farBlock = bpfasm.At(regFar, 0)

	// Fields of a pairValue.
	pairPackets    = bpfasm.At(regPair, 0)
	pairUnanswered = bpfasm.At(regPair, 8)

	// Fields of struct __sk_buff.
	skbMark     = bpfasm.At(bpfasm.SKB, 8)
	skbProtocol = bpfasm.At(bpfasm.SKB, 16)
	skbIfindex  = bpfasm.At(bpfasm.SKB, 40)

	// The stack.
	ipProtocol = bpfasm.At(asm.RFP, -8)
	keyOfPair  = bpfasm.At(asm.RFP, -16)
	buffer     = bpfasm.At(asm.RFP, -48) // 32 bytes
)

// pass is the label at which a packet is left to other programs and the kernel.
const pass = "pass"

type program struct{ bpfasm.Program }

// sendProgram is for packets that leave by a tunnel. It redirects those of open pairs to the WireGuard device.
func sendProgram(wireGuard int) asm.Instructions {
	var p program
	p.forVersions(func(v version) {
		p.findBlocks(v, ethernetLen, ethernetLen+v.source, ethernetLen+v.source+v.addrLen)
		p.Jump("found")
	})

	// The route has chosen the network and the node. A static address or a return path may have another next hop.
	p.Label("found")
	p.Same(ownBlock.Plus(blockTunnel), skbIfindex, 4, pass)
	p.Read(buffer, 0, 6, pass)
	p.Same(farBlock.Plus(blockMAC), buffer, 6, pass)

	p.findPair("new")
	p.Branch(skbMark, asm.Word, asm.JEq, probeMark, "probe")
	p.onProbes(pass, pass)
	p.increment(pairPackets)
	p.Branch(pairUnanswered, asm.DWord, asm.JGE, closedAt, pass)
	p.Jump("send")

	p.Label("probe")
	p.increment(pairUnanswered)
	p.Label("send")
	p.Emit(asm.Mov.Imm(asm.R1, int32(wireGuard)))
	p.Redirect(0)

	p.Label("new")
	p.Set(buffer.Plus(pairPackets.Offset), 1, asm.DWord)
	p.Set(buffer.Plus(pairUnanswered.Offset), closedAt, asm.DWord)
	p.Update(pairsMap, keyOfPair, buffer, unix.BPF_NOEXIST)
	return p.end()
}

// receiveProgram is for packets that arrive by the WireGuard device, which has checked their source. It lets them
// arrive by their network's tunnel, in the frame that VXLAN would have carried.
func receiveProgram() asm.Instructions {
	var p program
	p.forVersions(func(v version) {
		p.findBlocks(v, 0, v.source+v.addrLen, v.source)
		p.onProbes(v.name+" probe", "answer")
		p.Jump("frame")

		p.Label(v.name + " probe")
		p.Read(buffer, v.source, 2*v.addrLen, pass)
		p.Write(v.source, buffer.Plus(v.addrLen), v.addrLen, 0, pass)
		p.Write(v.source+v.addrLen, buffer, v.addrLen, 0, pass)
		p.Set(ipProtocol, protocolAnswer, asm.Byte)
		p.Write(v.protocol, ipProtocol, 1, 0, pass)
		p.Load(asm.R1, skbIfindex, asm.Word)
		p.Redirect(0)
	})

	p.Label("frame")
	p.Copy(buffer, ownBlock.Plus(blockMAC), 6)
	p.Copy(buffer.Plus(6), farBlock.Plus(blockMAC), 6)
	p.Load(asm.R0, skbProtocol, asm.Word)
	p.Store(buffer.Plus(12), asm.R0, asm.Half)
	p.Emit(asm.Mov.Reg(asm.R1, bpfasm.SKB), asm.Mov.Imm(asm.R2, ethernetLen), asm.Mov.Imm(asm.R3, 0))
	p.Emit(asm.FnSkbChangeHead.Call(), asm.JNE.Imm(asm.R0, 0, pass))
	p.Write(0, buffer, ethernetLen, 0, pass)
	p.Load(asm.R1, ownBlock.Plus(blockTunnel), asm.Word)
	p.Redirect(unix.BPF_F_INGRESS)

	const consumed = 4 // TC_ACT_STOLEN
	p.Label("answer")
	p.findPair("consume")
	p.Set(pairUnanswered, 0, asm.DWord)
	p.Label("consume")
	p.Emit(asm.Mov.Imm(asm.R0, consumed), asm.Return())
	return p.end()
}

// forVersions begins a program with a body for each IP version, which must end with a jump.
func (p *program) forVersions(body func(version)) {
	p.Emit(asm.Mov.Reg(bpfasm.SKB, asm.R1))
	for _, v := range versions {
		p.Branch(skbProtocol, asm.Word, asm.JEq, bpfasm.OnWire(v.etherType), v.name)
	}
	p.Jump(pass)
	for _, v := range versions {
		p.Label(v.name)
		body(v)
	}
}

func (p *program) end() asm.Instructions {
	const next = -1 // TC_ACT_UNSPEC and TCX_NEXT
	p.Label(pass)
	p.Emit(asm.Mov.Imm(asm.R0, next), asm.Return())
	return p.Code
}

// findBlocks passes a packet unless it is between a block of this node and a peer's block in the same network. The
// arguments are the offsets of the IP header and of the two addresses. It puts the IP protocol on the stack.
func (p *program) findBlocks(v version, header, own, far int16) {
	p.findBlock(regOwn, v, own)
	p.Branch(ownBlock.Plus(blockOwn), asm.Half, asm.JEq, 0, pass)
	p.findBlock(regFar, v, far)
	p.Branch(farBlock.Plus(blockOwn), asm.Half, asm.JNE, 0, pass)
	p.Same(ownBlock.Plus(blockTunnel), farBlock.Plus(blockTunnel), 4, pass)
	p.Read(ipProtocol, header+v.protocol, 1, pass)
}

func (p *program) findBlock(to asm.Register, v version, offset int16) {
	p.Set(buffer, 8*int32(v.addrLen), asm.Word)
	p.Read(buffer.Plus(4), offset, v.addrLen, pass)
	p.LookUp(to, v.name, buffer, pass)
}

func (p *program) findPair(otherwise string) {
	p.Copy(keyOfPair, ownBlock.Plus(blockID), 4)
	p.Copy(keyOfPair.Plus(4), farBlock.Plus(blockID), 4)
	p.LookUp(regPair, pairsMap, keyOfPair, otherwise)
}

// onProbes jumps by the IP protocol.
func (p *program) onProbes(probe, answer string) {
	p.Branch(ipProtocol, asm.Byte, asm.JEq, protocolProbe, probe)
	p.Emit(asm.JEq.Imm(asm.R0, protocolAnswer, answer))
}

// increment adds one to a field of the pair. No decision needs an exact count.
func (p *program) increment(field bpfasm.Place) {
	p.Emit(asm.Mov.Imm(asm.R1, 1))
	p.Add(field)
}
