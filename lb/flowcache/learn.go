package flowcache

import (
	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"
)

// arrived is the copy of the headers with which the last packet arrived on this processor.
var arrived = cpu(cpuHeaders)

// learn creates an entry for a packet that leaves after the slow path. The kernel takes a packet from one interface to
// the next without a break, so it is the last arrival on this processor. If it waited in between, the two differ.
func (a *assembler) learn() {
	a.branch(skbTCIndex, asm.Word, asm.JEq, echo, drop)
	a.needIndex(skbTCIndex, noted, next)
	a.takeIndex()
	a.lookUpOwn(regCPU, cpuMap)
	a.same(handedOn, cpu(cpuIndex), 4, next)
	a.load(asm.R0, skbProtocol, asm.Word)
	a.forEach(kinds, 0, next, a.learnKind)
}

func (a *assembler) learnKind() {
	vetoed := a.local("vetoed")
	a.same(packet.plus(a.protocol), arrived.plus(a.protocol), 1, next)
	a.needPlain(vetoed)
	a.branch(skbPriority, asm.Word, asm.JNE, 0, vetoed)
	a.branch(cpu(cpuLearn), asm.Word, asm.JEq, 0, next)
	a.same(packet.plus(atIP), arrived.plus(atIP), a.ttl-atIP, next)
	a.same(packet.plus(a.ports+4), arrived.plus(a.ports+4), a.checksum-4, next) // between the ports and the checksum
	a.beginEntry()
	a.learnTranslation()
	a.learnRouting()
	if a.fastTunnel && a.transport == tcp {
		a.learnTunnel()
	}
	a.findRecord(vetoed)
	a.confirm()
	a.finish(arrived.plus(a.key), entry, a.entryBytes())
	a.copy(place{regRecord, 0}, entry, a.entryBytes())
	a.count(learned)
	a.jump(next)

	a.label(vetoed)
	a.lookUp(regFound, a.local(entriesMap), arrived.plus(a.key), next)
	a.removeBoth(arrived.plus(a.key))
	a.jump(next)
}

// findRecord makes regRecord point to the place of the new entry in the map. It jumps if the key belongs to a
// connection with another translation.
func (a *assembler) findRecord(replaced string) {
	create, done := a.local("create"), a.local("record")
	key := arrived.plus(a.key)
	a.lookUp(regRecord, a.local(entriesMap), key, create)
	a.same(place{regRecord, entryOutKey}, entry.plus(entryOutKey), a.keyBytes(), replaced)
	a.jump(done)

	a.label(create)
	if a.transport == tcp {
		a.beginProgress()
	}
	a.update(a.local(entriesMap), key, entry, unix.BPF_NOEXIST)
	a.lookUp(regRecord, a.local(entriesMap), key, next)
	a.label(done)
}

func (a *assembler) beginEntry() {
	a.clear(entry, a.entryBytes())
	a.copy(entry.plus(atGeneration), cpu(cpuGeneration), 4)
	a.copy(entry.plus(atSize), cpu(cpuSize), 4)

	a.copy(entry.plus(entryIn), cpu(cpuIn), 4)
	a.copy(entry.plus(entryInLink), arrived, linkBytes)
	a.copy(entry.plus(entryInTTL), arrived.plus(a.ttl), 1)
	a.copy(entry.plus(entryClass), arrived.plus(atIP), 2)

	a.copy(entry.plus(entryOut), skbIfindex, 4)
	a.copy(entry.plus(entryOutLink), packet, linkBytes)
	a.copy(entry.plus(entryOutTTL), packet.plus(a.ttl), 1)
	a.copy(entry.plus(entryOutKey), a.packetKey(), a.keyBytes())
}

// learnTranslation accepts a new destination, as in a request to a service, or a new source, as in its reply. With
// both, it could not tell which end is the service.
func (a *assembler) learnTranslation() {
	request, reply, sums, done := a.local("request"), a.local("reply"), a.local("sums"), a.local("translated")
	was, is := arrived.plus(a.key), a.packetKey()
	service := endpoint{entry.plus(a.entryService()), entry.plus(a.entryService() + a.addrBytes())}
	a.sameEndpoint(a.source(was), a.source(is), reply)
	a.sameEndpoint(a.destination(was), a.destination(is), request)
	a.jump(done)

	a.label(request)
	a.copyEndpoint(service, a.destination(was))
	a.jump(sums)
	a.label(reply)
	a.sameEndpoint(a.destination(was), a.destination(is), next)
	a.copyEndpoint(service, a.source(is))

	a.label(sums)
	a.setFlags(rewritten | translated)
	a.checksumDiff(entryAddrDiff, a.key, 2*a.addrBytes())
	a.same(arrived.plus(a.ports), packet.plus(a.ports), 4, a.local("ports"))
	a.jump(done)
	a.label(a.local("ports"))
	a.setFlags(newPort)
	a.checksumDiff(entryPortDiff, a.ports, 4)
	a.label(done)
}

// checksumDiff puts into a field of the entry what the change of n bytes of the headers adds to a checksum.
func (a *assembler) checksumDiff(field, at, n int16) {
	a.address(asm.R1, arrived.plus(at))
	a.address(asm.R3, packet.plus(at))
	a.emit(asm.Mov.Imm(asm.R2, int32(n)), asm.Mov.Imm(asm.R4, int32(n)), asm.Mov.Imm(asm.R5, 0), asm.FnCsumDiff.Call())
	a.store(entry.plus(field), asm.R0, asm.Word)
}

// learnRouting accepts a TTL that is unchanged or one lower.
func (a *assembler) learnRouting() {
	routed, done := a.local("routed"), a.local("bridged")
	a.load(asm.R2, arrived.plus(a.ttl), asm.Byte)
	a.load(asm.R1, packet.plus(a.ttl), asm.Byte)
	a.emit(asm.Sub.Reg(asm.R2, asm.R1), asm.JGT.Imm(asm.R2, 1, next))

	a.load(asm.R0, entry.plus(entryAddrDiff), asm.Word)
	a.emit(asm.Mov.Imm(asm.R1, onWire(^uint16(0x0100))), asm.Mul.Reg(asm.R1, asm.R2), asm.Add.Reg(asm.R0, asm.R1))
	a.fold(3)
	a.store(entry.plus(entryIPDiff), asm.R0, asm.Half)

	a.emit(asm.JNE.Imm(asm.R2, 0, routed))
	a.same(arrived, packet, linkBytes, routed)
	a.jump(done)
	a.label(routed)
	a.setFlags(rewritten)
	a.label(done)
}

// confirm lets the entry forward if the other direction mirrors it: a bridge sends frames for unknown MACs to all its
// ports. TCP also needs a grant.
func (a *assembler) confirm() {
	done, again, counters := a.local("confirmed"), a.local("again"), a.local("counters")
	was := arrived.plus(a.key)
	a.reverseKey(a.packetKey())
	a.lookUp(regFound, a.local(entriesMap), reverse, done)
	a.same(found(entryIn), entry.plus(entryOut), 4, done)
	a.same(found(entryOut), entry.plus(entryIn), 4, done)
	a.sameEndpoint(a.source(found(entryOutKey)), a.destination(was), done)
	a.sameEndpoint(a.destination(found(entryOutKey)), a.source(was), done)
	if a.transport == tcp {
		a.needGrant(again)
	}
	a.setFlags(confirmed)
	a.branch(found(entryFlags), asm.Half, asm.JSet, confirmed, counters)

	a.label(again)
	a.void(found(0)) // the other direction is learned again, and then confirmed

	a.label(counters)
	a.needFlag(entry, translated, done)
	a.clear(argument, 16)
	a.update(a.local(servicesMap), entry.plus(a.entryService()), argument, unix.BPF_NOEXIST)
	a.label(done)
}

// reverseKey puts on the stack the key with which replies arrive to packets that leave with outKey.
func (a *assembler) reverseKey(outKey place) {
	a.copyEndpoint(a.source(reverse), a.destination(outKey))
	a.copyEndpoint(a.destination(reverse), a.source(outKey))
}

// removeBoth deletes the entry that was found for a key, and that of the other direction.
func (a *assembler) removeBoth(key place) {
	a.reverseKey(found(entryOutKey))
	a.onMap(asm.FnMapDeleteElem, a.local(entriesMap), reverse)
	a.onMap(asm.FnMapDeleteElem, a.local(entriesMap), key)
}

// voidBoth voids the entry that was found, and that of the other direction.
func (a *assembler) voidBoth() {
	done := a.unique("voided")
	a.void(found(0))
	a.reverseKey(found(entryOutKey))
	a.lookUp(asm.R1, a.local(entriesMap), reverse, done)
	a.void(place{asm.R1, 0})
	a.label(done)
}
