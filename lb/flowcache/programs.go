package flowcache

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"
)

// An entry describes one direction of a connection. These are the offsets of its fields, in bytes. Both programs
// have one at the top of their stack, for the current packet.
const (
	atExpiry   = 0  // uint64: nanoseconds of the monotonic clock
	atOut      = 8  // uint32: index of the device by which packets leave; 0: they take the slow path
	atSize     = 12 // uint32: bytes of the frame that passed; a larger one may exceed an MTU
	atOutMACs  = 18 // destination and source with which packets leave
	atRouted   = 32 // uint32: not 0 if the TTL goes down
	atIn       = 36 // uint32: index of the device by which packets arrive
	atFrame    = 42 // the headers as they arrive, placed so that the IP header is aligned
	atIP       = atFrame + 14
	atSeal     = 116 // uint32: see seal
	entryBytes = 120

	current = -entryBytes  // on the stack
	spare   = current - 40 // room for a key below it
)

// Offsets in struct __sk_buff of linux/bpf.h.
const (
	skbLen, skbMark, skbProtocol, skbTagged = 0, 8, 16, 20
	skbPriority, skbIfindex, skbTCIndex     = 32, 40, 44
	skbGSOSize                              = 176
)

const (
	tcxNext = -1     // the verdict that leaves a packet to other programs and the slow path
	noted   = 0x4e00 // tc_index of a packet whose arrival is in the map "arrival"
	entries = 8192   // for each IP version; the least recently used ones make room

	fin, syn, rst, ack = 0x01, 0x02, 0x04, 0x10 // flags of TCP
)

// oneWay is the lifetime of an entry that leads nowhere, because the other direction has none yet.
const oneWay = time.Millisecond

// Registers that survive calls.
const (
	skb   = asm.R6
	found = asm.R7 // an entry in a map
	stack = asm.RFP
)

// version is where an IP version has its fields in an entry (RFC 791 section 3.1, RFC 8200 section 3). Both
// addresses and both ports follow one another in the packet: these bytes are the key of the entry.
type version struct {
	name                    string // of its map, and of the place in each program that deals with it
	etherType               uint16
	protocol, ttl, key, tcp int16
}

var (
	ipv4 = version{"flows4", unix.ETH_P_IP, atIP + 9, atIP + 8, atIP + 12, atIP + 20}
	ipv6 = version{"flows6", unix.ETH_P_IPV6, atIP + 6, atIP + 7, atIP + 8, atIP + 40}
)

func (v version) keyBytes() int16 { return v.tcp + 4 - v.key }

type code = asm.Instructions

// load puts the programs "forward" and "learn" into the kernel. They use no helper that demands the GPL.
func load(lifetime time.Duration) (*ebpf.Collection, error) {
	s := &ebpf.CollectionSpec{
		Maps: map[string]*ebpf.MapSpec{
			"arrival": {Name: "nodenet_arrival", Type: ebpf.PerCPUArray, KeySize: 4, ValueSize: entryBytes, MaxEntries: 1},
		},
		Programs: map[string]*ebpf.ProgramSpec{
			"forward": program("forward", nil, version.forward),
			"learn": program("learn", code{asm.LoadMem(asm.R0, skb, skbTCIndex, asm.Word), asm.JNE.Imm(asm.R0, noted, "next")},
				func(v version) code { return v.learn(lifetime) }),
		},
	}
	for _, v := range []version{ipv4, ipv6} {
		s.Maps[v.name] = &ebpf.MapSpec{Name: "nodenet_" + v.name, Type: ebpf.LRUHash, KeySize: uint32(v.keyBytes()),
			ValueSize: entryBytes, MaxEntries: entries}
	}
	c, err := ebpf.NewCollection(s)
	if err != nil {
		return nil, fmt.Errorf("load eBPF programs: %w", err)
	}
	return c, nil
}

// forget deletes the entries that exist now. One that it misses expires soon.
func forget(c *ebpf.Collection) {
	for _, v := range []version{ipv4, ipv6} {
		key, value := make([]byte, v.keyBytes()), make([]byte, entryBytes)
		var all [][]byte
		for i := c.Maps[v.name].Iterate(); i.Next(key, value); {
			all = append(all, slices.Clone(key))
		}
		for _, key := range all {
			_ = c.Maps[v.name].Delete(key) // its connection may have ended
		}
	}
}

// program runs first, and then body for TCP packets without VLAN tag and mark. A jump to "next" leaves the
// packet alone.
func program(name string, first code, body func(version) code) *ebpf.ProgramSpec {
	c := slices.Concat(code{asm.Mov.Reg(skb, asm.R1)}, first, code{
		asm.Mov.Imm(asm.R1, 0), asm.StoreMem(skb, skbTCIndex, asm.R1, asm.Word),
		asm.LoadMem(asm.R0, skb, skbTagged, asm.Word), asm.JNE.Imm(asm.R0, 0, "next"),
		asm.LoadMem(asm.R0, skb, skbMark, asm.Word), asm.JNE.Imm(asm.R0, 0, "next"),
	})
	for at := int16(current); at < 0; at += 8 {
		c = append(c, asm.StoreMem(stack, at, asm.R1, asm.DWord))
	}
	c = slices.Concat(c, code{
		asm.LoadMem(asm.R0, skb, skbProtocol, asm.Word),
		asm.JEq.Imm(asm.R0, onWire(ipv6.etherType), ipv6.name), asm.JNE.Imm(asm.R0, onWire(ipv4.etherType), "next"),
	},
		ipv4.parse(), body(ipv4), label(ipv6.name, ipv6.parse()), body(ipv6),
		label("next", code{asm.Mov.Imm(asm.R0, tcxNext), asm.Return()}))
	return &ebpf.ProgramSpec{Name: "nodenet_" + name, Type: ebpf.SchedCLS, License: "Apache-2.0", Instructions: c}
}

// parse copies the packet's headers into the current entry. Fragments and packets with IP options or extension
// headers are left alone.
func (v version) parse() code {
	c := slices.Concat(packetBytes(asm.FnSkbLoadBytes, atFrame, v.tcp+20-atFrame), code{
		asm.JNE.Imm(asm.R0, 0, "next"),
		get(asm.R0, v.protocol, asm.Byte), asm.JNE.Imm(asm.R0, unix.IPPROTO_TCP, "next"),
	})
	if v == ipv4 {
		c = append(c, get(asm.R0, atIP, asm.Byte), asm.JNE.Imm(asm.R0, 0x45, "next"),
			get(asm.R0, atIP+6, asm.Half), asm.JSet.Imm(asm.R0, onWire(0x3fff), "next"))
	}
	return c
}

// forward sends an arriving packet where its entry leads. Without an entry, it notes the arrival for learn.
func (v version) forward() code {
	miss, end, send := v.name+" miss", v.name+" end", v.name+" send"
	return slices.Concat(
		code{
			asm.LoadMem(asm.R0, skb, skbIfindex, asm.Word), put(atIn, asm.R0, asm.Word),
			get(asm.R0, v.tcp+13, asm.Byte), asm.And.Imm(asm.R0, fin|syn|rst|ack), asm.JNE.Imm(asm.R0, ack, end),
			get(asm.R0, v.ttl, asm.Byte), asm.JLE.Imm(asm.R0, 1, "next"),
		},
		v.frameSize(asm.R8),
		onMap(asm.FnMapLookupElem, v.name, current+v.key),
		code{asm.JEq.Imm(asm.R0, 0, miss), asm.Mov.Reg(found, asm.R0)},
		// Another processor may reuse the entry at any time. So copy first, and then check whose it is.
		move(stack, current, found, 0, atIn),
		same(atIn, atIP-atIn, miss), same(v.key, v.keyBytes(), miss), v.seal(stack, current),
		code{
			asm.LoadMem(asm.R1, found, atSeal, asm.Word), asm.JNE.Reg(asm.R0, asm.R1, miss),
			asm.FnKtimeGetCoarseNs.Call(), get(asm.R1, atExpiry, asm.DWord), asm.JGE.Reg(asm.R0, asm.R1, miss),
			get(asm.R9, atOut, asm.Word), asm.JEq.Imm(asm.R9, 0, "next"),
			get(asm.R0, atSize, asm.Word), asm.JGT.Reg(asm.R8, asm.R0, miss),
			get(asm.R0, atRouted, asm.Word), asm.JEq.Imm(asm.R0, 0, send),
		},
		v.route(),
		label(send, code{asm.Mov.Reg(asm.R1, asm.R9), asm.Mov.Imm(asm.R2, 0), asm.FnRedirect.Call(), asm.Return()}),

		label(miss, arrival()),
		code{put(atSize, asm.R8, asm.Word)},
		move(found, 0, stack, current, entryBytes),
		code{asm.Mov.Imm(asm.R0, noted), asm.StoreMem(skb, skbTCIndex, asm.R0, asm.Word), asm.Ja.Label("next")},

		// The next connection with these ports may be translated or refused.
		label(end, onMap(asm.FnMapLookupElem, v.name, current+v.key)),
		code{asm.JEq.Imm(asm.R0, 0, "next"), asm.Mov.Reg(found, asm.R0)},
		same(atIn, 4, "next"),
		onMap(asm.FnMapDeleteElem, v.name, current+v.key),
		code{asm.Ja.Label("next")},
	)
}

// seal hashes into R0 where an entry leads and for which ports. An entry that is half overwritten has a wrong one.
func (v version) seal(entry asm.Register, at int16) code {
	c := code{asm.LoadMem(asm.R0, entry, at+v.tcp, asm.Word)}
	for _, field := range []int16{atOut, atOutMACs + 2} {
		c = append(c, asm.Mul.Imm32(asm.R0, 0x01000193), // the prime of FNV
			asm.LoadMem(asm.R1, entry, at+field, asm.Word), asm.Xor.Reg32(asm.R0, asm.R1))
	}
	return c
}

// frameSize computes the bytes of the frame, or of each frame that the kernel will split it into.
func (v version) frameSize(to asm.Register) code {
	done := v.name + " size"
	return code{
		asm.LoadMem(asm.R0, skb, skbLen, asm.Word),
		asm.LoadMem(asm.R1, skb, skbGSOSize, asm.Word), asm.JEq.Imm(asm.R1, 0, done),
		get(asm.R0, v.tcp+12, asm.Byte), asm.RSh.Imm(asm.R0, 4), asm.LSh.Imm(asm.R0, 2), // the TCP header
		asm.Add.Imm(asm.R0, int32(v.tcp-atFrame)), asm.Add.Reg(asm.R0, asm.R1),
		asm.Mov.Reg(to, asm.R0).WithSymbol(done),
	}
}

// route lowers the packet's TTL and replaces its MACs, as a router does.
func (v version) route() code {
	c := code{get(asm.R0, v.ttl, asm.Byte), asm.Sub.Imm(asm.R0, 1), put(v.ttl, asm.R0, asm.Byte)}
	if v == ipv4 { // the header's checksum rises by as much (RFC 1624); the result 0xffff becomes 0
		c = append(c, get(asm.R0, atIP+10, asm.Half), asm.Add.Imm(asm.R0, onWire(0x0100)),
			asm.Mov.Reg(asm.R1, asm.R0), asm.Add.Imm(asm.R1, 1), asm.RSh.Imm(asm.R1, 16), asm.Add.Reg(asm.R0, asm.R1),
			put(atIP+10, asm.R0, asm.Half))
	} else { // nothing makes up for the change in the sum that a network card has computed
		c = slices.Concat(c, code{asm.Mov.Imm(asm.R5, unix.BPF_F_RECOMPUTE_CSUM)},
			packetBytes(asm.FnSkbStoreBytes, v.ttl, 1))
	}
	return slices.Concat(c, move(stack, current+atFrame-2, stack, current+atOutMACs-2, 16),
		code{asm.Mov.Imm(asm.R5, 0)}, packetBytes(asm.FnSkbStoreBytes, atFrame, v.key-atFrame),
		code{asm.JNE.Imm(asm.R0, 0, "next")})
}

// learn makes an entry for a packet that leaves after the slow path. The kernel takes a packet from one device
// to the next without a break, so it is the last arrival on this processor. If it waited on the way or was
// translated, the two differ.
func (v version) learn(lifetime time.Duration) code {
	routed, store := v.name+" routed", v.name+" store"
	addr := (v.tcp - v.key) / 2
	return slices.Concat(
		code{asm.LoadMem(asm.R0, skb, skbPriority, asm.Word), asm.JNE.Imm(asm.R0, 0, "next")},
		arrival(),
		same(v.key, v.keyBytes()+8, "next"), // with both sequence numbers
		same(atIP, 4, "next"),               // with the traffic class
		code{
			asm.LoadMem(asm.R0, found, v.ttl, asm.Byte), get(asm.R1, v.ttl, asm.Byte), asm.Sub.Reg(asm.R0, asm.R1),
			asm.StoreMem(found, atRouted, asm.R0, asm.Word),
			asm.JEq.Imm(asm.R0, 1, routed), asm.JNE.Imm(asm.R0, 0, "next"),
		},
		same(atFrame-2, 16, "next"),
		label(routed, move(found, atOutMACs-2, stack, current+atFrame-2, 16)),
		code{asm.LoadImm(asm.R8, int64(oneWay), asm.DWord), asm.StoreImm(found, atOut, 0, asm.Word)},
		// The entry leads to this device only if the other direction has come from it: a bridge
		// sends frames for unknown MACs to all its ports.
		move(stack, spare, found, v.key+addr, addr), move(stack, spare+addr, found, v.key, addr),
		move(stack, spare+2*addr, found, v.tcp+2, 2), move(stack, spare+2*addr+2, found, v.tcp, 2),
		onMap(asm.FnMapLookupElem, v.name, spare),
		code{
			asm.JEq.Imm(asm.R0, 0, store),
			asm.LoadMem(asm.R0, asm.R0, atIn, asm.Word), asm.LoadMem(asm.R1, skb, skbIfindex, asm.Word),
			asm.JNE.Reg(asm.R0, asm.R1, store), asm.StoreMem(found, atOut, asm.R1, asm.Word),
			asm.LoadImm(asm.R8, int64(lifetime), asm.DWord),
		},
		label(store, v.seal(found, 0)),
		code{
			asm.StoreMem(found, atSeal, asm.R0, asm.Word),
			asm.FnKtimeGetCoarseNs.Call(), asm.Add.Reg(asm.R0, asm.R8), asm.StoreMem(found, atExpiry, asm.R0, asm.DWord),
			asm.Mov.Reg(asm.R3, found), asm.Mov.Imm(asm.R4, unix.BPF_ANY),
		},
		onMap(asm.FnMapUpdateElem, v.name, current+v.key),
		code{asm.Ja.Label("next")},
	)
}

// arrival makes found the last arrival on this processor.
func arrival() code {
	return slices.Concat(code{asm.StoreImm(stack, spare, 0, asm.Word)}, onMap(asm.FnMapLookupElem, "arrival", spare),
		code{asm.JEq.Imm(asm.R0, 0, "next"), asm.Mov.Reg(found, asm.R0)})
}

// get reads a field of the current entry.
func get(to asm.Register, at int16, size asm.Size) asm.Instruction {
	return asm.LoadMem(to, stack, current+at, size)
}

// put writes a field of the current entry.
func put(at int16, from asm.Register, size asm.Size) asm.Instruction {
	return asm.StoreMem(stack, current+at, from, size)
}

// same jumps to otherwise unless the current and the found entry agree in n bytes.
func same(at, n int16, otherwise string) (c code) {
	for n > 0 {
		size, bytes := widest(at, n)
		c = append(c, get(asm.R0, at, size), asm.LoadMem(asm.R1, found, at, size), asm.JNE.Reg(asm.R0, asm.R1, otherwise))
		at, n = at+bytes, n-bytes
	}
	return c
}

// move copies n bytes.
func move(to asm.Register, toAt int16, from asm.Register, fromAt, n int16) (c code) {
	for n > 0 {
		size, bytes := widest(toAt|fromAt, n)
		c = append(c, asm.LoadMem(asm.R0, from, fromAt, size), asm.StoreMem(to, toAt, asm.R0, size))
		toAt, fromAt, n = toAt+bytes, fromAt+bytes, n-bytes
	}
	return c
}

// widest returns the largest aligned access within n bytes at an offset.
func widest(at, n int16) (asm.Size, int16) {
	for _, size := range []asm.Size{asm.DWord, asm.Word, asm.Half} {
		if bytes := int16(size.Sizeof()); at%bytes == 0 && bytes <= n {
			return size, bytes
		}
	}
	return asm.Byte, 1
}

// onMap calls a helper with a map and a key on the stack.
func onMap(helper asm.BuiltinFunc, name string, key int16) code {
	return code{asm.Mov.Reg(asm.R2, stack), asm.Add.Imm(asm.R2, int32(key)),
		asm.LoadMapPtr(asm.R1, 0).WithReference(name), helper.Call()}
}

// packetBytes calls a helper that copies n bytes of the headers between the packet and the current entry.
func packetBytes(helper asm.BuiltinFunc, at, n int16) code {
	return code{asm.Mov.Reg(asm.R1, skb), asm.Mov.Imm(asm.R2, int32(at-atFrame)), asm.Mov.Reg(asm.R3, stack),
		asm.Add.Imm(asm.R3, int32(current+at)), asm.Mov.Imm(asm.R4, int32(n)), helper.Call()}
}

func label(name string, c code) code {
	c[0] = c[0].WithSymbol(name)
	return c
}

// onWire returns the number that this processor reads where a packet has n.
func onWire(n uint16) int32 {
	return int32(binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, n)))
}
