package flowcache

import (
	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"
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
	a.branch(skbTagged, asm.Word, asm.JNE, 0, slowOther)
	a.branch(skbMark, asm.Word, asm.JNE, 0, slowRules)
	a.load(asm.R0, skbProtocol, asm.Word)
	a.forEach(kinds, 0, slowOther, a.forwardKind)

	for result, label := range [...]string{otherProtocol: slowOther, brief: slowBrief, byRules: slowRules} {
		a.label(label)
		if !a.onNIC { // most of its packets are for the host
			a.count(outcome(result))
		}
		a.jump(next)
	}
}

// edge is forward for the NIC, where it runs after decap.
func (a *assembler) edge() {
	a.onNIC = true
	a.needIndex(skbTCIndex, offeredIn, "unoffered")
	a.jump(next)
	a.label("unoffered")
	a.forward()
}

func (a *assembler) forwardKind() {
	unknown, moved, unusual := a.local("unknown"), a.local("moved"), a.local("unusual")
	cold, miss, watch := a.local("cold"), a.local("miss"), a.local("watch")
	a.emit(asm.FnKtimeGetCoarseNs.Call(), asm.Mov.Reg(regNow, asm.R0))
	a.set(mayLearn, 1, asm.Word)
	a.measure(0)
	a.lookUp(regFound, a.local(entriesMap), a.packetKey(), unknown)
	a.same(found(entryIn), skbIfindex, 4, moved)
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

	a.label(unknown)
	a.label(moved)
	if a.transport == tcp {
		a.needUsual(slowBrief)
	}
	a.needBusy(slowBrief)
	a.noteArrival()
	a.jump(slowRules)

	if a.transport == tcp {
		a.label(unusual)
		a.interrupt(watch)
	}

	a.label(cold)
	a.needBusy(watch)
	a.label(miss)
	if a.transport == tcp {
		a.needAdvanced(watch)
	}
	a.noteArrival()
	a.jump(slowRules)

	// The packet teaches nothing, but its rules may still end the entry.
	a.label(watch)
	a.set(mayLearn, 0, asm.Word)
	a.noteArrival()
	a.jump(slowBrief)
}

// send ends the program for a packet with an entry.
func (a *assembler) send() {
	bypasses := a.fastTunnel && a.transport == tcp
	if bypasses {
		a.acceptOffer()
	}
	a.needFlag(entry, rewritten, a.local("send"))
	a.rewrite()
	a.label(a.local("send"))
	if bypasses {
		a.encapsulate()
	}
	a.redirect(entry.plus(entryOut), fast)
}

// measure computes the size of the frame at an offset, or of each frame that the kernel will split it into.
func (a *assembler) measure(offset int32) {
	a.load(asm.R0, skbLen, asm.Word)
	a.emit(asm.Sub.Imm(asm.R0, offset))
	a.load(asm.R1, skbGSOSize, asm.Word)
	a.emit(asm.JEq.Imm(asm.R1, 0, a.local("measured")))
	a.transportLength(asm.R0)
	a.emit(asm.Add.Imm(asm.R0, int32(a.ports-atFrame)), asm.Add.Reg(asm.R0, asm.R1))
	a.label(a.local("measured"))
	a.store(frameSize, asm.R0, asm.Word)
}

// transportLength loads that of the header of TCP or UDP.
func (a *assembler) transportLength(to asm.Register) {
	if a.transport == udp {
		a.emit(asm.Mov.Imm(to, int32(udp.length)))
		return
	}
	a.load(to, packet.plus(a.ports+tcpOffset), asm.Byte)
	a.emit(asm.RSh.Imm(to, 4), asm.LSh.Imm(to, 2))
}

// needEntry copies the entry that was found, if it is valid for the packet. It jumps to cold if it expired long ago.
func (a *assembler) needEntry(cold, miss string) {
	a.load(asm.R0, found(atExpiry), asm.DWord)
	a.emit(asm.LoadImm(asm.R1, int64(a.lifetime), asm.DWord), asm.Add.Reg(asm.R0, asm.R1), asm.JGE.Reg(regNow, asm.R0, cold))

	a.copySealed(entry, a.packetKey(), a.entryBytes(), miss)
	a.needValid(entry, miss)
	a.same(entry.plus(entryInLink), packet, linkBytes, miss)
	a.same(entry.plus(entryInTTL), packet.plus(a.ttl), 1, miss)
	a.sameBits(entry.plus(entryClass), packet.plus(atIP), a.dscp, miss)
}

// needValid jumps if an entry or a route has expired, was forgotten, or is for smaller frames.
func (a *assembler) needValid(value place, otherwise string) {
	a.load(asm.R0, value.plus(atExpiry), asm.DWord)
	a.emit(asm.JGE.Reg(regNow, asm.R0, otherwise))
	a.generation()
	a.load(asm.R0, value.plus(atGeneration), asm.Word)
	a.emit(asm.JNE.Reg(asm.R0, asm.R1, otherwise))
	a.load(asm.R0, value.plus(atSize), asm.Word)
	a.load(asm.R1, frameSize, asm.Word)
	a.emit(asm.JGT.Reg(asm.R1, asm.R0, otherwise))
}

// countService counts a translated packet as nftables would. Its frame is at an offset.
func (a *assembler) countService(offset int32, otherwise string) {
	a.needFlag(entry, translated, a.local("counted"))
	a.lookUp(regFound, a.local(servicesMap), entry.plus(a.entryService()), otherwise)
	a.emit(asm.Mov.Imm(asm.R1, 1))
	a.add(found(0))
	a.load(asm.R1, skbLen, asm.Word)
	a.emit(asm.Sub.Imm(asm.R1, offset+ethernetLen))
	a.add(found(8))
	a.label(a.local("counted"))
}

// rewrite gives the packet, and its copy on the stack, the headers with which the kernel sent the learned one.
func (a *assembler) rewrite() {
	a.copy(packet, entry.plus(entryOutLink), linkBytes)
	a.copy(packet.plus(a.ttl), entry.plus(entryOutTTL), 1)
	a.copy(a.packetKey(), entry.plus(entryOutKey), a.keyBytes())
	ports := a.ports - atFrame
	if a.version == ipv4 {
		a.updateIPChecksum()
		a.write(0, packet.plus(atFrame), ports+4, 0)
	} else {
		// A NIC may have summed the packet (CHECKSUM_COMPLETE). No checksum in this header makes up for its changes.
		a.write(0, packet.plus(atFrame), ethernetLen, 0)
		a.write(ethernetLen, packet.plus(atIP), a.ports-atIP, unix.BPF_F_RECOMPUTE_CSUM)
	}

	a.needFlag(entry, translated, a.local("rewritten"))
	a.updateChecksum(entryAddrDiff, unix.BPF_F_PSEUDO_HDR)
	a.needFlag(entry, newPort, a.local("rewritten"))
	if a.version == ipv6 {
		a.write(ports, packet.plus(a.ports), 4, 0)
	}
	a.updateChecksum(entryPortDiff, 0)
	a.label(a.local("rewritten"))
}

// updateIPChecksum follows RFC 1624, so a damaged header stays damaged.
func (a *assembler) updateIPChecksum() {
	a.load(asm.R0, packet.plus(atIP+ipChecksum), asm.Half)
	a.load(asm.R1, entry.plus(entryIPDiff), asm.Half)
	a.emit(asm.Xor.Imm(asm.R0, 0xffff), asm.Add.Reg(asm.R0, asm.R1))
	a.fold(1)
	a.emit(asm.Xor.Imm(asm.R0, 0xffff))
	a.store(packet.plus(atIP+ipChecksum), asm.R0, asm.Half)
}

// updateChecksum adds a difference of the entry to the checksum of TCP or UDP.
func (a *assembler) updateChecksum(diff int16, flags int32) {
	if a.transport == udp {
		flags |= unix.BPF_F_MARK_MANGLED_0 // zero means none (RFC 768)
	}
	a.load(asm.R4, entry.plus(diff), asm.Word)
	a.emit(asm.Mov.Imm(asm.R3, 0))
	a.replaceInChecksum(flags)
}

// replaceInChecksum takes R3 out of that checksum, and adds R4.
func (a *assembler) replaceInChecksum(flags int32) {
	a.emit(asm.Mov.Reg(asm.R1, regSKB), asm.Mov.Imm(asm.R2, int32(a.ports-atFrame+a.checksum)),
		asm.Mov.Imm(asm.R5, flags), asm.FnL4CsumReplace.Call(), asm.JNE.Imm(asm.R0, 0, drop))
}

// needBusy counts the packet, and jumps while its connection has sent few. To learn those and prepare conntrack for
// them would cost more than it saves. A counter has a tag in its upper 24 bits; connections that share one part in the
// next period.
func (a *assembler) needBusy(otherwise string) {
	const periodShift = 30 // 1.07 s
	tagged, busy := a.unique("tagged"), a.unique("busy")
	counter := place{asm.R4, 0}
	a.lookUpOwn(counter.base, gateMap)
	a.hashKey(a.packetKey())
	a.emit(asm.Mov.Reg(asm.R0, regNow), asm.RSh.Imm(asm.R0, periodShift), asm.Add.Reg(asm.R2, asm.R0), asm.Mul.Reg(asm.R2, asm.R3))
	a.emit(asm.Mov.Reg(asm.R0, asm.R2), asm.RSh.Imm(asm.R0, 64-gateBits), asm.LSh.Imm(asm.R0, 2), asm.Add.Reg(counter.base, asm.R0))
	a.emit(asm.RSh.Imm(asm.R2, 20), asm.And.Imm32(asm.R2, ^0xff)) // the tag

	a.load(asm.R0, counter, asm.Word)
	a.emit(asm.Xor.Reg(asm.R0, asm.R2), asm.JLE.Imm(asm.R0, 0xff, tagged), asm.Mov.Imm(asm.R0, 0))
	a.label(tagged)
	a.emit(asm.JGE.Imm(asm.R0, a.busyPackets, busy), asm.Add.Imm(asm.R0, 1), asm.Or.Reg(asm.R2, asm.R0))
	a.store(counter, asm.R2, asm.Word)
	a.jump(otherwise)
	a.label(busy)
}

func (a *assembler) noteArrival() {
	a.generation()
	a.store(cpu(cpuGeneration), asm.R1, asm.Word)
	a.copy(cpu(cpuIn), skbIfindex, 4)
	a.copy(cpu(cpuSize), frameSize, 4)
	a.copy(cpu(cpuLearn), mayLearn, 4)
	a.copy(cpu(cpuHeaders), packet, a.ports+a.length)
	a.handOn(noted, cpu(cpuIndex))
}

// handOn gives the packet a tc_index of a kind, with a serial number that ties it to what is stored beside a copy.
func (a *assembler) handOn(kind int32, copied place) {
	a.load(asm.R0, cpu(cpuSerial), asm.Word)
	a.emit(asm.Add.Imm(asm.R0, 1), asm.And.Imm(asm.R0, serialBits))
	a.store(cpu(cpuSerial), asm.R0, asm.Word)
	a.emit(asm.Or.Imm(asm.R0, kind))
	a.store(copied, asm.R0, asm.Word)
	a.store(skbTCIndex, asm.R0, asm.Word)
}

// needIndex jumps unless a value of tc_index is of this kind.
func (a *assembler) needIndex(index place, kind int32, otherwise string) {
	a.load(asm.R0, index, asm.Word)
	a.emit(asm.And.Imm(asm.R0, kindBits), asm.JNE.Imm(asm.R0, kind, otherwise))
}
