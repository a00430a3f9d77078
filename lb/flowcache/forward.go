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
	a.forTCP(0, slowOther, a.forwardTCP)

	for result, label := range [...]string{notTCP: slowOther, brief: slowBrief, byRules: slowRules} {
		a.label(label)
		a.count(outcome(result))
		a.jump(next)
	}
}

func (a *assembler) forwardTCP() {
	unusual, cold, miss, resumed := a.local("unusual"), a.local("cold"), a.local("miss"), a.local("resumed")
	a.needUsual(unusual)
	a.measure(0)
	a.findEntry(cold, miss, resumed)
	a.same(entry.plus(entryIn), skbIfindex, 4, miss)
	a.needFlag(entry, confirmed, slowBrief)
	a.countService(0, miss)
	if a.fastTunnel {
		a.acceptOffer()
	}
	a.needFlag(entry, rewritten, a.local("send"))
	a.rewrite()
	a.label(a.local("send"))
	if a.fastTunnel {
		a.encapsulate()
	}
	a.redirect(entry.plus(entryOut), fast)

	a.label(cold)
	a.needBusy(slowBrief)
	a.label(miss)
	a.noteArrival()
	a.jump(slowRules)

	a.label(unusual)
	a.interrupt()

	a.label(resumed)
	a.resume()
}

// needUsual jumps for a segment that opens or ends a connection, or closes its window.
func (a *assembler) needUsual(otherwise string) {
	a.load(asm.R0, packet.plus(a.tcp+tcpFlags), asm.Byte)
	a.emit(asm.And.Imm(asm.R0, fin|syn|rst|ack), asm.JNE.Imm(asm.R0, ack, otherwise))
	a.branch(packet.plus(a.tcp+tcpWindow), asm.Half, asm.JEq, 0, otherwise)
}

// measure computes the size of the frame at an offset, or of each frame that the kernel will split it into.
func (a *assembler) measure(offset int32) {
	a.load(asm.R0, skbLen, asm.Word)
	a.emit(asm.Sub.Imm(asm.R0, offset))
	a.load(asm.R1, skbGSOSize, asm.Word)
	a.emit(asm.JEq.Imm(asm.R1, 0, a.local("measured")))
	a.load(asm.R0, packet.plus(a.tcp+tcpOffset), asm.Byte)
	a.emit(asm.RSh.Imm(asm.R0, 4), asm.LSh.Imm(asm.R0, 2)) // the length of the TCP header
	a.emit(asm.Add.Imm(asm.R0, int32(a.tcp-atFrame)), asm.Add.Reg(asm.R0, asm.R1))
	a.label(a.local("measured"))
	a.store(frameSize, asm.R0, asm.Word)
}

// findEntry copies the entry that is valid for the packet. It jumps to cold if the connection had none recently, and
// to resumed if this direction has sent a reset.
func (a *assembler) findEntry(cold, miss, resumed string) {
	a.emit(asm.FnKtimeGetCoarseNs.Call(), asm.Mov.Reg(regNow, asm.R0))
	a.lookUp(regFound, a.local(entriesMap), a.packetKey(), cold)
	a.branch(found(entryFlags), asm.Half, asm.JSet, sentReset, resumed)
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
	ports := a.tcp - atFrame
	if a.version == ipv4 {
		a.updateIPChecksum()
		a.write(0, packet.plus(atFrame), ports+4, 0)
	} else {
		// A NIC may have summed the packet (CHECKSUM_COMPLETE). No checksum in this header makes up for its changes.
		a.write(0, packet.plus(atFrame), ethernetLen, 0)
		a.write(ethernetLen, packet.plus(atIP), a.tcp-atIP, unix.BPF_F_RECOMPUTE_CSUM)
	}

	a.needFlag(entry, translated, a.local("rewritten"))
	a.updateTCPChecksum(entryAddrDiff, unix.BPF_F_PSEUDO_HDR)
	a.needFlag(entry, newPort, a.local("rewritten"))
	if a.version == ipv6 {
		a.write(ports, packet.plus(a.tcp), 4, 0)
	}
	a.updateTCPChecksum(entryPortDiff, 0)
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

func (a *assembler) updateTCPChecksum(diff int16, flags int32) {
	a.load(asm.R4, entry.plus(diff), asm.Word)
	a.emit(asm.Mov.Reg(asm.R1, regSKB), asm.Mov.Imm(asm.R2, int32(a.tcp-atFrame+tcpChecksum)),
		asm.Mov.Imm(asm.R3, 0), asm.Mov.Imm(asm.R5, flags), asm.FnL4CsumReplace.Call(), asm.JNE.Imm(asm.R0, 0, drop))
}

// needBusy counts the packet, and jumps while its connection has sent few. To learn and repair those would cost more
// than it saves. A counter has a tag in its upper 24 bits; connections that share one part in the next period.
func (a *assembler) needBusy(otherwise string) {
	const periodShift = 28 // 268 ms
	a.lookUpOwn(regFound, gateMap)
	a.hashKey(a.packetKey())
	a.emit(asm.Mov.Reg(asm.R0, regNow), asm.RSh.Imm(asm.R0, periodShift), asm.Add.Reg(asm.R2, asm.R0), asm.Mul.Reg(asm.R2, asm.R3))
	a.emit(asm.Mov.Reg(asm.R0, asm.R2), asm.RSh.Imm(asm.R0, 64-gateBits), asm.LSh.Imm(asm.R0, 2), asm.Add.Reg(regFound, asm.R0))
	a.emit(asm.RSh.Imm(asm.R2, 20), asm.And.Imm32(asm.R2, ^0xff)) // the tag

	a.load(asm.R0, found(0), asm.Word)
	a.emit(asm.Xor.Reg(asm.R0, asm.R2), asm.JLE.Imm(asm.R0, 0xff, a.local("tagged")), asm.Mov.Imm(asm.R0, 0))
	a.label(a.local("tagged"))
	a.emit(asm.JGE.Imm(asm.R0, a.busyPackets, a.local("busy")), asm.Add.Imm(asm.R0, 1), asm.Or.Reg(asm.R2, asm.R0))
	a.store(found(0), asm.R2, asm.Word)
	a.jump(otherwise)
	a.label(a.local("busy"))
}

func (a *assembler) noteArrival() {
	a.generation()
	a.store(cpu(cpuGeneration), asm.R1, asm.Word)
	a.copy(cpu(cpuIn), skbIfindex, 4)
	a.copy(cpu(cpuSize), frameSize, 4)
	a.copy(cpu(cpuHeaders), packet, a.tcp+tcpLen)
	a.set(skbTCIndex, noted, asm.Word)
}

// interrupt ends the entry of an unusual segment. The next connection with these ports may be refused, or get another
// backend.
func (a *assembler) interrupt() {
	ends, remove := a.local("ends"), a.local("remove")
	a.lookUp(regFound, a.local(entriesMap), a.packetKey(), slowBrief)
	a.same(found(entryIn), skbIfindex, 4, slowBrief)
	a.branch(packet.plus(a.tcp+tcpFlags), asm.Byte, asm.JSet, fin|syn|rst, ends)
	// Conntrack must see the window open again, or it shortens the connection's timeout for good.
	a.set(found(atSeal), 0, asm.DWord)
	a.jump(slowBrief)

	a.label(ends)
	// It must also see the other end's response, to follow the closing handshake.
	a.reverseKey(found(entryOutKey))
	a.lookUp(asm.R1, a.local(entriesMap), reverse, a.local("reset"))
	a.set(place{asm.R1, atSeal}, 0, asm.DWord)
	a.label(a.local("reset"))
	a.load(asm.R0, packet.plus(a.tcp+tcpFlags), asm.Byte)
	a.emit(asm.And.Imm(asm.R0, rst), asm.JEq.Imm(asm.R0, 0, remove))
	a.report(found(0), a.packetKey(), wasReset)
	a.set(found(atSeal), 0, asm.DWord)
	a.set(found(entryFlags), sentReset, asm.Half)
	a.jump(slowBrief)

	a.label(remove)
	a.onMap(asm.FnMapDeleteElem, a.local(entriesMap), a.packetKey())
	a.jump(slowBrief)
}

// resume reports a connection that goes on after a reset. That was a stray one, and its receiver has ignored it.
func (a *assembler) resume() {
	a.same(found(entryIn), skbIfindex, 4, a.local("miss"))
	a.reverseKey(found(entryOutKey))
	a.report(found(0), a.packetKey(), goesOn)
	a.onMap(asm.FnMapDeleteElem, a.local(entriesMap), a.packetKey())
	a.jump(slowBrief)
}
