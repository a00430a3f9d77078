package shortcut

import (
	"encoding/binary"

	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"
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
	addrLen   int32
	// Offsets. The destination follows the source.
	protocol, source int32
}

var (
	ipv4     = version{name: "blocks4", etherType: unix.ETH_P_IP, addrLen: 4, protocol: 9, source: 12}
	ipv6     = version{name: "blocks6", etherType: unix.ETH_P_IPV6, addrLen: 16, protocol: 6, source: 8}
	versions = []version{ipv4, ipv6}
)

const pairsMap = "pairs"

// Offsets in struct __sk_buff, in a blockValue, and in a pairValue.
const (
	skbMark, skbProtocol, skbIfindex         = 8, 16, 40
	blockTunnel, blockID, blockMAC, blockOwn = 0, 4, 8, 14
	pairPackets, pairUnanswered              = 0, 8
)

// The registers that outlast calls.
const (
	regSKB  = asm.R6
	regOwn  = asm.R7 // this node's block
	regFar  = asm.R8 // the peer's
	regPair = asm.R9
)

// Places on the stack.
const (
	stackProtocol = -8
	stackPairKey  = -16
	stackBuffer   = -48 // 32 bytes
)

// pass is the label at which a packet is left to other programs and the kernel.
const pass = "pass"

// program is being assembled. Its methods overwrite R0 to R5.
type program struct{ code asm.Instructions }

// sendProgram is for packets that leave by a tunnel. It redirects those of open pairs to the WireGuard device.
func sendProgram(wireGuard int) asm.Instructions {
	var p program
	p.forVersions(func(v version) {
		p.findBlocks(v, ethernetLen, ethernetLen+v.source, ethernetLen+v.source+v.addrLen)
		p.emit(asm.Ja.Label("found"))
	})

	// The route has chosen the network and the node. A static address or a return path may lead to another one.
	p.label("found")
	p.needSame(regOwn, blockTunnel, regSKB, skbIfindex, asm.Word)
	p.read(0, stackBuffer, 6)
	p.needSame(regFar, blockMAC, asm.RFP, stackBuffer, asm.Word)
	p.needSame(regFar, blockMAC+4, asm.RFP, stackBuffer+4, asm.Half)

	p.findPair("new")
	p.emit(asm.LoadMem(asm.R0, regSKB, skbMark, asm.Word), asm.JEq.Imm(asm.R0, probeMark, "probe"))
	p.onProbes(pass, pass)
	p.increment(pairPackets)
	p.emit(asm.LoadMem(asm.R0, regPair, pairUnanswered, asm.DWord), asm.JGE.Imm(asm.R0, closedAt, pass))
	p.emit(asm.Ja.Label("send"))

	p.label("probe")
	p.increment(pairUnanswered)
	p.label("send")
	p.emit(asm.Mov.Imm(asm.R1, int32(wireGuard)))
	p.redirect(0)

	p.label("new")
	p.emit(asm.Mov.Imm(asm.R0, 1), asm.StoreMem(asm.RFP, stackBuffer+pairPackets, asm.R0, asm.DWord))
	p.emit(asm.Mov.Imm(asm.R0, closedAt), asm.StoreMem(asm.RFP, stackBuffer+pairUnanswered, asm.R0, asm.DWord))
	p.address(asm.R3, stackBuffer)
	p.emit(asm.Mov.Imm(asm.R4, unix.BPF_NOEXIST))
	p.onMap(asm.FnMapUpdateElem, pairsMap, stackPairKey)
	return p.end()
}

// receiveProgram is for packets that arrive by the WireGuard device, which has checked their source. It lets them
// arrive by their network's tunnel, in the frame that VXLAN would have carried.
func receiveProgram() asm.Instructions {
	var p program
	p.forVersions(func(v version) {
		p.findBlocks(v, 0, v.source+v.addrLen, v.source)
		p.onProbes(v.name+" probe", "answer")
		p.emit(asm.Ja.Label("frame"))

		p.label(v.name + " probe")
		p.read(v.source, stackBuffer, 2*v.addrLen)
		p.write(v.source, stackBuffer+int16(v.addrLen), v.addrLen)
		p.write(v.source+v.addrLen, stackBuffer, v.addrLen)
		p.emit(asm.StoreImm(asm.RFP, stackProtocol, protocolAnswer, asm.Byte))
		p.write(v.protocol, stackProtocol, 1)
		p.emit(asm.LoadMem(asm.R1, regSKB, skbIfindex, asm.Word))
		p.redirect(0)
	})

	p.label("frame")
	for i := int16(0); i < 6; i += 2 {
		p.copy(stackBuffer+i, regOwn, blockMAC+i, asm.Half)
		p.copy(stackBuffer+6+i, regFar, blockMAC+i, asm.Half)
	}
	p.emit(asm.LoadMem(asm.R0, regSKB, skbProtocol, asm.Word), asm.StoreMem(asm.RFP, stackBuffer+12, asm.R0, asm.Half))
	p.emit(asm.Mov.Reg(asm.R1, regSKB), asm.Mov.Imm(asm.R2, ethernetLen), asm.Mov.Imm(asm.R3, 0))
	p.emit(asm.FnSkbChangeHead.Call(), asm.JNE.Imm(asm.R0, 0, pass))
	p.write(0, stackBuffer, ethernetLen)
	p.emit(asm.LoadMem(asm.R1, regOwn, blockTunnel, asm.Word))
	p.redirect(unix.BPF_F_INGRESS)

	const consumed = 4 // TC_ACT_STOLEN
	p.label("answer")
	p.findPair("consume")
	p.emit(asm.Mov.Imm(asm.R0, 0), asm.StoreMem(regPair, pairUnanswered, asm.R0, asm.DWord))
	p.label("consume")
	p.emit(asm.Mov.Imm(asm.R0, consumed), asm.Return())
	return p.end()
}

func (p *program) emit(code ...asm.Instruction) { p.code = append(p.code, code...) }

// label names the next instruction. The verifier removes the jump that carries the name.
func (p *program) label(name string) {
	p.emit(asm.Instruction{OpCode: asm.Ja.Op(asm.ImmSource)}.WithSymbol(name))
}

// forVersions begins a program with a body for each IP version, which must end with a jump.
func (p *program) forVersions(body func(version)) {
	p.emit(asm.Mov.Reg(regSKB, asm.R1), asm.LoadMem(asm.R0, regSKB, skbProtocol, asm.Word))
	for _, v := range versions {
		p.emit(asm.JEq.Imm(asm.R0, int32(bigEndian(v.etherType)), v.name))
	}
	p.emit(asm.Ja.Label(pass))
	for _, v := range versions {
		p.label(v.name)
		body(v)
	}
}

func (p *program) end() asm.Instructions {
	const next = -1 // TC_ACT_UNSPEC and TCX_NEXT
	p.label(pass)
	p.emit(asm.Mov.Imm(asm.R0, next), asm.Return())
	return p.code
}

// findBlocks passes a packet unless it is between a block of this node and a peer's block in the same network. The
// arguments are the offsets of the IP header and of the two addresses. It puts the IP protocol on the stack.
func (p *program) findBlocks(v version, header, own, far int32) {
	p.findBlock(regOwn, v, own)
	p.emit(asm.LoadMem(asm.R0, regOwn, blockOwn, asm.Half), asm.JEq.Imm(asm.R0, 0, pass))
	p.findBlock(regFar, v, far)
	p.emit(asm.LoadMem(asm.R0, regFar, blockOwn, asm.Half), asm.JNE.Imm(asm.R0, 0, pass))
	p.needSame(regOwn, blockTunnel, regFar, blockTunnel, asm.Word)
	p.read(header+v.protocol, stackProtocol, 1)
}

func (p *program) findBlock(to asm.Register, v version, offset int32) {
	p.emit(asm.StoreImm(asm.RFP, stackBuffer, int64(8*v.addrLen), asm.Word))
	p.read(offset, stackBuffer+4, v.addrLen)
	p.lookUp(to, v.name, stackBuffer, pass)
}

func (p *program) findPair(otherwise string) {
	p.copy(stackPairKey, regOwn, blockID, asm.Word)
	p.copy(stackPairKey+4, regFar, blockID, asm.Word)
	p.lookUp(regPair, pairsMap, stackPairKey, otherwise)
}

// onProbes jumps by the IP protocol.
func (p *program) onProbes(probe, answer string) {
	p.emit(asm.LoadMem(asm.R0, asm.RFP, stackProtocol, asm.Byte))
	p.emit(asm.JEq.Imm(asm.R0, protocolProbe, probe), asm.JEq.Imm(asm.R0, protocolAnswer, answer))
}

// increment adds one to a field of the pair. It is not atomic: no decision needs an exact count.
func (p *program) increment(field int16) {
	p.emit(asm.LoadMem(asm.R0, regPair, field, asm.DWord), asm.Add.Imm(asm.R0, 1))
	p.emit(asm.StoreMem(regPair, field, asm.R0, asm.DWord))
}

// needSame passes the packet if two fields differ.
func (p *program) needSame(a asm.Register, inA int16, b asm.Register, inB int16, size asm.Size) {
	p.emit(asm.LoadMem(asm.R0, a, inA, size), asm.LoadMem(asm.R1, b, inB, size), asm.JNE.Reg(asm.R0, asm.R1, pass))
}

// copy puts a field on the stack.
func (p *program) copy(to int16, from asm.Register, field int16, size asm.Size) {
	p.emit(asm.LoadMem(asm.R0, from, field, size), asm.StoreMem(asm.RFP, to, asm.R0, size))
}

func (p *program) address(to asm.Register, stack int16) {
	p.emit(asm.Mov.Reg(to, asm.RFP), asm.Add.Imm(to, int32(stack)))
}

func (p *program) onMap(helper asm.BuiltinFunc, name string, key int16) {
	p.address(asm.R2, key)
	p.emit(asm.LoadMapPtr(asm.R1, 0).WithReference(name), helper.Call())
}

func (p *program) lookUp(to asm.Register, name string, key int16, otherwise string) {
	p.onMap(asm.FnMapLookupElem, name, key)
	p.emit(asm.JEq.Imm(asm.R0, 0, otherwise), asm.Mov.Reg(to, asm.R0))
}

// read and write copy n bytes between an offset of the packet and the stack, or pass the packet.
func (p *program) read(offset int32, to int16, n int32) {
	p.packetBytes(asm.FnSkbLoadBytes, offset, to, n)
}

func (p *program) write(offset int32, from int16, n int32) {
	p.emit(asm.Mov.Imm(asm.R5, 0))
	p.packetBytes(asm.FnSkbStoreBytes, offset, from, n)
}

func (p *program) packetBytes(helper asm.BuiltinFunc, offset int32, stack int16, n int32) {
	p.address(asm.R3, stack)
	p.emit(asm.Mov.Reg(asm.R1, regSKB), asm.Mov.Imm(asm.R2, offset), asm.Mov.Imm(asm.R4, n))
	p.emit(helper.Call(), asm.JNE.Imm(asm.R0, 0, pass))
}

// redirect ends the program, and hands the packet to the interface whose index is in R1.
func (p *program) redirect(flags int32) {
	p.emit(asm.Mov.Imm(asm.R2, flags), asm.FnRedirect.Call(), asm.Return())
}

// bigEndian returns the number that has the bytes of n in network order.
func bigEndian(n uint16) uint16 {
	return binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, n))
}
