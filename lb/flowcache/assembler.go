package flowcache

import (
	"encoding/binary"
	"fmt"

	"github.com/cilium/ebpf/asm"
)

// place is an address: a register and an offset.
type place struct {
	base   asm.Register
	offset int16
}

func (p place) plus(n int16) place { return place{p.base, p.offset + n} }

func found(offset int16) place { return place{regFound, offset} }
func cpu(offset int16) place   { return place{regCPU, offset} }

// assembler writes one program. Its methods may overwrite the registers R0 to R5.
type assembler struct {
	tuning
	kind  // of the part that is being written
	onNIC bool
	code  asm.Instructions
}

func (a *assembler) emit(code ...asm.Instruction) { a.code = append(a.code, code...) }

// unique returns a new label, for code that a program has more than once.
func (a *assembler) unique(name string) string { return fmt.Sprint(name, len(a.code)) }

// label names the next instruction. The verifier removes the jump that carries the name.
func (a *assembler) label(name string) {
	a.emit(asm.Instruction{OpCode: asm.Ja.Op(asm.ImmSource)}.WithSymbol(name))
}

func (a *assembler) jump(to string) { a.emit(asm.Ja.Label(to)) }

func (a *assembler) load(to asm.Register, from place, size asm.Size) {
	a.emit(asm.LoadMem(to, from.base, from.offset, size))
}

func (a *assembler) store(to place, from asm.Register, size asm.Size) {
	a.emit(asm.StoreMem(to.base, to.offset, from, size))
}

func (a *assembler) set(to place, value int32, size asm.Size) {
	a.emit(asm.Mov.Imm(asm.R0, value))
	a.store(to, asm.R0, size)
}

func (a *assembler) address(to asm.Register, of place) {
	a.emit(asm.Mov.Reg(to, of.base), asm.Add.Imm(to, int32(of.offset)))
}

// branch loads a field into R0, compares it with a value, and jumps if that holds.
func (a *assembler) branch(field place, size asm.Size, op asm.JumpOp, value int32, to string) {
	a.load(asm.R0, field, size)
	a.emit(op.Imm(asm.R0, value, to))
}

// setFlags sets flags of the entry on the stack.
func (a *assembler) setFlags(flags int32) {
	a.load(asm.R0, entry.plus(entryFlags), asm.Half)
	a.emit(asm.Or.Imm(asm.R0, flags))
	a.store(entry.plus(entryFlags), asm.R0, asm.Half)
}

// needFlag jumps unless an entry has a flag.
func (a *assembler) needFlag(of place, flag int32, otherwise string) {
	a.load(asm.R0, of.plus(entryFlags), asm.Half)
	a.emit(asm.And.Imm(asm.R0, flag), asm.JEq.Imm(asm.R0, 0, otherwise))
}

// inPieces calls step with the widest accesses that cover n bytes, and that are aligned at both places.
func inPieces(p, q place, n int16, step func(p, q place, size asm.Size)) {
	for n > 0 {
		size, bytes := widest(p.offset|q.offset, n)
		step(p, q, size)
		p, q = p.plus(bytes), q.plus(bytes)
		n -= bytes
	}
}

func widest(offset, n int16) (asm.Size, int16) {
	for _, size := range []asm.Size{asm.DWord, asm.Word, asm.Half} {
		if bytes := int16(size.Sizeof()); offset%bytes == 0 && bytes <= n {
			return size, bytes
		}
	}
	return asm.Byte, 1
}

func (a *assembler) copy(to, from place, n int16) {
	inPieces(to, from, n, func(to, from place, size asm.Size) {
		a.load(asm.R0, from, size)
		a.store(to, asm.R0, size)
	})
}

func (a *assembler) clear(at place, n int16) {
	a.emit(asm.Mov.Imm(asm.R0, 0))
	inPieces(at, at, n, func(to, _ place, size asm.Size) { a.store(to, asm.R0, size) })
}

// same jumps unless n bytes are equal.
func (a *assembler) same(p, q place, n int16, otherwise string) {
	inPieces(p, q, n, func(p, q place, size asm.Size) {
		a.load(asm.R0, p, size)
		a.load(asm.R1, q, size)
		a.emit(asm.JNE.Reg(asm.R0, asm.R1, otherwise))
	})
}

// sameBits jumps unless two fields of 16 bits agree under a mask.
func (a *assembler) sameBits(p, q place, mask uint16, otherwise string) {
	a.load(asm.R0, p, asm.Half)
	a.load(asm.R1, q, asm.Half)
	a.emit(asm.Xor.Reg(asm.R0, asm.R1), asm.JSet.Imm(asm.R0, onWire(mask), otherwise))
}

func (a *assembler) copyEndpoint(to, from endpoint) {
	a.copy(to.addr, from.addr, a.addrBytes())
	a.copy(to.port, from.port, 2)
}

func (a *assembler) sameEndpoint(p, q endpoint, otherwise string) {
	a.same(p.addr, q.addr, a.addrBytes(), otherwise)
	a.same(p.port, q.port, 2, otherwise)
}

// hashKey starts a hash in R2. R3 keeps its multiplier, 2^64 divided by the golden ratio.
func (a *assembler) hashKey(key place) {
	const multiplier = -0x61c8864680b583eb
	a.emit(asm.LoadImm(asm.R3, multiplier, asm.DWord), asm.Mov.Reg(asm.R2, asm.R3))
	a.hash(key, a.keyBytes(), asm.Word)
}

func (a *assembler) hash(at place, n int16, size asm.Size) {
	for i := int16(0); i < n; i += int16(size.Sizeof()) {
		a.load(asm.R0, at.plus(i), size)
		a.emit(asm.Add.Reg(asm.R2, asm.R0), asm.Mul.Reg(asm.R2, asm.R3))
	}
}

// seal hashes a key and its value into R2. Another processor may reuse a map's element at any time, so a reader copies
// the value first. A copy that is torn, or belongs to another key, has a wrong seal.
func (a *assembler) seal(key, value place, n int16) {
	a.hashKey(key)
	a.hash(value.plus(atExpiry), n-atExpiry, asm.DWord)
}

// copySealed copies the value that was found for a key, and jumps unless it is intact.
func (a *assembler) copySealed(to, key place, n int16, otherwise string) {
	a.copy(to, found(0), n)
	a.seal(key, to, n)
	a.load(asm.R0, to.plus(atSeal), asm.DWord)
	a.emit(asm.JNE.Reg(asm.R0, asm.R2, otherwise))
}

// finish gives a value its expiry and its seal.
func (a *assembler) finish(key, value place, n int16) {
	lifetime := a.lifetime
	if a.transport == udp {
		lifetime /= udpSpeedup
	}
	a.emit(asm.FnKtimeGetCoarseNs.Call(), asm.LoadImm(asm.R1, int64(lifetime), asm.DWord), asm.Add.Reg(asm.R0, asm.R1))
	a.store(value.plus(atExpiry), asm.R0, asm.DWord)
	a.seal(key, value, n)
	a.store(value.plus(atSeal), asm.R2, asm.DWord)
}

// void makes the next packet of an entry take the slow path.
func (a *assembler) void(entry place) { a.set(entry.plus(atSeal), 0, asm.DWord) }

// ifBefore jumps if one sequence number is before another (RFC 9293 section 3.4).
func (a *assembler) ifBefore(p, q place, to string) {
	a.load(asm.R0, p, asm.Word)
	a.load(asm.R1, q, asm.Word)
	a.emit(asm.Sub.Reg32(asm.R0, asm.R1), asm.JSLT.Imm32(asm.R0, 0, to))
}

// loadWire reads a number of a packet into R0.
func (a *assembler) loadWire(from place, size asm.Size) {
	a.load(asm.R0, from, size)
	a.emit(asm.HostTo(asm.BE, asm.R0, size))
}

func (a *assembler) onMap(helper asm.BuiltinFunc, name string, key place) {
	a.address(asm.R2, key)
	a.emit(asm.LoadMapPtr(asm.R1, 0).WithReference(name), helper.Call())
}

// lookUp makes a register point to the value of a key, or jumps.
func (a *assembler) lookUp(to asm.Register, name string, key place, otherwise string) {
	a.onMap(asm.FnMapLookupElem, name, key)
	a.emit(asm.JEq.Imm(asm.R0, 0, otherwise), asm.Mov.Reg(to, asm.R0))
}

// lookUpOwn is lookUp in a map that has one value for each processor.
func (a *assembler) lookUpOwn(to asm.Register, name string) {
	a.set(argument, 0, asm.Word)
	a.lookUp(to, name, argument, next)
}

// update leaves 0 in R0 if it succeeds.
func (a *assembler) update(name string, key, value place, flags int32) {
	a.address(asm.R3, value)
	a.emit(asm.Mov.Imm(asm.R4, flags))
	a.onMap(asm.FnMapUpdateElem, name, key)
}

// generation loads the current one into R1.
func (a *assembler) generation() {
	a.emit(asm.LoadMapValue(asm.R1, 0, 0).WithReference(generationMap), asm.LoadMem(asm.R1, asm.R1, 0, asm.Word))
}

// read copies n bytes from an offset of the packet, or jumps.
func (a *assembler) read(to place, offset, n int16, otherwise string) {
	a.packetBytes(asm.FnSkbLoadBytes, to, offset, n)
	a.emit(asm.JNE.Imm(asm.R0, 0, otherwise))
}

// write copies n bytes to an offset of the packet, or drops it.
func (a *assembler) write(offset int16, from place, n int16, flags int32) {
	a.emit(asm.Mov.Imm(asm.R5, flags))
	a.packetBytes(asm.FnSkbStoreBytes, from, offset, n)
	a.emit(asm.JNE.Imm(asm.R0, 0, drop))
}

func (a *assembler) packetBytes(helper asm.BuiltinFunc, at place, offset, n int16) {
	a.address(asm.R3, at)
	a.emit(asm.Mov.Reg(asm.R1, regSKB), asm.Mov.Imm(asm.R2, int32(offset)), asm.Mov.Imm(asm.R4, int32(n)), helper.Call())
}

// fold reduces a sum in R0 to 16 bits, in ones' complement (RFC 1071). Each round adds the carries.
func (a *assembler) fold(rounds int) {
	for range rounds {
		a.emit(asm.Mov.Reg(asm.R1, asm.R0), asm.RSh.Imm(asm.R1, 16), asm.And.Imm(asm.R0, 0xffff), asm.Add.Reg(asm.R0, asm.R1))
	}
}

// add adds R1 to a counter of this processor.
func (a *assembler) add(counter place) {
	a.load(asm.R0, counter, asm.DWord)
	a.emit(asm.Add.Reg(asm.R0, asm.R1))
	a.store(counter, asm.R0, asm.DWord)
}

// onWire returns the number that this processor reads where a packet has n.
func onWire(n uint16) int32 {
	return int32(binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, n)))
}
