package flowcache

import (
	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"
)

// This file has the parts of the programs that keep conntrack's view of a TCP connection right. Package window has the
// reasons, and grants.go the daemon's part.

// progress is a field of the progress of the entry that a register points to.
func (a *assembler) progress(of asm.Register, field int16) place {
	return place{of, a.entryBytes() + field}
}

// needUsual jumps for a segment that opens or ends a connection, or closes its window.
func (a *assembler) needUsual(otherwise string) {
	a.load(asm.R0, packet.plus(a.ports+tcpFlags), asm.Byte)
	a.emit(asm.And.Imm(asm.R0, fin|syn|rst|ack), asm.JNE.Imm(asm.R0, ack, otherwise))
	a.branch(packet.plus(a.ports+tcpWindow), asm.Half, asm.JEq, 0, otherwise)
}

// readSegment computes segmentEnd and segmentAck for the frame at an offset.
func (a *assembler) readSegment(offset int32) {
	stated := a.unique("stated")
	// A NIC pads short frames, so the IP header has the length, unless that is too large for it (BIG TCP).
	lengthAt, counted := int16(atIP+ipLength), int32(a.ports-atIP)
	if a.version == ipv6 {
		lengthAt = atIP + 4
		counted = 0
	}
	a.loadWire(packet.plus(lengthAt), asm.Half)
	a.emit(asm.JNE.Imm(asm.R0, 0, stated))
	a.load(asm.R0, skbLen, asm.Word)
	a.emit(asm.Sub.Imm(asm.R0, offset+int32(a.ports-atFrame)-counted))
	a.label(stated)
	a.transportLength(asm.R1)
	a.emit(asm.Mov.Reg(asm.R2, asm.R0), asm.Sub.Imm(asm.R2, counted), asm.Sub.Reg(asm.R2, asm.R1))

	a.loadWire(packet.plus(a.ports+tcpSequence), asm.Word)
	a.emit(asm.Add.Reg(asm.R0, asm.R2))
	a.store(segmentEnd, asm.R0, asm.Word)
	a.loadWire(packet.plus(a.ports+tcpAck), asm.Word)
	a.store(segmentAck, asm.R0, asm.Word)
}

// beginProgress puts the progress of a new entry on the stack.
func (a *assembler) beginProgress() {
	progress := entry.plus(a.entryBytes())
	a.readSegment(0)
	a.clear(progress, progressBytes)
	a.copy(progress.plus(progressEnd), segmentEnd, 4)
	a.copy(progress.plus(progressAck), segmentAck, 4)
	a.copy(progress.plus(progressWindow), packet.plus(a.ports+tcpWindow), 2)
	a.emit(asm.FnGetPrandomU32.Call())
	a.store(progress.plus(progressID), asm.R0, asm.Word)
}

// follow adds a segment to the progress of the entry that was found. mayLearn becomes whether it has sent or
// acknowledged anything new.
func (a *assembler) follow(offset int32) {
	a.readSegment(offset)
	a.set(mayLearn, 0, asm.Word)
	a.raise(a.progress(regFound, progressEnd), segmentEnd)
	a.raise(a.progress(regFound, progressAck), segmentAck)
	a.copy(a.progress(regFound, progressWindow), packet.plus(a.ports+tcpWindow), 2)
	a.set(a.progress(regFound, progressSkipped), 0, asm.Byte)
}

func (a *assembler) raise(highest, number place) {
	higher, done := a.unique("higher"), a.unique("raised")
	a.ifBefore(highest, number, higher)
	a.jump(done)
	a.label(higher)
	a.copy(highest, number, 4)
	a.set(mayLearn, 1, asm.Word)
	a.label(done)
}

// skipConntrack jumps for a segment beyond the grant of its entry.
func (a *assembler) skipConntrack(otherwise string) {
	a.ifBefore(entry.plus(entryEndLimit), segmentEnd, otherwise)
	a.ifBefore(entry.plus(entryAckLimit), segmentAck, otherwise)
	a.set(a.progress(regFound, progressSkipped), 1, asm.Byte)
}

// needAdvanced jumps for a segment on the slow path that has nothing new. Conntrack shortens the timeout after three
// repeats, so it must get all of them, and the segment that ends them.
func (a *assembler) needAdvanced(otherwise string) {
	advanced := a.local("advanced")
	a.branch(mayLearn, asm.Word, asm.JNE, 0, advanced)
	a.lookUp(regFound, a.local(entriesMap), a.packetKey(), otherwise)
	a.voidBoth()
	a.jump(otherwise)
	a.label(advanced)
}

// needGrant is a part of confirm. It copies the limits of the connection's grant to the entry, or jumps. It asks the
// daemon for a grant that is missing or half used.
func (a *assembler) needGrant(otherwise string) {
	missing, fresh := a.local("missing"), a.local("fresh")
	limited, granted := a.local("limited"), a.local("granted")
	grant, end := place{asm.R5, 0}, a.progress(regRecord, progressEnd)
	a.lookUp(grant.base, a.local(grantsMap), arrived.plus(a.key), missing)
	a.same(grant.plus(grantID), a.progress(regRecord, progressID), 4, missing)
	a.copy(entry.plus(entryEndLimit), grant.plus(grantLimits), 8)
	a.ifBefore(end, grant.plus(grantRenewAt), fresh)
	a.load(asm.R1, grant.plus(grantRenewAt), asm.Word)
	a.ask()
	a.jump(limited)
	a.label(fresh)
	a.copy(entry.plus(entryEndLimit), grant.plus(grantRenewAt), 4) // the segment beyond it will ask
	a.label(limited)
	a.ifBefore(entry.plus(entryEndLimit), end, otherwise)
	a.ifBefore(entry.plus(entryAckLimit), a.progress(regFound, progressEnd), otherwise)
	a.set(a.progress(regRecord, progressGranted), 1, asm.Byte)
	a.set(a.progress(regFound, progressGranted), 1, asm.Byte)
	a.jump(granted)

	a.label(missing)
	a.generation()
	a.emit(asm.Xor.Imm32(asm.R1, -1))
	a.ask()
	a.jump(otherwise)
	a.label(granted)
}

// ask sends the key of the arrival to the daemon, once for each name of a request in R1.
func (a *assembler) ask() {
	done := a.unique("asked")
	asked := a.progress(regRecord, progressAsked)
	a.load(asm.R0, asked, asm.Word)
	a.emit(asm.JEq.Reg32(asm.R0, asm.R1, done))
	a.store(asked, asm.R1, asm.Word)
	a.emit(asm.Mov.Imm(asm.R3, int32(a.keyBytes())), asm.Mov.Imm(asm.R4, 0))
	a.onMap(asm.FnRingbufOutput, requestsMap, arrived.plus(a.key))
	a.emit(asm.JEq.Imm(asm.R0, 0, done))
	a.set(asked, 0, asm.Word) // the ring is full
	a.label(done)
}

// interrupt handles an unusual segment of the entry that was found. The next connection with these ports may be
// refused, or get another backend, so SYN and FIN end the entry.
func (a *assembler) interrupt(watch string) {
	opens, resets, remove := a.local("opens"), a.local("resets"), a.local("remove")
	flags := packet.plus(a.ports + tcpFlags)
	a.branch(flags, asm.Byte, asm.JSet, rst, resets)
	a.branch(handedOn, asm.Word, asm.JEq, echo, next)
	a.branch(flags, asm.Byte, asm.JSet, syn, opens)
	a.branch(flags, asm.Byte, asm.JSet, fin, remove)
	// Conntrack shortens the timeout while the last window is closed, so it must get the next segments too.
	a.follow(0)
	a.voidBoth()
	a.jump(watch)

	a.label(opens)
	a.branch(a.progress(regFound, progressClosing), asm.Byte, asm.JEq, 0, remove)
	a.branch(handedOn, asm.Word, asm.JEq, requeued, remove)
	a.set(skbTCIndex, requeued, asm.Word)
	a.load(asm.R1, skbIfindex, asm.Word)
	a.emit(asm.Mov.Imm(asm.R2, unix.BPF_F_INGRESS), asm.FnRedirect.Call(), asm.Return())

	a.label(resets)
	a.branch(handedOn, asm.Word, asm.JEq, echo, remove)
	a.branch(a.progress(regFound, progressGranted), asm.Byte, asm.JEq, 0, remove)
	a.judgeReset()

	a.label(remove)
	a.removeBoth(a.packetKey())
	a.jump(slowBrief)
}

// judgeReset makes up for the acknowledgements that conntrack has missed, with which it compares a reset (RFC 5961
// section 3.2). It ends with a jump.
func (a *assembler) judgeReset() {
	other, inexact, exact := a.local("other end"), a.local("inexact"), a.local("exact")
	a.loadWire(packet.plus(a.ports+tcpSequence), asm.Word)
	a.store(segmentEnd, asm.R0, asm.Word)
	a.voidBoth()
	a.same(segmentEnd, a.progress(regFound, progressEnd), 4, other)
	a.jump(exact)

	a.label(other)
	a.lookUp(asm.R2, a.local(entriesMap), reverse, slowBrief)
	a.same(segmentEnd, a.progress(asm.R2, progressAck), 4, inexact)
	a.jump(exact)

	// Its receiver ignores one that is outside the window. Conntrack could take it for the next segment.
	a.label(inexact)
	a.ifBefore(segmentEnd, a.progress(asm.R2, progressAck), drop)
	a.branch(found(entryFlags), asm.Half, asm.JSet, confirmed, a.local("limited"))
	a.jump(slowBrief)
	a.label(a.local("limited"))
	a.ifBefore(found(entryEndLimit), segmentEnd, drop)
	a.jump(slowBrief)

	a.label(exact)
	a.closeTracked()
	a.jump(slowBrief)
}

// closeTracked lets two echoes follow a reset: a FIN, and the reset again. After a FIN, conntrack accepts any reset
// (tcp_can_early_drop). A rule drops the echoes after conntrack, or learn if they are only bridged.
func (a *assembler) closeTracked() {
	a.set(a.progress(regFound, progressClosing), 1, asm.Byte)
	a.set(skbTCIndex, echo, asm.Word)
	original := packet.plus(a.ports + tcpOffset) // with the flags
	a.copy(argument, original, 2)
	a.set(argument.plus(1), fin|ack, asm.Byte)
	a.sendEcho(original, argument)
	a.sendEcho(argument, original)
	a.set(skbTCIndex, 0, asm.Word)
}

// sendEcho replaces the word with the flags in the packet, and queues a copy for its inbound interface.
func (a *assembler) sendEcho(was, is place) {
	a.write(a.ports-atFrame+tcpOffset, is, 2, 0)
	a.load(asm.R3, was, asm.Half)
	a.load(asm.R4, is, asm.Half)
	a.replaceInChecksum(2) // the size of the word
	a.load(asm.R2, skbIfindex, asm.Word)
	a.emit(asm.Mov.Reg(asm.R1, regSKB), asm.Mov.Imm(asm.R3, unix.BPF_F_INGRESS), asm.FnCloneRedirect.Call())
}
