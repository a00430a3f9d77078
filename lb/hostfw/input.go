package hostfw

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"
)

// InputDrop is a base chain of another program for packets to this host. It
// drops packets by default, and no rule of its table names the ports.
type InputDrop struct {
	ForeignChain
	Ports []Port
}

// Fix returns the command that lets packets of a host, or of a network, in to the first port.
func (d InputDrop) Fix(of netip.Prefix) string {
	p, family, version, iptables := d.Ports[0], "ip", "ipv4", "iptables"
	from := strings.TrimSuffix(of.String(), fmt.Sprint("/", of.Addr().BitLen()))
	if of.Addr().Is6() {
		family, version, iptables = "ip6", "ipv6", "ip6tables"
	}
	switch {
	case d.Firewall == UFW:
		return fmt.Sprintf("ufw allow proto %s from %s to any port %d", p.Proto, from, p.Number)
	case d.Firewall == Firewalld:
		return fmt.Sprintf("firewall-cmd --permanent --add-rich-rule='rule family=%s source address=%s port port=%d "+
			"protocol=%s accept'; firewall-cmd --reload", version, from, p.Number, p.Proto)
	case d.Family != "inet" && d.Table == "filter" && d.Chain == "INPUT":
		return fmt.Sprintf("%s -I INPUT -s %s -p %s --dport %d -j ACCEPT", iptables, from, p.Proto, p.Number)
	}
	return fmt.Sprintf("nft insert rule %s %s saddr %s %s dport %d accept", d.ForeignChain, family, from, p.Proto,
		p.Number)
}

// FixAll returns the commands that let packets of some networks in to all ports; empty: the chain sees none of them.
func (d InputDrop) FixAll(of []netip.Prefix) string {
	const reload = "; firewall-cmd --reload"
	var out []string
	end := ""
	for _, from := range of {
		if d.Family != "inet" && d.only6() != from.Addr().Is6() {
			continue
		}
		for i := range d.Ports {
			command, reloads := strings.CutSuffix(InputDrop{d.ForeignChain, d.Ports[i:]}.Fix(from), reload)
			if out = append(out, command); reloads {
				end = reload
			}
		}
	}
	return strings.Join(out, "; ") + end
}

// Port is a port with its protocol.
type Port struct {
	Proto  string // "tcp" or "udp"
	Number uint16
}

func (p Port) String() string { return fmt.Sprintf("%d/%s", p.Number, p.Proto) }

// InputDrops finds chains of other programs that drop packets to the given ports
// of this host. A table with a rule for a port, alone, in a set or within a
// range, counts as one that accepts it. It opens a netlink socket in the calling
// thread's network namespace.
func InputDrops(ports []Port) ([]InputDrop, error) {
	k, err := openKernel()
	if err != nil {
		return nil, err
	}
	defer func() { _ = k.Close() }()
	return k.inputDrops(ports)
}

func (k *kernel) inputDrops(ports []Port) ([]InputDrop, error) {
	chains, err := k.dropping(nftables.ChainHookInput)
	if err != nil {
		return nil, err
	}
	var out []InputDrop
	for _, c := range chains {
		left := slices.Clone(ports)
		for _, r := range c.rules {
			named, err := k.portsOf(r)
			if err != nil {
				return nil, err
			}
			left = withoutPorts(left, named)
		}
		if len(left) > 0 {
			out = append(out, InputDrop{c.ForeignChain, left})
		}
	}
	return out, nil
}

// withoutPorts deletes the ports that are in some ranges.
func withoutPorts(ports []Port, ranges [][2]uint16) []Port {
	return slices.DeleteFunc(ports, func(p Port) bool {
		return slices.ContainsFunc(ranges, func(s [2]uint16) bool { return s[0] <= p.Number && p.Number <= s[1] })
	})
}

// portsOf collects the ranges of ports that a rule compares with: two bytes in
// network order in nftables' own expressions, in host order in the matches of
// iptables.
func (k *kernel) portsOf(r *nftables.Rule) ([][2]uint16, error) {
	var out [][2]uint16
	one := func(b []byte) {
		if len(b) == 2 {
			p := binary.BigEndian.Uint16(b)
			out = append(out, [2]uint16{p, p})
		}
	}
	var low uint16
	for _, e := range r.Exprs {
		switch e := e.(type) {
		case *expr.Cmp:
			switch {
			case len(e.Data) != 2:
			case e.Op == expr.CmpOpGte:
				low = binary.BigEndian.Uint16(e.Data)
			case e.Op == expr.CmpOpLte:
				out = append(out, [2]uint16{low, binary.BigEndian.Uint16(e.Data)})
			default:
				one(e.Data)
			}
		case *expr.Range:
			if len(e.FromData) == 2 && len(e.ToData) == 2 {
				out = append(out, [2]uint16{binary.BigEndian.Uint16(e.FromData), binary.BigEndian.Uint16(e.ToData)})
			}
		case *expr.Lookup:
			elems, interval, err := k.setElements(r.Table, e.SetName, nftables.TypeInetService)
			if err != nil {
				return nil, err
			}
			out = append(out, portRanges(elems, interval)...)
		case *expr.Match:
			info, ok := e.Info.(*xt.Unknown)
			if !ok {
				continue
			}
			b := []byte(*info)
			switch {
			case (e.Name == "tcp" || e.Name == "udp") && len(b) >= 8: // struct xt_tcp, xt_udp: source range, destination range
				out = append(out, [2]uint16{binary.NativeEndian.Uint16(b[4:]), binary.NativeEndian.Uint16(b[6:])})
			case e.Name == "multiport" && len(b) >= 32: // struct xt_multiport_v1: flags, count, ports
				for i := range min(int(b[1]), 15) {
					p := binary.NativeEndian.Uint16(b[2+2*i:])
					out = append(out, [2]uint16{p, p})
				}
			}
		}
	}
	return out, nil
}

// portRanges reads the elements of a set of ports; an interval is two elements,
// its first port and the one after its last, which is marked as an end.
func portRanges(elems []nftables.SetElement, interval bool) [][2]uint16 {
	slices.SortFunc(elems, func(a, b nftables.SetElement) int { return bytes.Compare(a.Key, b.Key) })
	var out [][2]uint16
	for _, e := range elems {
		if len(e.Key) != 2 {
			continue
		}
		p := binary.BigEndian.Uint16(e.Key)
		if e.IntervalEnd {
			if n := len(out); n > 0 {
				out[n-1][1] = p - 1
			}
			continue
		}
		last := p
		if interval {
			last = 65535 // until its end comes
		}
		out = append(out, [2]uint16{p, last})
	}
	return out
}
