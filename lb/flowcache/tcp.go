package flowcache

import (
	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/bpfasm"
)

// This file has the parts of the programs that keep conntrack's view of a TCP connection right. Package window has the
// reasons, and grants.go the daemon's part.

// progress is a field of the progress of the entry that a register points to.
func (a *assembler) progress(of asm.Register, field int16) place {
	return bpfasm.At(of, a.entryBytes()+field)
}

// needUsual jumps for a segment that opens or ends a connection, or closes its window.
func (a *assembler) needUsual(otherwise string) {
	a.Load(asm.R0, packet.Plus(a.ports+tcpFlags), asm.Byte)
	a.Emit(asm.And.Imm(asm.R0, fin|syn|rst|ack), asm.JNE.Imm(asm.R0, ack, otherwise))
	a.Branch(packet.Plus(a.ports+tcpWindow), asm.Half, asm.JEq, 0, otherwise)
}

// readSegment computes segmentEnd and segmentAck for the frame at an offset.
func (a *assembler) readSegment(offset int32) {
	stated := a.Unique("stated")
	// A NIC pads short frames, so the IP header has the length, unless that is too large for it (BIG TCP).
	lengthAt := int16(atIP + ipLength)
	counted := int32(a.ports - atIP)
	if a.version == ipv6 {
		lengthAt = atIP + 4
		counted = 0
	}
	a.loadWire(packet.Plus(lengthAt), asm.Half)
	a.Emit(asm.JNE.Imm(asm.R0, 0, stated))
	a.Load(asm.R0, skbLen, asm.Word)
	a.Emit(asm.Sub.Imm(asm.R0, offset+int32(a.ports-atFrame)-counted))
	a.Label(stated)
	a.transportLength(asm.R1)
	a.Emit(asm.Mov.Reg(asm.R2, asm.R0), asm.Sub.Imm(asm.R2, counted), asm.Sub.Reg(asm.R2, asm.R1))

	a.loadWire(packet.Plus(a.ports+tcpSequence), asm.Word)
	a.Emit(asm.Add.Reg(asm.R0, asm.R2))
	a.Store(segmentEnd, asm.R0, asm.Word)
	a.loadWire(packet.Plus(a.ports+tcpAck), asm.Word)
	a.Store(segmentAck, asm.R0, asm.Word)
}

// beginProgress puts the progress of a new entry on the stack.
func (a *assembler) beginProgress() {
	progress := entry.Plus(a.entryBytes())
	a.readSegment(0)
	a.Clear(progress, progressBytes)
	a.Copy(progress.Plus(progressEnd), segmentEnd, 4)
	a.Copy(progress.Plus(progressAck), segmentAck, 4)
	a.Copy(progress.Plus(progressWindow), packet.Plus(a.ports+tcpWindow), 2)
	a.Emit(asm.FnGetPrandomU32.Call())
	a.Store(progress.Plus(progressID), asm.R0, asm.Word)
}

// follow adds a segment to the progress of the entry that was found. mayLearn becomes whether it has sent or
// acknowledged anything new.
func (a *assembler) follow(offset int32) {
	a.readSegment(offset)
	a.Set(mayLearn, 0, asm.Word)
	a.raise(a.progress(regFound, progressEnd), segmentEnd)
	a.raise(a.progress(regFound, progressAck), segmentAck)
	a.Copy(a.progress(regFound, progressWindow), packet.Plus(a.ports+tcpWindow), 2)
	a.Set(a.progress(regFound, progressSkipped), 0, asm.Byte)
}

func (a *assembler) raise(highest, number place) {
	higher := a.Unique("higher")
	done := a.Unique("raised")
	a.ifBefore(highest, number, higher)
	a.Jump(done)
	a.Label(higher)
	a.Copy(highest, number, 4)
	a.Set(mayLearn, 1, asm.Word)
	a.Label(done)
}

// skipConntrack jumps for a segment beyond the grant of its entry.
func (a *assembler) skipConntrack(otherwise string) {
	a.ifBefore(entry.Plus(entryEndLimit), segmentEnd, otherwise)
	a.ifBefore(entry.Plus(entryAckLimit), segmentAck, otherwise)
	a.Set(a.progress(regFound, progressSkipped), 1, asm.Byte)
}

// needAdvanced jumps for a segment on the slow path that has nothing new. Conntrack shortens the timeout after three
// repeats, so it must get all of them, and the segment that ends them.
func (a *assembler) needAdvanced(otherwise string) {
	advanced := a.local("advanced")
	a.Branch(mayLearn, asm.Word, asm.JNE, 0, advanced)
	a.LookUp(regFound, a.local(entriesMap), a.packetKey(), otherwise)
	a.voidBoth()
	a.Jump(otherwise)
	a.Label(advanced)
}

// needGrant is a part of confirm. It copies the limits of the connection's grant to the entry, or jumps. It asks the
// daemon for a grant that is missing or half used.
func (a *assembler) needGrant(otherwise string) {
	missing := a.local("missing")
	fresh := a.local("fresh")
	limited := a.local("limited")
	granted := a.local("granted")
	grant := bpfasm.At(asm.R5, 0)
	end := a.progress(regRecord, progressEnd)
	a.LookUp(grant.Base, a.local(grantsMap), arrived.Plus(a.key), missing)
	a.Same(grant.Plus(grantID), a.progress(regRecord, progressID), 4, missing)
	a.Copy(entry.Plus(entryEndLimit), grant.Plus(grantLimits), 8)
	a.ifBefore(end, grant.Plus(grantRenewAt), fresh)
	a.Load(asm.R1, grant.Plus(grantRenewAt), asm.Word)
	a.ask()
	a.Jump(limited)
	a.Label(fresh)
	a.Set(a.progress(regRecord, progressAsked), 0, asm.Word)
	a.Copy(entry.Plus(entryEndLimit), grant.Plus(grantRenewAt), 4) // the segment beyond it will ask
	a.Label(limited)
	a.ifBefore(entry.Plus(entryEndLimit), end, otherwise)
	a.ifBefore(entry.Plus(entryAckLimit), a.progress(regFound, progressEnd), otherwise)
	a.Set(a.progress(regRecord, progressGranted), 1, asm.Byte)
	a.Set(a.progress(regFound, progressGranted), 1, asm.Byte)
	a.Jump(granted)

	a.Label(missing)
	a.generation()
	a.Emit(asm.Xor.Imm32(asm.R1, -1))
	a.ask()
	a.Jump(otherwise)
	a.Label(granted)
}

// ask sends the key of the arrival to the daemon, once for each name of a request in R1.
func (a *assembler) ask() {
	done := a.Unique("asked")
	asked := a.progress(regRecord, progressAsked)
	a.Load(asm.R0, asked, asm.Word)
	a.Emit(asm.JEq.Reg32(asm.R0, asm.R1, done))
	a.Store(asked, asm.R1, asm.Word)
	a.Emit(asm.Mov.Imm(asm.R3, int32(a.keyBytes())), asm.Mov.Imm(asm.R4, 0))
	a.OnMap(asm.FnRingbufOutput, requestsMap, arrived.Plus(a.key))
	a.Emit(asm.JEq.Imm(asm.R0, 0, done))
	a.Set(asked, 0, asm.Word) // the ring is full
	a.Label(done)
}

// interrupt handles an unusual segment of the entry that was found. The next connection with these ports may be
// refused, or get another backend, so a SYN ends the entry.
func (a *assembler) interrupt(watch string) {
	opens := a.local("opens")
	finishes := a.local("finishes")
	resets := a.local("resets")
	remove := a.local("remove")
	flags := packet.Plus(a.ports + tcpFlags)
	a.Branch(flags, asm.Byte, asm.JSet, rst, resets)
	a.Branch(handedOn, asm.Word, asm.JEq, echo, next)
	a.Branch(flags, asm.Byte, asm.JSet, syn, opens)
	a.Branch(flags, asm.Byte, asm.JSet, fin, finishes)
	// Conntrack shortens the timeout while the last window is closed, so it must get the next segments too.
	a.follow(0)
	a.voidBoth()
	a.Jump(watch)

	a.Label(finishes)
	a.needLead(remove)
	a.halfClose(watch)

	a.Label(opens)
	a.Branch(a.progress(regFound, progressClosing), asm.Byte, asm.JEq, 0, remove)
	a.Branch(handedOn, asm.Word, asm.JEq, requeued, remove)
	a.Set(skbTCIndex, requeued, asm.Word)
	a.Load(asm.R1, skbIfindex, asm.Word)
	a.Redirect(unix.BPF_F_INGRESS)

	a.Label(resets)
	a.Branch(handedOn, asm.Word, asm.JEq, echo, remove)
	a.needLead(remove)
	a.judgeReset()

	a.Label(remove)
	a.removeBoth(a.packetKey())
	a.Jump(slowBrief)
}

// needLead jumps unless conntrack's window may be ahead of an open connection.
func (a *assembler) needLead(otherwise string) {
	a.Branch(a.progress(regFound, progressGranted), asm.Byte, asm.JEq, 0, otherwise)
	a.Branch(a.progress(regFound, progressFIN), asm.Byte, asm.JNE, 0, otherwise)
}

// halfClose follows the first FIN. The entries stay, because the daemon needs their progress to restore the window.
// It ends with a jump.
func (a *assembler) halfClose(watch string) {
	a.follow(0)
	a.Load(asm.R0, segmentEnd, asm.Word)
	a.Emit(asm.Add.Imm(asm.R0, 1))
	a.Store(segmentEnd, asm.R0, asm.Word)
	a.raise(a.progress(regFound, progressEnd), segmentEnd)
	a.Set(a.progress(regFound, progressFIN), 1, asm.Byte)
	a.voidBoth()
	a.LookUp(asm.R2, a.local(entriesMap), reverse, watch)
	a.Set(a.progress(asm.R2, progressFIN), 1, asm.Byte)
	a.Jump(watch)
}

// judgeReset makes up for the acknowledgements that conntrack has missed, with which it compares a reset (RFC 5961
// section 3.2). It ends with a jump.
func (a *assembler) judgeReset() {
	other := a.local("other end")
	inexact := a.local("inexact")
	exact := a.local("exact")
	a.loadWire(packet.Plus(a.ports+tcpSequence), asm.Word)
	a.Store(segmentEnd, asm.R0, asm.Word)
	a.voidBoth()
	a.Same(segmentEnd, a.progress(regFound, progressEnd), 4, other)
	a.Jump(exact)

	a.Label(other)
	a.LookUp(asm.R2, a.local(entriesMap), reverse, slowBrief)
	a.Same(segmentEnd, a.progress(asm.R2, progressAck), 4, inexact)
	a.Jump(exact)

	// Its receiver ignores one that is outside the window. Conntrack could take it for the next segment.
	a.Label(inexact)
	a.ifBefore(segmentEnd, a.progress(asm.R2, progressAck), drop)
	a.Branch(found(entryFlags), asm.Half, asm.JSet, confirmed, a.local("limited"))
	a.Jump(slowBrief)
	a.Label(a.local("limited"))
	a.ifBefore(found(entryEndLimit), segmentEnd, drop)
	a.Jump(slowBrief)

	a.Label(exact)
	a.closeTracked()
	a.Jump(slowBrief)
}

// closeTracked lets two echoes follow a reset: a FIN, and the reset again. After a FIN, conntrack accepts any reset
// (tcp_can_early_drop). A rule drops the echoes after conntrack, or learn if they are only bridged.
func (a *assembler) closeTracked() {
	a.Set(a.progress(regFound, progressClosing), 1, asm.Byte)
	a.Set(skbTCIndex, echo, asm.Word)
	original := packet.Plus(a.ports + tcpOffset) // with the flags
	a.Copy(argument, original, 2)
	a.Set(argument.Plus(1), fin|ack, asm.Byte)
	a.sendEcho(original, argument)
	a.sendEcho(argument, original)
	a.Set(skbTCIndex, 0, asm.Word)
}

// sendEcho replaces the word with the flags in the packet, and queues a copy for its inbound interface.
func (a *assembler) sendEcho(was, is place) {
	a.write(a.ports-atFrame+tcpOffset, is, 2, 0)
	a.Load(asm.R3, was, asm.Half)
	a.Load(asm.R4, is, asm.Half)
	a.replaceInChecksum(2) // the size of the word
	a.Load(asm.R2, skbIfindex, asm.Word)
	a.Emit(asm.Mov.Reg(asm.R1, regSKB), asm.Mov.Imm(asm.R3, unix.BPF_F_INGRESS), asm.FnCloneRedirect.Call())
}
