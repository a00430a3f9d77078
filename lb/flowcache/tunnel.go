package flowcache

import (
	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/bpfasm"
)

// With a fast tunnel, the programs also add and strip the header of VXLAN:
//
//	port ─► forward ── route ─────────────────────────────────► NIC
//	           └─ none: offer ─► tunnel ─► host's rules ─► sent ─┘
//
//	NIC ─► decap ── route ───────────────────────────────────► port
//	         └─ none: offer ─► host's rules ─► tunnel ─► forward ─┘
//
// A route is the outer header of a packet of this very connection that has passed the host's rules. It lasts as long
// as an entry. Only TCP connections with an entry get one, so all others cost the kernel what they did.

const (
	ecnBits    = 3
	congestion = 3 // CE; ECT(0) is one less (RFC 3168 section 5)

	// The outer IPv4 header must be able to state the length.
	longestFrame = 0xffff - (outerLen - ethernetLen)
)

// learnTunnel notes in a new entry whether its packets arrive or leave by a tunnel that they may bypass.
func (a *assembler) learnTunnel() {
	out, done := a.local("out"), a.local("tunnelled")
	a.LookUp(asm.R0, tunnelsMap, entry.Plus(entryIn), out)
	a.setFlags(fromTunnel)
	a.Jump(done)
	a.Label(out)
	a.LookUp(asm.R0, tunnelsMap, entry.Plus(entryOut), done)
	a.setFlags(toTunnel)
	a.Label(done)
}

// encapsulate is a part of forward. It sends a rewritten packet by the NIC if it has a route, and otherwise goes on.
func (a *assembler) encapsulate() {
	offer, done := a.local("offer"), a.local("tunnel")
	a.needFlag(entry, toTunnel, done)
	a.Branch(skbLen, asm.Word, asm.JGT, longestFrame, done)
	a.findRoute(entryOut, offer)
	a.adjustRoom(outerLen, unix.BPF_F_ADJ_ROOM_ENCAP_L3_IPV4|unix.BPF_F_ADJ_ROOM_ENCAP_L4_UDP|
		unix.BPF_F_ADJ_ROOM_ENCAP_L2_ETH|ethernetLen<<unix.BPF_ADJ_ROOM_ENCAP_L2_SHIFT, done)
	a.completeOuter()
	a.write(0, route.Plus(routeHeader+atFrame), outerLen, 0)
	a.write(outerLen, packet.Plus(atFrame), ethernetLen, 0)
	a.redirect(route.Plus(routeNIC), direct)

	a.Label(offer)
	a.offer(offeredOut)
	a.Copy(found(routeTunnel), entry.Plus(entryOut), 4)
	a.Label(done)
}

// findRoute copies the route that is valid for the packet. tunnel is the entry's field with its interface.
func (a *assembler) findRoute(tunnel int16, otherwise string) {
	a.LookUp(regFound, a.local(routesMap), a.packetKey(), otherwise)
	a.copySealed(route, a.packetKey(), routeBytes, otherwise)
	a.needValid(route, otherwise)
	a.Same(route.Plus(routeTunnel), entry.Plus(tunnel), 4, otherwise)
}

// adjustRoom inserts or removes bytes behind the Ethernet header, or jumps.
func (a *assembler) adjustRoom(bytes int32, flags int64, otherwise string) {
	a.Emit(asm.Mov.Reg(asm.R1, regSKB), asm.Mov.Imm(asm.R2, bytes), asm.Mov.Imm(asm.R3, unix.BPF_ADJ_ROOM_MAC),
		asm.LoadImm(asm.R4, flags|unix.BPF_F_ADJ_ROOM_FIXED_GSO, asm.DWord), asm.FnSkbAdjustRoom.Call(),
		asm.JNE.Imm(asm.R0, 0, otherwise))
}

// completeOuter fills in the fields of the route's header that differ between packets. The helper cannot ask for a
// UDP checksum, which is optional over IPv4 (RFC 7348 section 5).
func (a *assembler) completeOuter() {
	header := route.Plus(routeHeader)
	a.lengthFrom(atIP)
	a.Store(header.Plus(atIP+ipLength), asm.R0, asm.Half)
	a.lengthFrom(atUDP)
	a.Store(header.Plus(atUDPLength), asm.R0, asm.Half)
	a.Set(header.Plus(atUDPLength+2), 0, asm.Half)
	a.Emit(asm.FnGetPrandomU32.Call()) // a router may fragment the packet
	a.Store(header.Plus(atIP+ipID), asm.R0, asm.Half)

	// As the kernel does, copy the ECN field, but not a congestion mark (RFC 3168 section 9.1.1).
	a.innerECN(asm.R1)
	a.Emit(asm.JNE.Imm(asm.R1, congestion, a.local("ecn")), asm.Sub.Imm(asm.R1, 1))
	a.Label(a.local("ecn"))
	a.Load(asm.R0, header.Plus(atIP+ipTOS), asm.Byte)
	a.Emit(asm.And.Imm(asm.R0, ^ecnBits), asm.Or.Reg(asm.R0, asm.R1))
	a.Store(header.Plus(atIP+ipTOS), asm.R0, asm.Byte)

	a.Set(header.Plus(atIP+ipChecksum), 0, asm.Half)
	for at := int16(atIP); at < atUDP; at += 4 {
		a.Load(asm.R1, header.Plus(at), asm.Word)
		a.Emit(asm.Add.Reg(asm.R0, asm.R1))
	}
	a.fold(3)
	a.Emit(asm.Xor.Imm(asm.R0, 0xffff))
	a.Store(header.Plus(atIP+ipChecksum), asm.R0, asm.Half)
}

// lengthFrom computes in R0 the packet's length from one of its outer headers on, as that header states it.
func (a *assembler) lengthFrom(header int32) {
	a.Load(asm.R0, skbLen, asm.Word)
	a.Emit(asm.Sub.Imm(asm.R0, header-atFrame), asm.HostTo(asm.BE, asm.R0, asm.Half))
}

func (a *assembler) innerECN(to asm.Register) {
	a.Load(to, packet.Plus(atIP+ipTOS), asm.Byte)
	if a.version == ipv6 {
		a.Emit(asm.RSh.Imm(to, 4))
	}
	a.Emit(asm.And.Imm(to, ecnBits))
}

// offerSlot makes regFound point to this processor's offer for the packet's connection.
func (a *assembler) offerSlot() {
	a.lookUpOwn(regFound, offersMap)
	a.hashKey(a.packetKey())
	a.Emit(asm.RSh.Imm(asm.R2, 64-offerBits), asm.LSh.Imm(asm.R2, offerShift), asm.Add.Reg(regFound, asm.R2))
}

// offer begins the offer of a packet with an entry, at regFound.
func (a *assembler) offer(kind int32) {
	a.offerSlot()
	a.Copy(found(atGeneration), entry.Plus(atGeneration), 4)
	a.Copy(found(atSize), frameSize, 4)
	a.Copy(found(offerKey), a.packetKey(), a.keyBytes()+8) // with both sequence numbers
	a.handOn(kind, found(offerIndex))
}

// findOffer copies the packet's offer to the route on the stack, or jumps.
func (a *assembler) findOffer(otherwise string) {
	a.offerSlot()
	a.Same(found(offerIndex), handedOn, 4, otherwise)
	a.Same(found(offerKey), a.packetKey(), a.keyBytes()+8, otherwise)
	a.Copy(route, found(0), routeBytes)
}

// saveRoute puts the route on the stack into its map.
func (a *assembler) saveRoute() {
	a.finish(a.packetKey(), route, routeBytes)
	a.Update(a.local(routesMap), a.packetKey(), route, unix.BPF_ANY)
}

// acceptOffer is a part of forward. The host has accepted the outer header of a packet that leaves the tunnel.
func (a *assembler) acceptOffer() {
	done := a.local("accepted")
	a.needIndex(handedOn, offeredIn, done)
	a.needFlag(entry, fromTunnel, done)
	a.findOffer(done)
	a.Copy(route.Plus(routeTunnel), skbIfindex, 4)
	a.saveRoute()
	a.Label(done)
}

// forInnerTCP is forEach for the frame in a UDP packet, whose headers it also copies to the stack.
func (a *assembler) forInnerTCP(body func()) {
	a.Branch(skbProtocol, asm.Word, asm.JNE, bpfasm.OnWire(unix.ETH_P_IP), next)
	a.needPlain(next)
	a.readHeaders(outer, 0, outerLen+ethernetLen, next)
	a.needProtocol(ipv4, outer, unix.IPPROTO_UDP, next)
	a.Load(asm.R0, outer.Plus(atInnerType), asm.Half)
	a.forEach(tcpKinds, outerLen, next, body)
}

// sent saves the header that the kernel has given to an offered packet.
func (a *assembler) sent() {
	a.needIndex(skbTCIndex, offeredOut, next)
	a.Copy(handedOn, skbTCIndex, 4)
	a.Branch(skbPriority, asm.Word, asm.JNE, 0, next)
	a.forInnerTCP(func() {
		a.findOffer(next)
		a.Set(skbTCIndex, 0, asm.Word) // only now: it might have been another program's
		a.needProof()
		a.Copy(route.Plus(routeNIC), skbIfindex, 4)
		a.Copy(route.Plus(routeHeader), outer, outerBytes)
		a.saveRoute()
		a.Jump(next)
	})
}

// needProof jumps unless the peer in the outer header gets packets without a checksum. It notes that the daemon
// should find that out.
func (a *assembler) needProof() {
	unknown := a.local("unknown")
	proven := a.local("proven")
	peer := ipv4.destination(outer.Plus(ipv4.key)).addr
	a.LookUp(regFound, peersMap, peer, unknown)
	a.Set(found(peerUsed), 1, asm.Byte)
	a.Branch(found(peerProven), asm.Byte, asm.JNE, 0, proven)
	a.Jump(next)
	a.Label(unknown)
	a.Clear(argument, peerBytes)
	a.Update(peersMap, peer, argument, unix.BPF_NOEXIST)
	a.Jump(next)
	a.Label(proven)
}

// decap strips the outer header of a packet that has an entry and a route, and forwards it.
//
// It leaves merged packets (GRO) to the kernel. They would keep the tunnel's segmentation flags, which break a virtual
// machine or a tunnel behind the port.
func (a *assembler) decap() {
	a.Branch(skbGSOSize, asm.Word, asm.JNE, 0, next)
	a.forInnerTCP(func() {
		offer := a.local("offer")
		a.needUsual(next)
		a.measure(outerLen)
		a.Emit(asm.FnKtimeGetCoarseNs.Call(), asm.Mov.Reg(regNow, asm.R0))
		a.LookUp(regFound, a.local(entriesMap), a.packetKey(), next)
		a.needEntry(next, next)
		a.needFlag(entry, confirmed, next)
		a.needFlag(entry, fromTunnel, next)
		a.needPlainOuter()
		a.lookUpOwn(regCPU, cpuMap)
		a.Store(argument.Plus(8), regFound, asm.DWord)
		a.findRoute(entryIn, offer)
		a.needRouteHeader(offer)
		a.Load(regFound, argument.Plus(8), asm.DWord)
		a.follow(outerLen)
		a.skipConntrack(next)
		a.countService(outerLen, next)
		a.strip()
		a.rewrite()
		a.redirect(entry.Plus(entryOut), direct)

		a.Label(offer)
		a.offer(offeredIn)
		a.Copy(found(routeNIC), skbIfindex, 4)
		a.Copy(found(routeHeader), outer, outerBytes)
		a.Jump(next)
	})
}

// needPlainOuter leaves a packet to the kernel if a length is wrong, or if its ECN field must change (RFC 6040).
func (a *assembler) needPlainOuter() {
	a.lengthFrom(atIP)
	a.Load(asm.R1, outer.Plus(atIP+ipLength), asm.Half)
	a.Emit(asm.JNE.Reg(asm.R0, asm.R1, next))
	a.lengthFrom(atUDP)
	a.Load(asm.R1, outer.Plus(atUDPLength), asm.Half)
	a.Emit(asm.JNE.Reg(asm.R0, asm.R1, next))

	a.innerECN(asm.R1)
	a.Load(asm.R0, outer.Plus(atIP+ipTOS), asm.Byte)
	a.Emit(asm.And.Imm(asm.R0, ecnBits), asm.JNE.Reg(asm.R0, asm.R1, next))
}

// needRouteHeader jumps unless the packet has arrived like the one that the host accepted.
func (a *assembler) needRouteHeader(otherwise string) {
	header := route.Plus(routeHeader)
	a.Same(route.Plus(routeNIC), skbIfindex, 4, otherwise)
	a.Same(header, outer, linkBytes, otherwise)
	a.sameBits(header.Plus(atIP), outer.Plus(atIP), ipv4.dscp, otherwise)
	a.Same(header.Plus(ipv4.ttl), outer.Plus(ipv4.ttl), 1, otherwise)
	a.Same(header.Plus(ipv4.key), outer.Plus(ipv4.key), ipv4.keyBytes(), otherwise)
	a.Same(header.Plus(atVXLAN), outer.Plus(atVXLAN), 8, otherwise)
}

// strip removes the outer headers. The helper also voids a NIC's verdict on the checksums, so the workload checks its
// own.
func (a *assembler) strip() {
	var flags int64
	if a.version == ipv6 {
		flags = unix.BPF_F_ADJ_ROOM_DECAP_L3_IPV6
	}
	a.adjustRoom(-outerLen, flags, next)
}
