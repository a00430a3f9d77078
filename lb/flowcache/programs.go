package flowcache

import (
	"fmt"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/bpfasm"
	"nodenet/lb/flowcache/window"
)

// tuning is what the programs are assembled with.
type tuning struct {
	lifetime    time.Duration // of entries and routes
	busyPackets int32         // in a second, from which a connection is learned
	fastTunnel  bool          // with the programs for a NIC
}

// The maps.
const (
	generationMap = "epoch"
	cpuMap        = "cpu"
	gateMap       = "gate"
	requestsMap   = "asks"    // a ring of the keys that need a grant
	tunnelsMap    = "tunnels" // the interfaces that the programs may bypass
	offersMap     = "offers"
	peersMap      = "peers" // the other ends of tunnels, see proof.go

	// These exist for each kind of connection that needs them.
	entriesMap  = "flows"
	grantsMap   = "grant"
	routesMap   = "route"
	servicesMap = "vips" // packets and bytes by the address and port that clients connected to
)

// Sizes of maps. The least recently used routes make room. If another map is full, nothing new is cached.
const (
	mostEntries  = 8192
	mostServices = mostEntries / 2 // a masqueraded connection takes one too
	mostTunnels  = 256
	mostPeers    = 256
	requestBytes = 1 << 16 // of the ring
)

// The programs.
const (
	forwardProgram = "forward" // packets that arrive by a port or tunnel
	learnProgram   = "learn"   // and that leave by one
	edgeProgram    = "edge"    // forward on the NIC
	decapProgram   = "decap"   // packets of tunnels that arrive by the NIC
	sentProgram    = "sent"    // and that leave by it
)

// Labels at the end of each program.
const (
	next = "next" // leaves the packet to other programs and the slow path
	drop = "drop"
)

// load puts the programs into the kernel. They use no helper that demands the GPL.
func load(t tuning) (*ebpf.Collection, error) {
	s := &ebpf.CollectionSpec{Maps: map[string]*ebpf.MapSpec{}, Programs: map[string]*ebpf.ProgramSpec{}}
	addMap := func(name string, kind ebpf.MapType, key, value int16, most uint32) {
		s.Maps[name] = &ebpf.MapSpec{Name: "nodenet_" + name, Type: kind, KeySize: uint32(key), ValueSize: uint32(value),
			MaxEntries: most}
		if kind == ebpf.Hash || kind == ebpf.PerCPUHash {
			s.Maps[name].Flags = unix.BPF_F_NO_PREALLOC
		}
	}
	addProgram := func(name string, write func(*assembler)) {
		s.Programs[name] = &ebpf.ProgramSpec{Name: "nodenet_" + name, Type: ebpf.SchedCLS, License: "Apache-2.0",
			Instructions: assemble(t, write)}
	}

	addMap(generationMap, ebpf.Array, 4, 4, 1)
	addMap(cpuMap, ebpf.PerCPUArray, 4, cpuBytes, 1)
	addMap(gateMap, ebpf.PerCPUArray, 4, 4<<gateBits, 1)
	addMap(requestsMap, ebpf.RingBuf, 0, 0, requestBytes)
	for _, k := range kinds {
		addMap(k.local(entriesMap), ebpf.Hash, k.keyBytes(), k.recordBytes(), mostEntries)
		addMap(k.local(servicesMap), ebpf.PerCPUHash, k.serviceBytes(), 16, mostServices)
	}
	for _, k := range tcpKinds {
		addMap(k.local(grantsMap), ebpf.Hash, k.keyBytes(), grantBytes, mostEntries)
	}
	addProgram(forwardProgram, (*assembler).forward)
	addProgram(learnProgram, (*assembler).learn)

	if t.fastTunnel {
		addMap(tunnelsMap, ebpf.Hash, 4, 4, mostTunnels)
		addMap(offersMap, ebpf.PerCPUArray, 4, 1<<(offerBits+offerShift), 1)
		addMap(peersMap, ebpf.Hash, 4, peerBytes, mostPeers)
		for _, k := range tcpKinds {
			addMap(k.local(routesMap), ebpf.LRUHash, k.keyBytes(), routeBytes, mostEntries)
		}
		addProgram(edgeProgram, (*assembler).edge)
		addProgram(decapProgram, (*assembler).decap)
		addProgram(sentProgram, (*assembler).sent)
	}

	c, err := ebpf.NewCollection(s)
	if err != nil {
		return nil, fmt.Errorf("load eBPF programs: %w", err)
	}
	return c, nil
}

func assemble(t tuning, write func(*assembler)) asm.Instructions {
	const tcxNext, tcxDrop = -1, 2
	a := &assembler{tuning: t}
	a.Emit(asm.Mov.Reg(regSKB, asm.R1))
	write(a)
	a.Label(next)
	a.Emit(asm.Mov.Imm(asm.R0, tcxNext), asm.Return())
	for _, i := range a.Code {
		if i.Reference() == drop { // the verifier refuses code that nothing reaches
			a.Label(drop)
			a.Emit(asm.Mov.Imm(asm.R0, tcxDrop), asm.Return())
			break
		}
	}
	return a.Code
}

// needPlain jumps for a packet with a VLAN tag or a mark.
func (a *assembler) needPlain(otherwise string) {
	a.Branch(skbTagged, asm.Word, asm.JNE, 0, otherwise)
	a.Branch(skbMark, asm.Word, asm.JNE, 0, otherwise)
}

// takeIndex moves the packet's tc_index to the stack. An echo keeps it, and is marked for the rule that drops it.
func (a *assembler) takeIndex() {
	a.Copy(handedOn, skbTCIndex, 4)
	a.Emit(asm.JEq.Imm(asm.R0, echo, "echo"))
	a.Set(skbTCIndex, 0, asm.Word)
	a.Jump("taken")
	a.Label("echo")
	a.Set(skbPriority, window.Priority, asm.Word)
	a.Label("taken")
}

// forEach writes a body for each of some kinds. It runs for a packet whose frame is at an offset, with its headers on
// the stack, and must end with a jump. R0 has the frame's EtherType.
func (a *assembler) forEach(kinds []kind, offset int16, otherwise string, body func()) {
	for _, v := range versions {
		a.Emit(asm.JEq.Imm(asm.R0, bpfasm.OnWire(v.etherType), "ipv"+v.suffix))
	}
	a.Jump(otherwise)
	for _, v := range versions {
		a.Label("ipv" + v.suffix)
		for _, a.kind = range kinds {
			if a.version != v {
				continue
			}
			other := a.local("other")
			a.readHeaders(packet, offset, a.ports+a.length-atFrame, other)
			a.needProtocol(v, packet, int32(a.number), other)
			body()
			a.Label(other)
		}
		a.Jump(otherwise)
	}
}

func (a *assembler) readHeaders(to place, offset, n int16, otherwise string) {
	a.Clear(to, 8)
	a.Read(to.Plus(atFrame), offset, n, otherwise)
}

// needProtocol also jumps for fragments, and for packets with IP options or extension headers.
func (a *assembler) needProtocol(v version, headers place, protocol int32, otherwise string) {
	a.Branch(headers.Plus(v.protocol), asm.Byte, asm.JNE, protocol, otherwise)
	if v == ipv4 {
		a.Branch(headers.Plus(atIP), asm.Byte, asm.JNE, 0x45, otherwise)
		a.Branch(headers.Plus(atIP+ipFragment), asm.Half, asm.JSet, bpfasm.OnWire(0x3fff), otherwise)
	}
}

// packetKey is the key of the packet on the stack.
func (a *assembler) packetKey() place { return packet.Plus(a.key) }

// redirect ends the program: the packet leaves by the interface with this index, and passes its queue.
func (a *assembler) redirect(index place, result outcome) {
	a.count(result)
	a.Load(asm.R1, index, asm.Word)
	a.Redirect(0)
}

func (a *assembler) count(result outcome) {
	a.Emit(asm.Mov.Imm(asm.R1, 1))
	a.Add(cpu(8 * int16(result)))
}
