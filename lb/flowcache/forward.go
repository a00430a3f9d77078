package flowcache

import (
	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/bpfasm"
)

// Labels that count a packet, and leave it to the slow path.
const (
	slowOther = "other"
	slowBrief = "brief"
	slowRules = "rules"
)

// forward sends an arriving packet where its entry leads. Without an entry, it notes the arrival for learn.
func (a *assembler) forward() {
	a.takeIndex()
	a.lookUpOwn(regCPU, cpuMap)
	a.Branch(skbTagged, asm.Word, asm.JNE, 0, slowOther)
	a.Branch(skbMark, asm.Word, asm.JNE, 0, slowRules)
	a.Load(asm.R0, skbProtocol, asm.Word)
	a.forEach(kinds, 0, slowOther, a.forwardKind)

	for result, label := range [...]string{otherProtocol: slowOther, brief: slowBrief, byRules: slowRules} {
		a.Label(label)
		if !a.onNIC { // most of its packets are for the host
			a.count(outcome(result))
		}
		a.Jump(next)
	}
}

// edge is forward for the NIC, where it runs after decap.
func (a *assembler) edge() {
	a.onNIC = true
	a.needIndex(skbTCIndex, offeredIn, "unoffered")
	a.Jump(next)
	a.Label("unoffered")
	a.forward()
}

func (a *assembler) forwardKind() {
	unknown := a.local("unknown")
	moved := a.local("moved")
	unusual := a.local("unusual")
	cold := a.local("cold")
	miss := a.local("miss")
	watch := a.local("watch")
	a.Emit(asm.FnKtimeGetCoarseNs.Call(), asm.Mov.Reg(regNow, asm.R0))
	a.Set(mayLearn, 1, asm.Word)
	a.measure(0)
	a.LookUp(regFound, a.local(entriesMap), a.packetKey(), unknown)
	a.Same(found(entryIn), skbIfindex, 4, moved)
	if a.transport == tcp {
		a.needUsual(unusual)
		a.follow(0)
	}
	a.needEntry(cold, miss)
	a.needFlag(entry, confirmed, watch)
	if a.transport == tcp {
		a.skipConntrack(miss)
	}
	a.countService(0, miss)
	a.send()

	a.Label(unknown)
	a.Label(moved)
	if a.transport == tcp {
		a.needUsual(slowBrief)
	}
	a.needBusy(slowBrief)
	a.noteArrival()
	a.Jump(slowRules)

	if a.transport == tcp {
		a.Label(unusual)
		a.interrupt(watch)
	}

	a.Label(cold)
	a.needBusy(watch)
	a.Label(miss)
	if a.transport == tcp {
		a.needAdvanced(watch)
	}
	a.noteArrival()
	a.Jump(slowRules)

	// The packet teaches nothing, but its rules may still end the entry.
	a.Label(watch)
	a.Set(mayLearn, 0, asm.Word)
	a.noteArrival()
	a.Jump(slowBrief)
}

// send ends the program for a packet with an entry.
func (a *assembler) send() {
	bypasses := a.fastTunnel && a.transport == tcp
	if bypasses {
		a.acceptOffer()
	}
	a.needFlag(entry, rewritten, a.local("send"))
	a.rewrite()
	a.Label(a.local("send"))
	if bypasses {
		a.encapsulate()
	}
	a.redirect(entry.Plus(entryOut), fast)
}

// measure computes the size of the frame at an offset, or of each frame that the kernel will split it into.
func (a *assembler) measure(offset int32) {
	a.Load(asm.R0, skbLen, asm.Word)
	a.Emit(asm.Sub.Imm(asm.R0, offset))
	a.Load(asm.R1, skbGSOSize, asm.Word)
	a.Emit(asm.JEq.Imm(asm.R1, 0, a.local("measured")))
	a.transportLength(asm.R0)
	a.Emit(asm.Add.Imm(asm.R0, int32(a.ports-atFrame)), asm.Add.Reg(asm.R0, asm.R1))
	a.Label(a.local("measured"))
	a.Store(frameSize, asm.R0, asm.Word)
}

// transportLength loads that of the header of TCP or UDP.
func (a *assembler) transportLength(to asm.Register) {
	if a.transport == udp {
		a.Emit(asm.Mov.Imm(to, int32(udp.length)))
		return
	}
	a.Load(to, packet.Plus(a.ports+tcpOffset), asm.Byte)
	a.Emit(asm.RSh.Imm(to, 4), asm.LSh.Imm(to, 2))
}

// needEntry copies the entry that was found, if it is valid for the packet. It jumps to cold if it expired long ago.
func (a *assembler) needEntry(cold, miss string) {
	a.Load(asm.R0, found(atExpiry), asm.DWord)
	a.Emit(asm.LoadImm(asm.R1, int64(a.lifetime), asm.DWord), asm.Add.Reg(asm.R0, asm.R1), asm.JGE.Reg(regNow, asm.R0, cold))

	a.copySealed(entry, a.packetKey(), a.entryBytes(), miss)
	a.needValid(entry, miss)
	a.Same(entry.Plus(entryInLink), packet, linkBytes, miss)
	a.Same(entry.Plus(entryInTTL), packet.Plus(a.ttl), 1, miss)
	a.sameBits(entry.Plus(entryClass), packet.Plus(atIP), a.dscp, miss)
}

// needValid jumps if an entry or a route has expired, was forgotten, or is for smaller frames.
func (a *assembler) needValid(value place, otherwise string) {
	a.Load(asm.R0, value.Plus(atExpiry), asm.DWord)
	a.Emit(asm.JGE.Reg(regNow, asm.R0, otherwise))
	a.generation()
	a.Load(asm.R0, value.Plus(atGeneration), asm.Word)
	a.Emit(asm.JNE.Reg(asm.R0, asm.R1, otherwise))
	a.Load(asm.R0, value.Plus(atSize), asm.Word)
	a.Load(asm.R1, frameSize, asm.Word)
	a.Emit(asm.JGT.Reg(asm.R1, asm.R0, otherwise))
}

// countService counts a translated packet as nftables would. Its frame is at an offset.
func (a *assembler) countService(offset int32, otherwise string) {
	a.needFlag(entry, translated, a.local("counted"))
	a.LookUp(regFound, a.local(servicesMap), entry.Plus(a.entryService()), otherwise)
	a.Emit(asm.Mov.Imm(asm.R1, 1))
	a.Add(found(0))
	a.Load(asm.R1, skbLen, asm.Word)
	a.Emit(asm.Sub.Imm(asm.R1, offset+ethernetLen))
	a.Add(found(8))
	a.Label(a.local("counted"))
}

// rewrite gives the packet, and its copy on the stack, the headers with which the kernel sent the learned one.
func (a *assembler) rewrite() {
	a.Copy(packet, entry.Plus(entryOutLink), linkBytes)
	a.Copy(packet.Plus(a.ttl), entry.Plus(entryOutTTL), 1)
	a.Copy(a.packetKey(), entry.Plus(entryOutKey), a.keyBytes())
	ports := a.ports - atFrame
	if a.version == ipv4 {
		a.updateIPChecksum()
		a.write(0, packet.Plus(atFrame), ports+4, 0)
	} else {
		// A NIC may have summed the packet (CHECKSUM_COMPLETE). No checksum in this header makes up for its changes.
		a.write(0, packet.Plus(atFrame), ethernetLen, 0)
		a.write(ethernetLen, packet.Plus(atIP), a.ports-atIP, unix.BPF_F_RECOMPUTE_CSUM)
	}

	a.needFlag(entry, translated, a.local("rewritten"))
	a.updateChecksum(entryAddrDiff, unix.BPF_F_PSEUDO_HDR)
	a.needFlag(entry, newPort, a.local("rewritten"))
	if a.version == ipv6 {
		a.write(ports, packet.Plus(a.ports), 4, 0)
	}
	a.updateChecksum(entryPortDiff, 0)
	a.Label(a.local("rewritten"))
}

// updateIPChecksum follows RFC 1624, so a damaged header stays damaged.
func (a *assembler) updateIPChecksum() {
	a.Load(asm.R0, packet.Plus(atIP+ipChecksum), asm.Half)
	a.Load(asm.R1, entry.Plus(entryIPDiff), asm.Half)
	a.Emit(asm.Xor.Imm(asm.R0, 0xffff), asm.Add.Reg(asm.R0, asm.R1))
	a.fold(1)
	a.Emit(asm.Xor.Imm(asm.R0, 0xffff))
	a.Store(packet.Plus(atIP+ipChecksum), asm.R0, asm.Half)
}

// updateChecksum adds a difference of the entry to the checksum of TCP or UDP.
func (a *assembler) updateChecksum(diff int16, flags int32) {
	if a.transport == udp {
		flags |= unix.BPF_F_MARK_MANGLED_0 // zero means none (RFC 768)
	}
	a.Load(asm.R4, entry.Plus(diff), asm.Word)
	a.Emit(asm.Mov.Imm(asm.R3, 0))
	a.replaceInChecksum(flags)
}

// replaceInChecksum takes R3 out of that checksum, and adds R4.
func (a *assembler) replaceInChecksum(flags int32) {
	a.Emit(asm.Mov.Reg(asm.R1, regSKB), asm.Mov.Imm(asm.R2, int32(a.ports-atFrame+a.checksum)),
		asm.Mov.Imm(asm.R5, flags), asm.FnL4CsumReplace.Call(), asm.JNE.Imm(asm.R0, 0, drop))
}

// needBusy counts the packet, and jumps while its connection has sent few. To learn those and prepare conntrack for
// them would cost more than it saves. A counter has a tag in its upper 24 bits; connections that share one part in the
// next period.
func (a *assembler) needBusy(otherwise string) {
	const periodShift = 30 // 1.07 s
	tagged := a.Unique("tagged")
	busy := a.Unique("busy")
	counter := bpfasm.At(asm.R4, 0)
	a.lookUpOwn(counter.Base, gateMap)
	a.hashKey(a.packetKey())
	a.Emit(asm.Mov.Reg(asm.R0, regNow), asm.RSh.Imm(asm.R0, periodShift), asm.Add.Reg(asm.R2, asm.R0), asm.Mul.Reg(asm.R2, asm.R3))
	a.Emit(asm.Mov.Reg(asm.R0, asm.R2), asm.RSh.Imm(asm.R0, 64-gateBits), asm.LSh.Imm(asm.R0, 2), asm.Add.Reg(counter.Base, asm.R0))
	a.Emit(asm.RSh.Imm(asm.R2, 20), asm.And.Imm32(asm.R2, ^0xff)) // the tag

	a.Load(asm.R0, counter, asm.Word)
	a.Emit(asm.Xor.Reg(asm.R0, asm.R2), asm.JLE.Imm(asm.R0, 0xff, tagged), asm.Mov.Imm(asm.R0, 0))
	a.Label(tagged)
	a.Emit(asm.JGE.Imm(asm.R0, a.busyPackets, busy), asm.Add.Imm(asm.R0, 1), asm.Or.Reg(asm.R2, asm.R0))
	a.Store(counter, asm.R2, asm.Word)
	a.Jump(otherwise)
	a.Label(busy)
}

func (a *assembler) noteArrival() {
	a.generation()
	a.Store(cpu(cpuGeneration), asm.R1, asm.Word)
	a.Copy(cpu(cpuIn), skbIfindex, 4)
	a.Copy(cpu(cpuSize), frameSize, 4)
	a.Copy(cpu(cpuLearn), mayLearn, 4)
	a.Copy(cpu(cpuHeaders), packet, a.ports+a.length)
	a.handOn(noted, cpu(cpuIndex))
}

// handOn gives the packet a tc_index of a kind, with a serial number that ties it to what is stored beside a copy.
func (a *assembler) handOn(kind int32, copied place) {
	a.Load(asm.R0, cpu(cpuSerial), asm.Word)
	a.Emit(asm.Add.Imm(asm.R0, 1), asm.And.Imm(asm.R0, serialBits))
	a.Store(cpu(cpuSerial), asm.R0, asm.Word)
	a.Emit(asm.Or.Imm(asm.R0, kind))
	a.Store(copied, asm.R0, asm.Word)
	a.Store(skbTCIndex, asm.R0, asm.Word)
}

// needIndex jumps unless a value of tc_index is of this kind.
func (a *assembler) needIndex(index place, kind int32, otherwise string) {
	a.Load(asm.R0, index, asm.Word)
	a.Emit(asm.And.Imm(asm.R0, kindBits), asm.JNE.Imm(asm.R0, kind, otherwise))
}
