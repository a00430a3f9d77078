package flowcache

import (
	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/bpfasm"
)

// arrived is the copy of the headers with which the last packet arrived on this processor.
var arrived = cpu(cpuHeaders)

// learn creates an entry for a packet that leaves after the slow path. The kernel takes a packet from one interface to
// the next without a break, so it is the last arrival on this processor. If it waited in between, the two differ.
func (a *assembler) learn() {
	a.Branch(skbTCIndex, asm.Word, asm.JEq, echo, drop)
	a.needIndex(skbTCIndex, noted, next)
	a.takeIndex()
	a.lookUpOwn(regCPU, cpuMap)
	a.Same(handedOn, cpu(cpuIndex), 4, next)
	a.Load(asm.R0, skbProtocol, asm.Word)
	a.forEach(kinds, 0, next, a.learnKind)
}

func (a *assembler) learnKind() {
	vetoed := a.local("vetoed")
	a.Same(packet.Plus(a.protocol), arrived.Plus(a.protocol), 1, next)
	a.needPlain(vetoed)
	a.Branch(skbPriority, asm.Word, asm.JNE, 0, vetoed)
	a.Branch(cpu(cpuLearn), asm.Word, asm.JEq, 0, next)
	a.Same(packet.Plus(atIP), arrived.Plus(atIP), a.ttl-atIP, next)
	a.Same(packet.Plus(a.ports+4), arrived.Plus(a.ports+4), a.checksum-4, next) // between the ports and the checksum
	a.beginEntry()
	a.learnTranslation()
	a.learnRouting()
	if a.fastTunnel && a.transport == tcp {
		a.learnTunnel()
	}
	a.findRecord(vetoed)
	a.confirm()
	a.finish(arrived.Plus(a.key), entry, a.entryBytes())
	a.Copy(bpfasm.At(regRecord, 0), entry, a.entryBytes())
	a.count(learned)
	a.Jump(next)

	a.Label(vetoed)
	a.LookUp(regFound, a.local(entriesMap), arrived.Plus(a.key), next)
	a.removeBoth(arrived.Plus(a.key))
	a.Jump(next)
}

// findRecord makes regRecord point to the place of the new entry in the map. It jumps if the key belongs to a
// connection with another translation.
func (a *assembler) findRecord(replaced string) {
	create := a.local("create")
	done := a.local("record")
	key := arrived.Plus(a.key)
	a.LookUp(regRecord, a.local(entriesMap), key, create)
	a.Same(bpfasm.At(regRecord, entryOutKey), entry.Plus(entryOutKey), a.keyBytes(), replaced)
	a.Jump(done)

	a.Label(create)
	if a.transport == tcp {
		a.beginProgress()
	}
	a.Update(a.local(entriesMap), key, entry, unix.BPF_NOEXIST)
	a.LookUp(regRecord, a.local(entriesMap), key, next)
	a.Label(done)
}

func (a *assembler) beginEntry() {
	a.Clear(entry, a.entryBytes())
	a.Copy(entry.Plus(atGeneration), cpu(cpuGeneration), 4)
	a.Copy(entry.Plus(atSize), cpu(cpuSize), 4)

	a.Copy(entry.Plus(entryIn), cpu(cpuIn), 4)
	a.Copy(entry.Plus(entryInLink), arrived, linkBytes)
	a.Copy(entry.Plus(entryInTTL), arrived.Plus(a.ttl), 1)
	a.Copy(entry.Plus(entryClass), arrived.Plus(atIP), 2)

	a.Copy(entry.Plus(entryOut), skbIfindex, 4)
	a.Copy(entry.Plus(entryOutLink), packet, linkBytes)
	a.Copy(entry.Plus(entryOutTTL), packet.Plus(a.ttl), 1)
	a.Copy(entry.Plus(entryOutKey), a.packetKey(), a.keyBytes())
}

// learnTranslation accepts a new destination, as in a request to a service, or a new source, as in its reply. With
// both, it could not tell which end is the service.
func (a *assembler) learnTranslation() {
	request, reply, sums, done := a.local("request"), a.local("reply"), a.local("sums"), a.local("translated")
	was := arrived.Plus(a.key)
	is := a.packetKey()
	service := endpoint{entry.Plus(a.entryService()), entry.Plus(a.entryService() + a.addrBytes())}
	a.sameEndpoint(a.source(was), a.source(is), reply)
	a.sameEndpoint(a.destination(was), a.destination(is), request)
	a.Jump(done)

	a.Label(request)
	a.copyEndpoint(service, a.destination(was))
	a.Jump(sums)
	a.Label(reply)
	a.sameEndpoint(a.destination(was), a.destination(is), next)
	a.copyEndpoint(service, a.source(is))

	a.Label(sums)
	a.setFlags(rewritten | translated)
	a.checksumDiff(entryAddrDiff, a.key, 2*a.addrBytes())
	a.Same(arrived.Plus(a.ports), packet.Plus(a.ports), 4, a.local("ports"))
	a.Jump(done)
	a.Label(a.local("ports"))
	a.setFlags(newPort)
	a.checksumDiff(entryPortDiff, a.ports, 4)
	a.Label(done)
}

// checksumDiff puts into a field of the entry what the change of n bytes of the headers adds to a checksum.
func (a *assembler) checksumDiff(field, at, n int16) {
	a.Address(asm.R1, arrived.Plus(at))
	a.Address(asm.R3, packet.Plus(at))
	a.Emit(asm.Mov.Imm(asm.R2, int32(n)), asm.Mov.Imm(asm.R4, int32(n)), asm.Mov.Imm(asm.R5, 0), asm.FnCsumDiff.Call())
	a.Store(entry.Plus(field), asm.R0, asm.Word)
}

// learnRouting accepts a TTL that is unchanged or one lower.
func (a *assembler) learnRouting() {
	routed, done := a.local("routed"), a.local("bridged")
	a.Load(asm.R2, arrived.Plus(a.ttl), asm.Byte)
	a.Load(asm.R1, packet.Plus(a.ttl), asm.Byte)
	a.Emit(asm.Sub.Reg(asm.R2, asm.R1), asm.JGT.Imm(asm.R2, 1, next))

	a.Load(asm.R0, entry.Plus(entryAddrDiff), asm.Word)
	a.Emit(asm.Mov.Imm(asm.R1, bpfasm.OnWire(^uint16(0x0100))), asm.Mul.Reg(asm.R1, asm.R2), asm.Add.Reg(asm.R0, asm.R1))
	a.fold(3)
	a.Store(entry.Plus(entryIPDiff), asm.R0, asm.Half)

	a.Emit(asm.JNE.Imm(asm.R2, 0, routed))
	a.Same(arrived, packet, linkBytes, routed)
	a.Jump(done)
	a.Label(routed)
	a.setFlags(rewritten)
	a.Label(done)
}

// confirm lets the entry forward if the other direction mirrors it: a bridge sends frames for unknown MACs to all its
// ports. TCP also needs a grant.
func (a *assembler) confirm() {
	done := a.local("confirmed")
	again := a.local("again")
	counters := a.local("counters")
	was := arrived.Plus(a.key)
	a.reverseKey(a.packetKey())
	a.LookUp(regFound, a.local(entriesMap), reverse, done)
	a.Same(found(entryIn), entry.Plus(entryOut), 4, done)
	a.Same(found(entryOut), entry.Plus(entryIn), 4, done)
	a.sameEndpoint(a.source(found(entryOutKey)), a.destination(was), done)
	a.sameEndpoint(a.destination(found(entryOutKey)), a.source(was), done)
	if a.transport == tcp {
		a.needGrant(again)
	}
	a.setFlags(confirmed)
	a.Branch(found(entryFlags), asm.Half, asm.JSet, confirmed, counters)

	a.Label(again)
	a.void(found(0)) // the other direction is learned again, and then confirmed

	a.Label(counters)
	a.needFlag(entry, translated, done)
	a.Clear(argument, 16)
	a.Update(a.local(servicesMap), entry.Plus(a.entryService()), argument, unix.BPF_NOEXIST)
	a.Label(done)
}

// reverseKey puts on the stack the key with which replies arrive to packets that leave with outKey.
func (a *assembler) reverseKey(outKey place) {
	a.copyEndpoint(a.source(reverse), a.destination(outKey))
	a.copyEndpoint(a.destination(reverse), a.source(outKey))
}

// removeBoth deletes the entry that was found for a key, and that of the other direction.
func (a *assembler) removeBoth(key place) {
	a.reverseKey(found(entryOutKey))
	a.OnMap(asm.FnMapDeleteElem, a.local(entriesMap), reverse)
	a.OnMap(asm.FnMapDeleteElem, a.local(entriesMap), key)
}

// voidBoth voids the entry that was found, and that of the other direction.
func (a *assembler) voidBoth() {
	done := a.Unique("voided")
	a.void(found(0))
	a.reverseKey(found(entryOutKey))
	a.LookUp(asm.R1, a.local(entriesMap), reverse, done)
	a.void(bpfasm.At(asm.R1, 0))
	a.Label(done)
}
