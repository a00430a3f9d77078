package hostfw

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"nodenet/lb/nft"
)

// With br_netfilter, the prerouting chains of IP run inside the bridge. If they change a packet's destination, and the
// route to the new one leads to the same bridge, the kernel switches the frame instead of routing it
// (br_nf_pre_routing_finish). A bridge never sends a frame back by the port that it came from. On a host whose address
// is on a bridge, this drops all translated packets between two machines behind the network card.
//
// Hairpin mode on the card would send the LAN its own broadcasts, and other programs need br_netfilter. So the tables
// nodenet-bridges hide the new destination until the packet has left the bridge. The host then routes it:
//
//	bridge prerouting −1     a frame for this host: priority = inBridge
//	  br_netfilter   −190    first packets: the flag moves to the Ethernet type, since services use the priority
//	                 −100    translation
//	                  500    translated, and the route leads back: former destination, priority = hidden
//	bridge prerouting +1     inBridge is cleared. Without br_netfilter, no chain of IP has seen it
//	ingress of the bridge    hidden: the new destination again, from the connection
//
// No chain reads the packet in between, so its checksums stay as they are.

const bridgesTable = nft.TableName + "-bridges"

// These priorities are no classes of services.
const (
	inBridge = 0x4e4e0001
	hidden   = 0x4e4e0002
)

// flaggedType is the Ethernet type that IEEE 802 reserves for local experiments. It never leaves the host.
const flaggedType = 0x88b5

const inetIngress = 5 // NF_INET_INGRESS, Linux 5.10

// bridgeChains returns the chains of both tables for the bridges that have the host's addresses.
func bridgeChains(bridges []string) []plannedChain {
	if len(bridges) == 0 {
		return nil
	}
	frames := &nftables.Table{Name: bridgesTable, Family: nftables.TableFamilyBridge}
	packets := &nftables.Table{Name: bridgesTable, Family: nftables.TableFamilyINet}
	chain := func(t *nftables.Table, c nft.Chain, rules ...[]expr.Any) plannedChain {
		for _, r := range c.Rules {
			rules = append(rules, nft.Compile(t.Family, r))
		}
		return plannedChain{nft.KernelChain(t, &c), rules}
	}
	prerouting := func(t *nftables.Table, name string, priority int, rules ...nft.Rule) plannedChain {
		return chain(t, nft.Chain{Name: name, Type: "filter", Hook: "prerouting", Priority: priority, Rules: rules})
	}
	inet := func(s ...nft.Stmt) []expr.Any { return nft.Compile(packets.Family, s) }
	is := func(priority uint32) nft.Stmt { return nft.MatchPriority{Mask: nft.AllBits, Value: priority} }

	var save, load, hide, restore [][]expr.Any
	for _, v := range nft.Versions {
		own := [...]uint16{nft.V4: unix.ETH_P_IP, nft.V6: unix.ETH_P_IPV6}[v]
		save = append(save, replaceType(own, flaggedType))
		load = append(load, slices.Concat(ofVersion(v), replaceType(flaggedType, own),
			inet(nft.PutPriority{Class: inBridge})))
		for _, reply := range []bool{false, true} {
			way := nft.MatchReply{Not: !reply}
			hide = append(hide, slices.Concat(inet(is(inBridge), way), translated(),
				inet(nft.MatchReturn{V: v, Marked: true}), setDestination(v, reply, false), inet(nft.PutPriority{Class: hidden})))
			restore = append(restore, slices.Concat(ofVersion(v), inet(way), setDestination(v, !reply, true)))
		}
	}
	var toSave, toHide []nft.Rule
	var ingress []plannedChain
	for _, b := range bridges {
		from := nft.MatchDevice{F: nft.Iif, Pattern: b}
		toSave, toHide = append(toSave, nft.Rule{is(inBridge), from, nft.GoTo("save")}),
			append(toHide, nft.Rule{from, nft.GoTo("hide")})
		c := chain(packets, nft.Chain{Name: "from-" + b, Type: "filter", Device: b, Priority: -1000,
			Rules: []nft.Rule{{is(hidden), nft.PutPriority{}, nft.GoTo("restore")}}})
		c.Hooknum = nftables.ChainHookRef(inetIngress)
		ingress = append(ingress, c)
	}
	known := inet(nft.MatchState{States: nft.Established | nft.Related | nft.Untracked | nft.Invalid}, nft.Accept)
	return append([]plannedChain{
		prerouting(frames, "flag", -1, nft.Rule{nft.MatchReceiver{Host: true}, nft.PutPriority{Class: inBridge}}),
		prerouting(frames, "unflag", 1, nft.Rule{is(inBridge), nft.PutPriority{}}),
		chain(packets, nft.Chain{Name: "save"}, slices.Insert(save, 0, known)...),
		chain(packets, nft.Chain{Name: "hide"}, slices.Concat(load, hide)...),
		chain(packets, nft.Chain{Name: "restore"}, restore...),
		prerouting(packets, "before-nat", -190, toSave...),
		prerouting(packets, "after-nat", 500, toHide...),
	}, ingress...)
}

// ofVersion matches the packets of an IP version.
func ofVersion(v nft.Version) []expr.Any {
	return []expr.Any{&expr.Meta{Key: expr.MetaKeyNFPROTO, Register: 1}, &expr.Cmp{Register: 1, Data: []byte{nfproto[v]}}}
}

// translated matches connections with a translated source or destination.
func translated() []expr.Any {
	const nat = 1<<4 | 1<<5 // IPS_SRC_NAT and IPS_DST_NAT
	none := make([]byte, 4)
	return []expr.Any{&expr.Ct{Key: expr.CtKeySTATUS, Register: 1},
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4, Mask: binaryutil.NativeEndian.PutUint32(nat), Xor: none},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: none}}
}

// replaceType matches frames of an Ethernet type, and gives them another one.
func replaceType(from, to uint16) []expr.Any {
	return []expr.Any{&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseLLHeader, Offset: 12, Len: 2},
		&expr.Cmp{Register: 1, Data: binaryutil.BigEndian.PutUint16(from)},
		&expr.Immediate{Register: 1, Data: binaryutil.BigEndian.PutUint16(to)},
		&expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: 1, Base: expr.PayloadBaseLLHeader,
			Offset: 12, Len: 2}}
}

// setDestination writes an address of the connection into the packet: of its original or its reply direction, the
// destination or the source.
func setDestination(v nft.Version, reply, source bool) []expr.Any {
	read := &expr.Ct{Register: 1, Key: [...]expr.CtKey{nft.V4: expr.CtKeyDSTIP, nft.V6: expr.CtKeyDSTIP6}[v]}
	if source {
		read.Key = [...]expr.CtKey{nft.V4: expr.CtKeySRCIP, nft.V6: expr.CtKeySRCIP6}[v]
	}
	if reply {
		read.Direction = 1
	}
	write := &expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: 1, Base: expr.PayloadBaseNetworkHeader,
		Offset: 16, Len: 4}
	if v == nft.V6 {
		write.Offset, write.Len = 24, 16
	}
	return []expr.Any{read, write}
}

// setBridgeRules makes the kernel hold the tables for these bridges, in one transaction. It returns the tables that
// it has deleted or replaced.
func (k *kernel) setBridgeRules(bridges []string) (deleted []*nftables.Table, _ error) {
	s, err := k.ruleset()
	if err != nil {
		return nil, err
	}
	have := s.where(func(c *chain) bool { return c.Table == bridgesTable })
	if err := unread(have...); err != nil {
		return nil, err
	}
	deleted = k.replaceTables(have, bridgeChains(bridges))
	if err := k.conn.Flush(); err != nil {
		return nil, fmt.Errorf("change the tables %s: %w", bridgesTable, nft.Explain(err))
	}
	return deleted, nil
}

// keepBridgeRules makes the kernel hold these tables. A failure matters only with br_netfilter.
func (b *Keeper) keepBridgeRules(k *kernel, bridges []string) {
	_, err := k.setBridgeRules(bridges)
	if err != nil && (len(bridges) == 0 || !bridgesFiltered()) {
		b.log.Debug("rules for the host's bridges not applied", "err", err)
		err = nil
	}
	b.mu.Lock()
	was := b.switched
	b.bridges, b.switched = bridges, err
	b.mu.Unlock()
	if err != nil && was == nil {
		b.log.Error("rules for the host's bridges not applied", "bridges", bridges, "err", err)
	}
}

// bridgesFiltered reports whether br_netfilter shows the IPv4 packets within bridges to the chains of IP.
func bridgesFiltered() bool {
	value, _ := os.ReadFile("/proc/sys/net/bridge/bridge-nf-call-iptables") // missing without the module
	return strings.TrimSpace(string(value)) == "1"
}
