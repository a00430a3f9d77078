// Package bpfasm writes eBPF programs for packets, a step above the single instructions of cilium/ebpf.
package bpfasm

import (
	"encoding/binary"
	"fmt"

	"github.com/cilium/ebpf/asm"
)

// SKB is the register in which a program must keep its struct __sk_buff.
const SKB = asm.R6

// Place is an address: a register and an offset in bytes.
type Place struct {
	Base   asm.Register
	Offset int16
}

// At returns a place.
func At(base asm.Register, offset int16) Place { return Place{base, offset} }

// Plus returns the place n bytes further.
func (p Place) Plus(n int16) Place { return Place{p.Base, p.Offset + n} }

// Program is one that is being written. The zero value is empty. Its methods may overwrite the registers R0 to R5.
type Program struct{ Code asm.Instructions }

// Emit appends instructions.
func (p *Program) Emit(code ...asm.Instruction) { p.Code = append(p.Code, code...) }

// Unique returns a new label, for code that a program has more than once.
func (p *Program) Unique(name string) string { return fmt.Sprint(name, len(p.Code)) }

// Label names the next instruction. The verifier removes the jump that carries the name.
func (p *Program) Label(name string) {
	p.Emit(asm.Instruction{OpCode: asm.Ja.Op(asm.ImmSource)}.WithSymbol(name))
}

// Jump goes on at a label.
func (p *Program) Jump(to string) { p.Emit(asm.Ja.Label(to)) }

// Load reads a field into a register.
func (p *Program) Load(to asm.Register, from Place, size asm.Size) {
	p.Emit(asm.LoadMem(to, from.Base, from.Offset, size))
}

// Store writes a register into a field.
func (p *Program) Store(to Place, from asm.Register, size asm.Size) {
	p.Emit(asm.StoreMem(to.Base, to.Offset, from, size))
}

// Set writes a number into a field, by way of R0.
func (p *Program) Set(to Place, value int32, size asm.Size) {
	p.Emit(asm.Mov.Imm(asm.R0, value))
	p.Store(to, asm.R0, size)
}

// Add adds R1 to a counter of 64 bits. That is not atomic.
func (p *Program) Add(counter Place) {
	p.Load(asm.R0, counter, asm.DWord)
	p.Emit(asm.Add.Reg(asm.R0, asm.R1))
	p.Store(counter, asm.R0, asm.DWord)
}

// Address makes a register point to a place.
func (p *Program) Address(to asm.Register, of Place) {
	p.Emit(asm.Mov.Reg(to, of.Base), asm.Add.Imm(to, int32(of.Offset)))
}

// Branch loads a field into R0, compares it with a value, and jumps if that holds.
func (p *Program) Branch(field Place, size asm.Size, op asm.JumpOp, value int32, to string) {
	p.Load(asm.R0, field, size)
	p.Emit(op.Imm(asm.R0, value, to))
}

// Copy copies n bytes, by way of R0.
func (p *Program) Copy(to, from Place, n int16) {
	inPieces(to, from, n, func(to, from Place, size asm.Size) {
		p.Load(asm.R0, from, size)
		p.Store(to, asm.R0, size)
	})
}

// Clear writes n zero bytes.
func (p *Program) Clear(at Place, n int16) {
	p.Emit(asm.Mov.Imm(asm.R0, 0))
	inPieces(at, at, n, func(to, _ Place, size asm.Size) { p.Store(to, asm.R0, size) })
}

// Same jumps unless n bytes are equal. It overwrites only R0 and R1.
func (p *Program) Same(a, b Place, n int16, otherwise string) {
	inPieces(a, b, n, func(a, b Place, size asm.Size) {
		p.Load(asm.R0, a, size)
		p.Load(asm.R1, b, size)
		p.Emit(asm.JNE.Reg(asm.R0, asm.R1, otherwise))
	})
}

// inPieces calls step with the widest accesses that cover n bytes, and that are aligned at both places.
func inPieces(a, b Place, n int16, step func(a, b Place, size asm.Size)) {
	for n > 0 {
		size, bytes := widest(a.Offset|b.Offset, n)
		step(a, b, size)
		a = a.Plus(bytes)
		b = b.Plus(bytes)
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

// OnMap calls a helper with a map and a key. Further arguments must be in their registers.
func (p *Program) OnMap(helper asm.BuiltinFunc, name string, key Place) {
	p.Address(asm.R2, key)
	p.Emit(asm.LoadMapPtr(asm.R1, 0).WithReference(name), helper.Call())
}

// LookUp makes a register point to the value of a key, or jumps.
func (p *Program) LookUp(to asm.Register, name string, key Place, otherwise string) {
	p.OnMap(asm.FnMapLookupElem, name, key)
	p.Emit(asm.JEq.Imm(asm.R0, 0, otherwise), asm.Mov.Reg(to, asm.R0))
}

// Update puts a value into a map. It leaves 0 in R0 if it succeeds.
func (p *Program) Update(name string, key, value Place, flags int32) {
	p.Address(asm.R3, value)
	p.Emit(asm.Mov.Imm(asm.R4, flags))
	p.OnMap(asm.FnMapUpdateElem, name, key)
}

// Read copies n bytes from an offset of the packet, or jumps.
func (p *Program) Read(to Place, offset, n int16, otherwise string) {
	p.packetBytes(asm.FnSkbLoadBytes, to, offset, n, otherwise)
}

// Write copies n bytes to an offset of the packet, or jumps.
func (p *Program) Write(offset int16, from Place, n int16, flags int32, otherwise string) {
	p.Emit(asm.Mov.Imm(asm.R5, flags))
	p.packetBytes(asm.FnSkbStoreBytes, from, offset, n, otherwise)
}

func (p *Program) packetBytes(helper asm.BuiltinFunc, at Place, offset, n int16, otherwise string) {
	p.Address(asm.R3, at)
	p.Emit(asm.Mov.Reg(asm.R1, SKB), asm.Mov.Imm(asm.R2, int32(offset)), asm.Mov.Imm(asm.R4, int32(n)))
	p.Emit(helper.Call(), asm.JNE.Imm(asm.R0, 0, otherwise))
}

// Redirect ends the program, and hands the packet to the interface whose index is in R1.
func (p *Program) Redirect(flags int32) {
	p.Emit(asm.Mov.Imm(asm.R2, flags), asm.FnRedirect.Call(), asm.Return())
}

// OnWire returns the number that this processor reads where a packet has n.
func OnWire(n uint16) int32 {
	return int32(binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, n)))
}
