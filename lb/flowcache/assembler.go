package flowcache

import (
	"github.com/cilium/ebpf/asm"

	"nodenet/internal/base/bpfasm"
)

type place = bpfasm.Place

func found(offset int16) place { return bpfasm.At(regFound, offset) }
func cpu(offset int16) place   { return bpfasm.At(regCPU, offset) }

// assembler writes one program.
type assembler struct {
	bpfasm.Program
	tuning
	kind  // of the part that is being written
	onNIC bool
}

// setFlags sets flags of the entry on the stack.
func (a *assembler) setFlags(flags int32) {
	a.Load(asm.R0, entry.Plus(entryFlags), asm.Half)
	a.Emit(asm.Or.Imm(asm.R0, flags))
	a.Store(entry.Plus(entryFlags), asm.R0, asm.Half)
}

// needFlag jumps unless an entry has a flag.
func (a *assembler) needFlag(of place, flag int32, otherwise string) {
	a.Load(asm.R0, of.Plus(entryFlags), asm.Half)
	a.Emit(asm.And.Imm(asm.R0, flag), asm.JEq.Imm(asm.R0, 0, otherwise))
}

// sameBits jumps unless two fields of 16 bits agree under a mask.
func (a *assembler) sameBits(p, q place, mask uint16, otherwise string) {
	a.Load(asm.R0, p, asm.Half)
	a.Load(asm.R1, q, asm.Half)
	a.Emit(asm.Xor.Reg(asm.R0, asm.R1), asm.JSet.Imm(asm.R0, bpfasm.OnWire(mask), otherwise))
}

func (a *assembler) copyEndpoint(to, from endpoint) {
	a.Copy(to.addr, from.addr, a.addrBytes())
	a.Copy(to.port, from.port, 2)
}

func (a *assembler) sameEndpoint(p, q endpoint, otherwise string) {
	a.Same(p.addr, q.addr, a.addrBytes(), otherwise)
	a.Same(p.port, q.port, 2, otherwise)
}

// hashKey starts a hash in R2. R3 keeps its multiplier, 2^64 divided by the golden ratio.
func (a *assembler) hashKey(key place) {
	const multiplier = -0x61c8864680b583eb
	a.Emit(asm.LoadImm(asm.R3, multiplier, asm.DWord), asm.Mov.Reg(asm.R2, asm.R3))
	a.hash(key, a.keyBytes(), asm.Word)
}

func (a *assembler) hash(at place, n int16, size asm.Size) {
	for i := int16(0); i < n; i += int16(size.Sizeof()) {
		a.Load(asm.R0, at.Plus(i), size)
		a.Emit(asm.Add.Reg(asm.R2, asm.R0), asm.Mul.Reg(asm.R2, asm.R3))
	}
}

// seal hashes a key and its value into R2. Another processor may reuse a map's element at any time, so a reader copies
// the value first. A copy that is torn, or belongs to another key, has a wrong seal.
func (a *assembler) seal(key, value place, n int16) {
	a.hashKey(key)
	a.hash(value.Plus(atExpiry), n-atExpiry, asm.DWord)
}

// copySealed copies the value that was found for a key, and jumps unless it is intact.
func (a *assembler) copySealed(to, key place, n int16, otherwise string) {
	a.Copy(to, found(0), n)
	a.seal(key, to, n)
	a.Load(asm.R0, to.Plus(atSeal), asm.DWord)
	a.Emit(asm.JNE.Reg(asm.R0, asm.R2, otherwise))
}

// finish gives a value its expiry and its seal.
func (a *assembler) finish(key, value place, n int16) {
	lifetime := a.lifetime
	if a.transport == udp {
		lifetime /= udpSpeedup
	}
	a.Emit(asm.FnKtimeGetCoarseNs.Call(), asm.LoadImm(asm.R1, int64(lifetime), asm.DWord), asm.Add.Reg(asm.R0, asm.R1))
	a.Store(value.Plus(atExpiry), asm.R0, asm.DWord)
	a.seal(key, value, n)
	a.Store(value.Plus(atSeal), asm.R2, asm.DWord)
}

// void makes the next packet of an entry take the slow path.
func (a *assembler) void(entry place) { a.Set(entry.Plus(atSeal), 0, asm.DWord) }

// ifBefore jumps if one sequence number is before another (RFC 9293 section 3.4).
func (a *assembler) ifBefore(p, q place, to string) {
	a.Load(asm.R0, p, asm.Word)
	a.Load(asm.R1, q, asm.Word)
	a.Emit(asm.Sub.Reg32(asm.R0, asm.R1), asm.JSLT.Imm32(asm.R0, 0, to))
}

// loadWire reads a number of a packet into R0.
func (a *assembler) loadWire(from place, size asm.Size) {
	a.Load(asm.R0, from, size)
	a.Emit(asm.HostTo(asm.BE, asm.R0, size))
}

// lookUpOwn is lookUp in a map that has one value for each processor.
func (a *assembler) lookUpOwn(to asm.Register, name string) {
	a.Set(argument, 0, asm.Word)
	a.LookUp(to, name, argument, next)
}

// generation loads the current one into R1.
func (a *assembler) generation() {
	a.Emit(asm.LoadMapValue(asm.R1, 0, 0).WithReference(generationMap), asm.LoadMem(asm.R1, asm.R1, 0, asm.Word))
}

// write copies n bytes to an offset of the packet, or drops it.
func (a *assembler) write(offset int16, from place, n int16, flags int32) {
	a.Write(offset, from, n, flags, drop)
}

// fold reduces a sum in R0 to 16 bits, in ones' complement (RFC 1071). Each round adds the carries.
func (a *assembler) fold(rounds int) {
	for range rounds {
		a.Emit(asm.Mov.Reg(asm.R1, asm.R0), asm.RSh.Imm(asm.R1, 16), asm.And.Imm(asm.R0, 0xffff), asm.Add.Reg(asm.R0, asm.R1))
	}
}
