package nft

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// register returns the number of the register at a four-byte index. The
// kernel reports multiples of four by their old names, so those are used.
func register(i int) uint32 {
	if i%4 == 0 {
		return uint32(unix.NFT_REG_1 + i/4)
	}
	return uint32(unix.NFT_REG32_00 + i)
}

// compiler turns the statements of one rule into expressions.
type compiler struct {
	family nftables.TableFamily
	out    []expr.Any
	only   [len(Versions)]bool // the rule already matches this version only
	arp    bool                // or ARP
}

// Compile returns a rule's expressions. Each case is preceded by what
// `nft --debug=netlink` prints for it.
func Compile(f nftables.TableFamily, r Rule) []expr.Any {
	c := &compiler{family: f}
	c.only[V4], c.only[V6] = f == nftables.TableFamilyIPv4, f == nftables.TableFamilyIPv6
	for _, s := range r {
		c.stmt(s)
	}
	return c.out
}

func (c *compiler) add(e ...expr.Any) { c.out = append(c.out, e...) }

// need restricts the rule to a version before it reads that version's header.
func (c *compiler) need(v Version) {
	if c.only[v] {
		return
	}
	c.only[v] = true
	if c.family == nftables.TableFamilyBridge {
		c.protocol([...]uint16{V4: unix.ETH_P_IP, V6: unix.ETH_P_IPV6}[v])
		return
	}
	// [ meta load nfproto => reg 1 ] [ cmp eq reg 1 0x00000002 ]
	c.add(&expr.Meta{Key: expr.MetaKeyNFPROTO, Register: 1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte{byte(nfproto(v))}})
}

// protocol compares the type of a frame. [ meta load protocol => reg 1 ] [ cmp eq reg 1 0x00000008 ]
func (c *compiler) protocol(ethertype uint16) {
	c.add(&expr.Meta{Key: expr.MetaKeyPROTOCOL, Register: 1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: binaryutil.BigEndian.PutUint16(ethertype)})
}

// nfproto is the number that nf_tables has for a version.
func nfproto(v Version) uint32 {
	return [...]uint32{V4: unix.NFPROTO_IPV4, V6: unix.NFPROTO_IPV6}[v]
}

// header loads an address of the network header.
// [ payload load 4b @ network header + 12 => reg 1 ]
func header(reg uint32, f Field) *expr.Payload {
	p := &expr.Payload{DestRegister: reg, Base: expr.PayloadBaseNetworkHeader, Offset: 12, Len: 4}
	if f.V == V6 {
		p.Offset, p.Len = 8, 16
	}
	if f.ID == FieldDaddr { // after the source's
		p.Offset += p.Len
	}
	return p
}

// load puts fields into registers from the first on.
func (c *compiler) load(fields ...Field) {
	for _, f := range fields {
		if f.versioned() {
			c.need(f.V)
		}
	}
	if slices.ContainsFunc(fields, func(f Field) bool { return f == ArpEther || f == ArpAddr || f == ArpTarget }) &&
		!c.arp {
		c.arp = true
		c.protocol(unix.ETH_P_ARP)
	}
	if c.family == nftables.TableFamilyINet && slices.Contains(fields, EtherSaddr) { // a VPN's packets have no such header
		c.add(&expr.Meta{Key: expr.MetaKeyIIFTYPE, Register: 1},
			&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: binaryutil.NativeEndian.PutUint16(unix.ARPHRD_ETHER)})
	}
	at := 0
	for _, f := range fields {
		reg := register(at)
		at += f.size() / 4
		switch f.ID {
		case FieldSaddr, FieldDaddr:
			c.add(header(reg, f))
		case FieldProto: // [ meta load l4proto => reg 9 ]
			c.add(&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: reg})
		case FieldSport: // [ payload load 2b @ transport header + 0 => reg 10 ]
			c.add(&expr.Payload{DestRegister: reg, Base: expr.PayloadBaseTransportHeader, Offset: 0, Len: 2})
		case FieldDport:
			c.add(&expr.Payload{DestRegister: reg, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2})
		case FieldIif: // [ meta load iifname => reg 1 ]
			c.add(&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: reg})
		case FieldKind:
			const iifkind = 0x1a // NFT_META_IIFKIND
			c.add(&expr.Meta{Key: iifkind, Register: reg})
		case FieldArpEther:
			c.add(&expr.Payload{DestRegister: reg, Base: expr.PayloadBaseNetworkHeader, Offset: 8, Len: 6})
		case FieldArpAddr:
			c.add(&expr.Payload{DestRegister: reg, Base: expr.PayloadBaseNetworkHeader, Offset: 14, Len: 4})
		case FieldArpTarget:
			c.add(&expr.Payload{DestRegister: reg, Base: expr.PayloadBaseNetworkHeader, Offset: 24, Len: 4})
		case FieldSource6:
			c.add(&expr.Payload{DestRegister: reg, Base: expr.PayloadBaseNetworkHeader, Offset: 8, Len: 16})
		case FieldTarget6:
			c.add(&expr.Payload{DestRegister: reg, Base: expr.PayloadBaseTransportHeader, Offset: 8, Len: 16})
		case FieldOif:
			c.add(&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: reg})
		case FieldRouteOif:
			c.add(&expr.Fib{Register: reg, ResultOIFNAME: true, FlagDADDR: true})
		case FieldOrigDaddr: // [ ct load dst_ip => reg 1 , dir original ]
			c.add(&expr.Ct{Key: [...]expr.CtKey{V4: expr.CtKeyDSTIP, V6: expr.CtKeyDSTIP6}[f.V],
				Register: reg, Direction: 0})
		case FieldOrigDport: // [ ct load proto_dst => reg 11 , dir original ]
			c.add(&expr.Ct{Key: expr.CtKeyPROTODST, Register: reg, Direction: 0})
		case FieldHash: // … [ hash reg 11 = jhash(reg 11, 4, 0x6e6f6465) % mod 2 ]
			from := header(reg, Field{ID: FieldSaddr, V: f.V})
			c.add(from, &expr.Hash{SourceRegister: reg, DestRegister: reg, Length: from.Len, Modulus: f.Mod,
				Seed: hashSeed, Type: expr.HashTypeJenkins})
		case FieldPriority: // [ meta load priority => reg 11 ]
			c.add(&expr.Meta{Key: expr.MetaKeyPRIORITY, Register: reg})
		case FieldEther: // [ payload load 6b @ link header + 6 => reg 1 ]
			c.add(&expr.Payload{DestRegister: reg, Base: expr.PayloadBaseLLHeader, Offset: 6, Len: 6})
		case FieldEtherDaddr:
			c.add(&expr.Payload{DestRegister: reg, Base: expr.PayloadBaseLLHeader, Len: 6})
		case FieldSlot: // [ numgen reg 11 = random mod 2 ]
			c.add(&expr.Numgen{Register: reg, Modulus: f.Mod, Type: unix.NFT_NG_RANDOM})
		}
	}
}

// equal compares the first register. [ cmp eq reg 1 0x00003500 ]
func (c *compiler) equal(neg bool, data ...byte) {
	op := expr.CmpOpEq
	if neg {
		op = expr.CmpOpNeq
	}
	c.add(&expr.Cmp{Op: op, Register: 1, Data: data})
}

// within compares the first register with a range.
func (c *compiler) within(first, last []byte) {
	if slices.Equal(first, last) {
		c.equal(false, first...)
		return
	}
	c.add(&expr.Cmp{Op: expr.CmpOpGte, Register: 1, Data: first}, &expr.Cmp{Op: expr.CmpOpLte, Register: 1, Data: last})
}

// mask keeps bits of the first register.
// [ bitwise reg 1 = ( reg 1 & 0x0000f0ff ) ^ 0x00000000 ]
func (c *compiler) mask(m []byte) {
	c.add(&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: uint32(len(m)), Mask: m, Xor: make([]byte, len(m))})
}

// status asks for a bit of enum ip_conntrack_status. [ ct load status => reg 1 ]
func (c *compiler) status(bit uint32, not bool) {
	c.add(&expr.Ct{Key: expr.CtKeySTATUS, Register: 1})
	c.mask(binaryutil.NativeEndian.PutUint32(bit))
	c.equal(!not, 0, 0, 0, 0)
}

// lookup reads a map into the first register. [ lookup reg 1 set svc dreg 1 ]
func (c *compiler) lookup(fields []Field, name string) {
	c.load(fields...)
	c.add(&expr.Lookup{SourceRegister: 1, DestRegister: 1, IsDestRegSet: true, SetName: name})
}

// dynset changes a map whose values are priorities.
func (c *compiler) dynset(fields []Field, d *expr.Dynset) {
	c.load(append(slices.Clip(fields), Priority)...)
	at := 0
	for _, f := range fields {
		at += f.size() / 4
	}
	d.SrcRegKey, d.SrcRegData = register(0), register(at)
	c.add(d)
}

func (c *compiler) stmt(s Stmt) {
	switch s := s.(type) {
	case MatchAddr:
		c.load(s.F)
		if !s.Prefix.IsSingleIP() {
			c.mask(net.CIDRMask(s.Prefix.Bits(), s.Prefix.Addr().BitLen()))
		}
		c.equal(s.Not, s.Prefix.Masked().Addr().AsSlice()...)
	case MatchProto:
		c.load(Proto)
		c.equal(false, s.Proto)
	case MatchPort:
		c.load(s.F)
		c.equal(false, binaryutil.BigEndian.PutUint16(s.Port)...)
	case MatchPortBelow:
		c.load(s.F)
		op := expr.CmpOpLt
		if s.Not {
			op = expr.CmpOpGte
		}
		c.add(&expr.Cmp{Op: op, Register: 1, Data: binaryutil.BigEndian.PutUint16(s.Port)})
	case MatchVNI: // [ payload load 3b @ transport header + 12 => reg 1 ]
		c.add(&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 12, Len: 3})
		c.within(binaryutil.BigEndian.PutUint32(s.First)[1:], binaryutil.BigEndian.PutUint32(s.Last)[1:])
	case MatchICMP: // [ payload load 1b @ transport header + 0 => reg 1 ] [ cmp gte reg 1 0x0b ] [ cmp lte reg 1 0x0c ]
		c.need(s.V)
		c.stmt(MatchProto{ICMPOf(s.V)})
		c.add(&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 0, Len: 1})
		c.within([]byte{s.First}, []byte{s.Last})
	case MatchFragment:
		c.need(s.V)
		if s.V == V6 { // [ exthdr load ipv6 1b @ 44 + 0 present => reg 1 ]
			c.add(&expr.Exthdr{DestRegister: 1, Type: unix.IPPROTO_FRAGMENT, Len: 1, Op: expr.ExthdrOpIpv6,
				Flags: unix.NFT_EXTHDR_F_PRESENT})
			c.equal(false, 1)
			return
		}
		// More fragments, or an offset (RFC 791): [ payload load 2b @ network header + 6 => reg 1 ]
		c.add(&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: 6, Len: 2})
		c.mask([]byte{0x3f, 0xff})
		c.equal(true, 0, 0)
	case MatchVersion:
		c.need(s.V)
	case MatchIPv6:
		c.need(V6)
	case MatchLocal: // [ fib daddr type => reg 1 ] [ cmp eq reg 1 0x00000002 ]
		c.add(&expr.Fib{Register: 1, ResultADDRTYPE: true, FlagDADDR: s.F.ID == FieldDaddr,
			FlagSADDR: s.F.ID == FieldSaddr})
		c.equal(false, binaryutil.NativeEndian.PutUint32(unix.RTN_LOCAL)...)
	case MatchReturn: // [ fib daddr . iif oif present => reg 1 ] [ cmp eq reg 1 0x01 ]
		c.need(s.V)
		c.add(&expr.Fib{Register: 1, ResultOIF: true, FlagDADDR: true, FlagMARK: s.Marked, FlagIIF: true, FlagPRESENT: true})
		c.equal(false, 1)
	case MatchDNAT:
		c.status(1<<5, false) // IPS_DST_NAT
	case MatchHelper:
		c.status(1<<13, false) // IPS_HELPER
	case MatchAssured:
		c.status(1<<2, s.Not) // IPS_ASSURED
	case MatchState: // [ ct load state => reg 1 ]
		var bits uint32
		for i, bit := range []uint32{expr.CtStateBitINVALID, expr.CtStateBitESTABLISHED, expr.CtStateBitRELATED,
			expr.CtStateBitUNTRACKED} {
			if s.States&(1<<i) != 0 {
				bits |= bit
			}
		}
		c.add(&expr.Ct{Key: expr.CtKeySTATE, Register: 1})
		c.mask(binaryutil.NativeEndian.PutUint32(bits))
		c.equal(true, 0, 0, 0, 0)
	case MatchReply: // [ ct load direction => reg 1 ] [ cmp eq reg 1 0x01 ]
		c.add(&expr.Ct{Key: expr.CtKeyDIRECTION, Register: 1})
		c.equal(false, map[bool]byte{false: expr.CtDirReply, true: expr.CtDirOriginal}[s.Not])
	case MatchMark: // [ ct load mark => reg 1 ]
		if s.Packet {
			c.add(&expr.Meta{Key: expr.MetaKeyMARK, Register: 1})
		} else {
			c.add(&expr.Ct{Key: expr.CtKeyMARK, Register: 1})
		}
		c.mask(binaryutil.NativeEndian.PutUint32(s.Bits))
		c.equal(!s.Not, 0, 0, 0, 0)
	case SetMark: // [ bitwise reg 1 = ( reg 1 & 0xfeffffff ) ^ 0x01000000 ] [ ct set mark with reg 1 ]
		var load, store expr.Any = &expr.Meta{Key: expr.MetaKeyMARK, Register: 1},
			&expr.Meta{Key: expr.MetaKeyMARK, SourceRegister: true, Register: 1}
		if s.Conn {
			load, store = &expr.Ct{Key: expr.CtKeyMARK, Register: 1},
				&expr.Ct{Key: expr.CtKeyMARK, SourceRegister: true, Register: 1}
		}
		set := s.Bits
		if s.Clear {
			set = 0
		}
		c.add(load, &expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4,
			Mask: binaryutil.NativeEndian.PutUint32(^s.Bits), Xor: binaryutil.NativeEndian.PutUint32(set)}, store)
	case MatchSyn: // [ payload load 1b @ transport header + 13 => reg 1 ] …
		const syn, rst = 1 << 1, 1 << 2
		c.add(&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 13, Len: 1})
		c.mask([]byte{syn | rst})
		c.equal(s.Not, syn)
	case MatchRefusal:
		c.refusal()
	case MatchDevice:
		c.device(s.F, s.Not, s.Pattern)
	case MatchClosing:
		c.anyFlag(tcpFIN | tcpRST)
	case MatchPush:
		c.anyFlag(tcpFIN | tcpPSH)
	case MatchLonger:
		c.longer(s)
	case Forget:
		c.forget(s)
	case DNATPort:
		c.dnatPort(s)
	case MatchTTL:
		c.matchTTL(s)
	case SetTTL:
		c.setTTL(s)
	case Duplicate:
		c.duplicate(s)
	case Reply:
		c.add(s.exprs()...)
	case Offload: // [ ct load status => reg 1 ] … [ flow_offload established ]
		const assured, translated = 1 << 2, 1<<4 | 1<<5 // IPS_ASSURED, IPS_SRC_NAT and IPS_DST_NAT
		c.add(&expr.Ct{Key: expr.CtKeySTATUS, Register: 1})
		c.mask(binaryutil.NativeEndian.PutUint32(assured | translated))
		c.equal(false, binaryutil.NativeEndian.PutUint32(assured)...)
		c.add(&expr.FlowOffload{Name: s.Flowtable})
	case MatchGroup:
		c.add(&expr.Meta{Key: expr.MetaKeyIIFGROUP, Register: 1})
		c.equal(s.Not, binaryutil.NativeEndian.PutUint32(s.Group)...)
	case MatchTagged:
		c.protocol(map[bool]uint16{false: unix.ETH_P_8021Q, true: unix.ETH_P_8021AD}[s.Provider])
	case MatchReceiver: // [ meta load pkttype => reg 1 ] [ cmp eq reg 1 0x03 ]
		c.add(&expr.Meta{Key: expr.MetaKeyPKTTYPE, Register: 1})
		c.equal(false, map[bool]byte{false: unix.PACKET_OTHERHOST, true: unix.PACKET_HOST}[s.Host])
	case MatchSet: // [ lookup reg 1 set vips 0x0 ]
		c.load(s.Fields...)
		c.add(&expr.Lookup{SourceRegister: 1, SetName: s.Set, Invert: s.Not})
	case SetPriority: // [ meta set priority with reg 1 ]
		c.lookup(s.Fields, s.Map)
		c.add(&expr.Meta{Key: expr.MetaKeyPRIORITY, SourceRegister: true, Register: 1})
	case PutPriority: // [ immediate reg 1 0x00000000 ] [ meta set priority with reg 1 ]
		c.add(&expr.Immediate{Register: 1, Data: Key(nil).Host(s.Class)},
			&expr.Meta{Key: expr.MetaKeyPRIORITY, SourceRegister: true, Register: 1})
	case MatchPriority: // [ meta load priority => reg 1 ]
		c.load(Priority)
		if s.Mask != AllBits {
			c.mask(Key(nil).Host(s.Mask))
		}
		c.equal(false, Key(nil).Host(s.Value)...)
	case Learn: // [ dynset update reg_key 1 set aff sreg_data 2 timeout 10800000ms ]
		c.dynset(s.Fields, &expr.Dynset{SetName: s.Map, Operation: uint32(unix.NFT_DYNSET_OP_UPDATE),
			Timeout: time.Duration(s.Seconds) * time.Second})
	case Unlearn: // [ dynset delete reg_key 1 set aff sreg_data 2 ]
		const opDelete = 2 // NFT_DYNSET_OP_DELETE
		c.dynset(s.Fields, &expr.Dynset{SetName: s.Map, Operation: opDelete})
	case Note: // [ dynset update reg_key 1 set first6 timeout 600000ms ]
		c.load(s.Fields...)
		c.add(&expr.Dynset{SetName: s.Set, Operation: uint32(unix.NFT_DYNSET_OP_UPDATE), SrcRegKey: register(0),
			Timeout: time.Duration(s.Seconds) * time.Second})
	case Vmap: // [ meta load priority => reg 1 ] [ lookup reg 1 set bkt dreg 0 ]
		c.load(s.F)
		c.add(&expr.Lookup{SourceRegister: 1, DestRegister: unix.NFT_REG_VERDICT, IsDestRegSet: true, SetName: s.Map})
	case DNATMap: // [ nat dnat ip addr_min reg 1 proto_min reg 9 ]
		c.need(s.V) // before the lookup: it uses the first register too
		c.lookup(s.Fields, s.Map)
		nat := &expr.NAT{Type: expr.NATTypeDestNAT, Family: nfproto(s.V), RegAddrMin: register(0),
			RegAddrMax: register(0)}
		if !s.KeepPort {
			nat.RegProtoMin = register(AddrKind(s.V).Size() / 4)
			nat.RegProtoMax, nat.Specified = nat.RegProtoMin, true
		}
		c.add(nat)
	case DNATAddr: // [ immediate reg 1 0x0a00600a ] [ nat dnat ip addr_min reg 1 ]
		v := VersionOf(s.Addr)
		c.need(v)
		c.add(&expr.Immediate{Register: 1, Data: s.Addr.AsSlice()},
			&expr.NAT{Type: expr.NATTypeDestNAT, Family: nfproto(v), RegAddrMin: 1, RegAddrMax: 1})
	case SNATAddr: // [ immediate reg 1 0x080000c0 ] [ nat snat ip addr_min reg 1 ]
		v := VersionOf(s.Addr)
		c.need(v)
		c.add(&expr.Immediate{Register: 1, Data: s.Addr.AsSlice()},
			&expr.NAT{Type: expr.NATTypeSourceNAT, Family: nfproto(v), RegAddrMin: 1, RegAddrMax: 1})
	case Masquerade: // [ masq flags 0x10 ]
		c.add(&expr.Masq{FullyRandom: true})
	case Reject:
		if s.Reset {
			c.add(&expr.Reject{Type: unix.NFT_REJECT_TCP_RST})
			return
		}
		if s.AnyVersion {
			c.add(&expr.Reject{Type: unix.NFT_REJECT_ICMPX_UNREACH, Code: unix.NFT_REJECT_ICMPX_PORT_UNREACH})
			return
		}
		c.need(s.V)
		// Port, protocol or host unreachable: RFC 792, RFC 4443 §3.1.
		code := [...]uint8{V4: 3, V6: 4}[s.V]
		if s.Protocol {
			code = 2
		}
		if s.Host {
			code = [...]uint8{V4: 1, V6: 0}[s.V]
		}
		c.add(&expr.Reject{Type: unix.NFT_REJECT_ICMP_UNREACH, Code: code})
	case While:
	case SetHops: // [ immediate reg 1 0x000000c8 ] [ payload write reg 1 => 1b @ network header + 8 csum_type 1 csum_off 10 ]
		c.need(s.V)
		write := &expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: 1, Base: expr.PayloadBaseNetworkHeader,
			Offset: [...]uint32{V4: 8, V6: 7}[s.V], Len: 1}
		if s.V == V4 {
			write.CsumType = expr.CsumTypeInet
			write.CsumOffset = 10
		}
		c.add(&expr.Immediate{Register: 1, Data: []byte{s.Hops}}, write)
	case Notrack:
		c.add(&expr.Notrack{})
	case Lift: // [ payload write reg 1 => 6b @ link header + 0 ] [ meta set pkttype with reg 1 ]
		c.lookup(s.Fields, s.Map)
		c.add(&expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: 1, Base: expr.PayloadBaseLLHeader,
			Offset: 0, Len: 6},
			&expr.Immediate{Register: 1, Data: []byte{unix.PACKET_HOST}},
			&expr.Meta{Key: expr.MetaKeyPKTTYPE, SourceRegister: true, Register: 1})
	case Answer:
		c.answer(s)
	case CountIn:
		c.countIn(s)
	case SetTrace: // [ immediate reg 1 0x00000001 ] [ meta set nftrace with reg 1 ]
		c.add(&expr.Immediate{Register: 1, Data: []byte{1}},
			&expr.Meta{Key: expr.MetaKeyNFTRACE, SourceRegister: true, Register: 1})
	case Count:
		c.add(&expr.Counter{})
	case ClampMSS:
		// [ rt load tcpmss => reg 1 ] [ byteorder reg 1 = hton(reg 1, 2, 2) ]
		// [ exthdr write tcpopt reg 1 => 2b @ 2 + 2 ]
		const maxseg = 2 // the option's kind
		if s.Size != 0 {
			c.add(&expr.Immediate{Register: 1, Data: binaryutil.BigEndian.PutUint16(s.Size)})
		} else {
			c.add(&expr.Rt{Register: 1, Key: expr.RtTCPMSS},
				&expr.Byteorder{SourceRegister: 1, DestRegister: 1, Op: unix.NFT_BYTEORDER_HTON, Len: 2, Size: 2})
		}
		c.add(&expr.Exthdr{SourceRegister: 1, Type: maxseg, Offset: 2, Len: 2, Op: expr.ExthdrOpTcpopt})
	case Do:
		c.add(&expr.Verdict{Kind: verdicts[s.Verb], Chain: s.Chain})
	default:
		panic(fmt.Sprintf("nft: no compilation of %T", s)) // a statement type was added without its case
	}
}

var verdicts = map[string]expr.VerdictKind{
	"accept": expr.VerdictAccept, "drop": expr.VerdictDrop, "return": expr.VerdictReturn, "jump": expr.VerdictJump,
	"goto": expr.VerdictGoto,
}

// describeRule prints expressions in a form to compare: their netlink
// encoding, but for set IDs, which mean something only inside a transaction.
func describeRule(f nftables.TableFamily, es []expr.Any) string {
	d := ""
	for _, e := range es {
		switch l := e.(type) {
		case *expr.Lookup:
			c := *l
			c.SetID = 0
			e = &c
		case *expr.Dynset: // the library does not read the register of the value
			c := *l
			c.SetID, c.SrcRegData = 0, 0
			e = &c
		case *expr.Rt, *expr.Byteorder: // nor these at all; what follows them is read
			continue
		}
		if _, ok := e.(*expr.Counter); ok {
			e = &expr.Counter{} // whatever it has counted
		}
		b, err := expr.Marshal(byte(f), e)
		if err != nil {
			return d + "?" + err.Error()
		}
		d += fmt.Sprintf("%x,", b)
	}
	return d + ";"
}

func (c *compiler) refusal() {
	const rst, ack = 1 << 2, 1 << 4
	c.add(&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 13, Len: 1})
	c.equal(false, rst|ack)
	c.add(&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 4, Len: 4})
	c.equal(false, 0, 0, 0, 0)
}

// device compares the name of a device. A trailing "*" matches any rest.
func (c *compiler) device(f Field, not bool, pattern string) {
	name, prefix := strings.CutSuffix(pattern, "*")
	data := []byte(name)
	if !prefix {
		data = append(data, make([]byte, 16-len(data))...)
	}
	c.load(f)
	c.equal(not, data...)
}
