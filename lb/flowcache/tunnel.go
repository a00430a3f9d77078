package flowcache

import (
	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"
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
	a.lookUp(asm.R0, tunnelsMap, entry.plus(entryIn), out)
	a.setFlags(fromTunnel)
	a.jump(done)
	a.label(out)
	a.lookUp(asm.R0, tunnelsMap, entry.plus(entryOut), done)
	a.setFlags(toTunnel)
	a.label(done)
}

// encapsulate is a part of forward. It sends a rewritten packet by the NIC if it has a route, and otherwise goes on.
func (a *assembler) encapsulate() {
	offer, done := a.local("offer"), a.local("tunnel")
	a.needFlag(entry, toTunnel, done)
	a.branch(skbLen, asm.Word, asm.JGT, longestFrame, done)
	a.findRoute(entryOut, offer)
	a.adjustRoom(outerLen, unix.BPF_F_ADJ_ROOM_ENCAP_L3_IPV4|unix.BPF_F_ADJ_ROOM_ENCAP_L4_UDP|
		unix.BPF_F_ADJ_ROOM_ENCAP_L2_ETH|ethernetLen<<unix.BPF_ADJ_ROOM_ENCAP_L2_SHIFT, done)
	a.completeOuter()
	a.write(0, route.plus(routeHeader+atFrame), outerLen, 0)
	a.write(outerLen, packet.plus(atFrame), ethernetLen, 0)
	a.redirect(route.plus(routeNIC), direct)

	a.label(offer)
	a.offer(offeredOut)
	a.copy(found(routeTunnel), entry.plus(entryOut), 4)
	a.label(done)
}

// findRoute copies the route that is valid for the packet. tunnel is the entry's field with its interface.
func (a *assembler) findRoute(tunnel int16, otherwise string) {
	a.lookUp(regFound, a.local(routesMap), a.packetKey(), otherwise)
	a.copySealed(route, a.packetKey(), routeBytes, otherwise)
	a.needValid(route, otherwise)
	a.same(route.plus(routeTunnel), entry.plus(tunnel), 4, otherwise)
}

// adjustRoom inserts or removes bytes behind the Ethernet header, or jumps.
func (a *assembler) adjustRoom(bytes int32, flags int64, otherwise string) {
	a.emit(asm.Mov.Reg(asm.R1, regSKB), asm.Mov.Imm(asm.R2, bytes), asm.Mov.Imm(asm.R3, unix.BPF_ADJ_ROOM_MAC),
		asm.LoadImm(asm.R4, flags|unix.BPF_F_ADJ_ROOM_FIXED_GSO, asm.DWord), asm.FnSkbAdjustRoom.Call(),
		asm.JNE.Imm(asm.R0, 0, otherwise))
}

// completeOuter fills in the fields of the route's header that differ between packets. The helper cannot ask for a
// UDP checksum, which is optional over IPv4 (RFC 7348 section 5).
func (a *assembler) completeOuter() {
	header := route.plus(routeHeader)
	a.lengthFrom(atIP)
	a.store(header.plus(atIP+ipLength), asm.R0, asm.Half)
	a.lengthFrom(atUDP)
	a.store(header.plus(atUDPLength), asm.R0, asm.Half)
	a.set(header.plus(atUDPLength+2), 0, asm.Half)
	a.emit(asm.FnGetPrandomU32.Call()) // a router may fragment the packet
	a.store(header.plus(atIP+ipID), asm.R0, asm.Half)

	// As the kernel does, copy the ECN field, but not a congestion mark (RFC 3168 section 9.1.1).
	a.innerECN(asm.R1)
	a.emit(asm.JNE.Imm(asm.R1, congestion, a.local("ecn")), asm.Sub.Imm(asm.R1, 1))
	a.label(a.local("ecn"))
	a.load(asm.R0, header.plus(atIP+ipTOS), asm.Byte)
	a.emit(asm.And.Imm(asm.R0, ^ecnBits), asm.Or.Reg(asm.R0, asm.R1))
	a.store(header.plus(atIP+ipTOS), asm.R0, asm.Byte)

	a.set(header.plus(atIP+ipChecksum), 0, asm.Half)
	for at := int16(atIP); at < atUDP; at += 4 {
		a.load(asm.R1, header.plus(at), asm.Word)
		a.emit(asm.Add.Reg(asm.R0, asm.R1))
	}
	a.fold(3)
	a.emit(asm.Xor.Imm(asm.R0, 0xffff))
	a.store(header.plus(atIP+ipChecksum), asm.R0, asm.Half)
}

// lengthFrom computes in R0 the packet's length from one of its outer headers on, as that header states it.
func (a *assembler) lengthFrom(header int32) {
	a.load(asm.R0, skbLen, asm.Word)
	a.emit(asm.Sub.Imm(asm.R0, header-atFrame), asm.HostTo(asm.BE, asm.R0, asm.Half))
}

func (a *assembler) innerECN(to asm.Register) {
	a.load(to, packet.plus(atIP+ipTOS), asm.Byte)
	if a.version == ipv6 {
		a.emit(asm.RSh.Imm(to, 4))
	}
	a.emit(asm.And.Imm(to, ecnBits))
}

// offerSlot makes regFound point to this processor's offer for the packet's connection.
func (a *assembler) offerSlot() {
	a.lookUpOwn(regFound, offersMap)
	a.hashKey(a.packetKey())
	a.emit(asm.RSh.Imm(asm.R2, 64-offerBits), asm.LSh.Imm(asm.R2, offerShift), asm.Add.Reg(regFound, asm.R2))
}

// offer begins the offer of a packet with an entry, at regFound.
func (a *assembler) offer(kind int32) {
	a.offerSlot()
	a.copy(found(atGeneration), entry.plus(atGeneration), 4)
	a.copy(found(atSize), frameSize, 4)
	a.copy(found(offerKey), a.packetKey(), a.keyBytes()+8) // with both sequence numbers
	a.handOn(kind, found(offerIndex))
}

// findOffer copies the packet's offer to the route on the stack, or jumps.
func (a *assembler) findOffer(otherwise string) {
	a.offerSlot()
	a.same(found(offerIndex), handedOn, 4, otherwise)
	a.same(found(offerKey), a.packetKey(), a.keyBytes()+8, otherwise)
	a.copy(route, found(0), routeBytes)
}

// saveRoute puts the route on the stack into its map.
func (a *assembler) saveRoute() {
	a.finish(a.packetKey(), route, routeBytes)
	a.update(a.local(routesMap), a.packetKey(), route, unix.BPF_ANY)
}

// acceptOffer is a part of forward. The host has accepted the outer header of a packet that leaves the tunnel.
func (a *assembler) acceptOffer() {
	done := a.local("accepted")
	a.needIndex(handedOn, offeredIn, done)
	a.needFlag(entry, fromTunnel, done)
	a.findOffer(done)
	a.copy(route.plus(routeTunnel), skbIfindex, 4)
	a.saveRoute()
	a.label(done)
}

// forInnerTCP is forEach for the frame in a UDP packet, whose headers it also copies to the stack.
func (a *assembler) forInnerTCP(body func()) {
	a.branch(skbProtocol, asm.Word, asm.JNE, onWire(unix.ETH_P_IP), next)
	a.needPlain(next)
	a.readHeaders(outer, 0, outerLen+ethernetLen, next)
	a.needProtocol(ipv4, outer, unix.IPPROTO_UDP, next)
	a.load(asm.R0, outer.plus(atInnerType), asm.Half)
	a.forEach(tcpKinds, outerLen, next, body)
}

// sent saves the header that the kernel has given to an offered packet.
func (a *assembler) sent() {
	a.needIndex(skbTCIndex, offeredOut, next)
	a.copy(handedOn, skbTCIndex, 4)
	a.branch(skbPriority, asm.Word, asm.JNE, 0, next)
	a.forInnerTCP(func() {
		a.findOffer(next)
		a.set(skbTCIndex, 0, asm.Word) // only now: it might have been another program's
		a.needProof()
		a.copy(route.plus(routeNIC), skbIfindex, 4)
		a.copy(route.plus(routeHeader), outer, outerBytes)
		a.saveRoute()
		a.jump(next)
	})
}

// needProof jumps unless the peer in the outer header gets packets without a checksum. It notes that the daemon
// should find that out.
func (a *assembler) needProof() {
	unknown, proven := a.local("unknown"), a.local("proven")
	peer := ipv4.destination(outer.plus(ipv4.key)).addr
	a.lookUp(regFound, peersMap, peer, unknown)
	a.set(found(peerUsed), 1, asm.Byte)
	a.branch(found(peerProven), asm.Byte, asm.JNE, 0, proven)
	a.jump(next)
	a.label(unknown)
	a.clear(argument, peerBytes)
	a.update(peersMap, peer, argument, unix.BPF_NOEXIST)
	a.jump(next)
	a.label(proven)
}

// decap strips the outer header of a packet that has an entry and a route, and forwards it.
//
// It leaves merged packets (GRO) to the kernel. They would keep the tunnel's segmentation flags, which break a virtual
// machine or a tunnel behind the port.
func (a *assembler) decap() {
	a.branch(skbGSOSize, asm.Word, asm.JNE, 0, next)
	a.forInnerTCP(func() {
		offer := a.local("offer")
		a.needUsual(next)
		a.measure(outerLen)
		a.emit(asm.FnKtimeGetCoarseNs.Call(), asm.Mov.Reg(regNow, asm.R0))
		a.lookUp(regFound, a.local(entriesMap), a.packetKey(), next)
		a.needEntry(next, next)
		a.needFlag(entry, confirmed, next)
		a.needFlag(entry, fromTunnel, next)
		a.needPlainOuter()
		a.lookUpOwn(regCPU, cpuMap)
		a.store(argument.plus(8), regFound, asm.DWord)
		a.findRoute(entryIn, offer)
		a.needRouteHeader(offer)
		a.load(regFound, argument.plus(8), asm.DWord)
		a.follow(outerLen)
		a.skipConntrack(next)
		a.countService(outerLen, next)
		a.strip()
		a.rewrite()
		a.redirect(entry.plus(entryOut), direct)

		a.label(offer)
		a.offer(offeredIn)
		a.copy(found(routeNIC), skbIfindex, 4)
		a.copy(found(routeHeader), outer, outerBytes)
		a.jump(next)
	})
}

// needPlainOuter leaves a packet to the kernel if a length is wrong, or if its ECN field must change (RFC 6040).
func (a *assembler) needPlainOuter() {
	a.lengthFrom(atIP)
	a.load(asm.R1, outer.plus(atIP+ipLength), asm.Half)
	a.emit(asm.JNE.Reg(asm.R0, asm.R1, next))
	a.lengthFrom(atUDP)
	a.load(asm.R1, outer.plus(atUDPLength), asm.Half)
	a.emit(asm.JNE.Reg(asm.R0, asm.R1, next))

	a.innerECN(asm.R1)
	a.load(asm.R0, outer.plus(atIP+ipTOS), asm.Byte)
	a.emit(asm.And.Imm(asm.R0, ecnBits), asm.JNE.Reg(asm.R0, asm.R1, next))
}

// needRouteHeader jumps unless the packet has arrived like the one that the host accepted.
func (a *assembler) needRouteHeader(otherwise string) {
	header := route.plus(routeHeader)
	a.same(route.plus(routeNIC), skbIfindex, 4, otherwise)
	a.same(header, outer, linkBytes, otherwise)
	a.sameBits(header.plus(atIP), outer.plus(atIP), ipv4.dscp, otherwise)
	a.same(header.plus(ipv4.ttl), outer.plus(ipv4.ttl), 1, otherwise)
	a.same(header.plus(ipv4.key), outer.plus(ipv4.key), ipv4.keyBytes(), otherwise)
	a.same(header.plus(atVXLAN), outer.plus(atVXLAN), 8, otherwise)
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
