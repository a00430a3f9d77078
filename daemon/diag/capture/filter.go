package capture

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/net/bpf"
)

// Words are what a filter may consist of, for help texts: the words of tcpdump that are used most.
const Words = "[src|dst] host ADDRESS, [src|dst] net PREFIX, [tcp|udp|sctp] [src|dst] port NUMBER, ip, ip6, arp, tcp, udp, sctp, " +
	"icmp, icmp6, and, or, not, ( )"

// Offsets in an Ethernet frame. The kernel has taken out VLAN tags.
const (
	offType  = 12
	offIP    = 14
	offPort4 = offIP      // and the length of the header
	offPort6 = offIP + 40 // without extension headers
)

var protocols = map[string]uint32{"tcp": 6, "udp": 17, "sctp": 132, "icmp": 1, "icmp6": 58}

var types = map[string]uint32{"ip": 0x0800, "arp": 0x0806, "ip6": 0x86dd}

// program is a classic BPF program, written from its end, so that all targets of a jump are known. A target is
// the number of instructions from there to the end.
type program []bpf.Instruction

// node adds the test of a part of an expression: it continues at yes or no. It returns where the test begins.
type node func(p *program, yes, no int) int

// Compile makes a filter for Open of an expression.
func Compile(expression string) ([]bpf.RawInstruction, error) {
	words := strings.Fields(strings.NewReplacer("(", " ( ", ")", " ) ", "!", " not ").Replace(expression))
	if len(words) == 0 {
		return nil, nil
	}
	ps := parser{words}
	n, err := ps.expression()
	if err == nil && len(ps.words) > 0 {
		err = fmt.Errorf("%q is not expected", ps.words[0])
	}
	if err != nil {
		return nil, fmt.Errorf("filter %q: %w; it may have: %s", expression, err, Words)
	}
	p := program{bpf.RetConstant{Val: 0}, bpf.RetConstant{Val: snapLength}}
	n(&p, 2, 1)
	slices.Reverse(p)
	for _, i := range p {
		if j, ok := i.(bpf.JumpIf); ok && j.Cond == tooFar {
			return nil, fmt.Errorf("filter %q is too long", expression)
		}
	}
	return bpf.Assemble(p)
}

// tooFar marks a jump over more than 255 instructions.
const tooFar = bpf.JumpTest(0xffff)

// test compares a value that is loaded first.
func (p *program) test(cond bpf.JumpTest, val uint32, yes, no int, load ...bpf.Instruction) int {
	t, f := len(*p)-yes, len(*p)-no
	if max(t, f) > 255 {
		cond = tooFar
	}
	*p = append(*p, bpf.JumpIf{Cond: cond, Val: val, SkipTrue: uint8(t), SkipFalse: uint8(f)})
	slices.Reverse(load)
	*p = append(*p, load...)
	return len(*p)
}

func and(a, b node) node {
	return func(p *program, yes, no int) int { return a(p, b(p, yes, no), no) }
}

func or(a, b node) node {
	return func(p *program, yes, no int) int { return a(p, yes, b(p, yes, no)) }
}

func not(a node) node { return func(p *program, yes, no int) int { return a(p, no, yes) } }

// field compares size bytes at an offset, under a mask.
func field(offset, size, mask, val uint32) node {
	return func(p *program, yes, no int) int {
		load := []bpf.Instruction{bpf.LoadAbsolute{Off: offset, Size: int(size)}}
		if mask != 0xffffffff {
			load = append(load, bpf.ALUOpConstant{Op: bpf.ALUOpAnd, Val: mask})
		}
		return p.test(bpf.JumpEqual, val&mask, yes, no, load...)
	}
}

func ethertype(name string) node { return field(offType, 2, 0xffffffff, types[name]) }

func protocol(name string) node {
	four := and(ethertype("ip"), field(offIP+9, 1, 0xffffffff, protocols[name]))
	six := and(ethertype("ip6"), field(offIP+6, 1, 0xffffffff, protocols[name]))
	switch name {
	case "icmp":
		return four
	case "icmp6":
		return six
	}
	return or(four, six)
}

// ends is a test of the source, the destination or either of them.
func ends(which string, src, dst node) node {
	switch which {
	case "src":
		return src
	case "dst":
		return dst
	}
	return or(src, dst)
}

func network(which string, p netip.Prefix) node {
	at := func(offset uint32) node {
		a := p.Masked().Addr().AsSlice()
		var n node
		for i := 0; i < len(a); i += 4 {
			mask := ^uint32(0)
			if left := p.Bits() - 8*i; left < 32 {
				mask = ^(^uint32(0) >> max(left, 0))
			}
			word := field(offset+uint32(i), 4, mask, uint32(a[i])<<24|uint32(a[i+1])<<16|uint32(a[i+2])<<8|uint32(a[i+3]))
			if n == nil {
				n = word
			} else if mask != 0 {
				n = and(n, word)
			}
		}
		return n
	}
	if p.Addr().Is4() {
		return and(ethertype("ip"), ends(which, at(offIP+12), at(offIP+16)))
	}
	return and(ethertype("ip6"), ends(which, at(offIP+8), at(offIP+24)))
}

func port(which string, number uint32) node {
	four := func(offset uint32) node {
		return func(p *program, yes, no int) int {
			return p.test(bpf.JumpEqual, number, yes, no, bpf.LoadMemShift{Off: offIP},
				bpf.LoadIndirect{Off: offPort4 + offset, Size: 2})
		}
	}
	six := func(offset uint32) node { return field(offPort6+offset, 2, 0xffffffff, number) }
	first := field(offIP+6, 2, 0x1fff, 0) // only the first fragment has ports
	return or(and(and(ethertype("ip"), first), ends(which, four(0), four(2))), and(ethertype("ip6"),
		ends(which, six(0), six(2))))
}

type parser struct{ words []string }

func (ps *parser) next() (w string) {
	if len(ps.words) > 0 {
		w, ps.words = ps.words[0], ps.words[1:]
	}
	return w
}

func (ps *parser) take(words ...string) string {
	if len(ps.words) > 0 && slices.Contains(words, ps.words[0]) {
		return ps.next()
	}
	return ""
}

// expression reads terms up to a closing bracket. As in tcpdump, `and` does not bind tighter than `or`.
func (ps *parser) expression() (node, error) {
	n, err := ps.term()
	for err == nil {
		join := and
		switch ps.take("and", "or", "&&", "||") {
		case "":
			return n, nil
		case "or", "||":
			join = or
		}
		var right node
		right, err = ps.term()
		n = join(n, right)
	}
	return n, err
}

func (ps *parser) term() (node, error) {
	if ps.take("not") != "" {
		n, err := ps.term()
		return not(n), err
	}
	if ps.take("(") != "" {
		n, err := ps.expression()
		if err == nil && ps.take(")") == "" {
			err = fmt.Errorf("a bracket is not closed")
		}
		return n, err
	}
	var also node
	with := ps.take("tcp", "udp", "sctp", "icmp", "icmp6", "ip", "ip6", "arp")
	switch {
	case protocols[with] != 0:
		also = protocol(with)
	case with != "":
		also = ethertype(with)
	}
	which, kind := ps.take("src", "dst"), ps.take("host", "net", "port")
	if kind == "" && which == "" && also != nil {
		return also, nil
	}
	n, err := ps.operand(which, kind)
	if also != nil && err == nil {
		n = and(also, n)
	}
	return n, err
}

func (ps *parser) operand(which, kind string) (node, error) {
	word := ps.next()
	switch kind {
	case "port":
		number, err := strconv.ParseUint(word, 10, 16)
		if err != nil {
			return nil, fmt.Errorf("%q is not the number of a port", word)
		}
		both := or(or(protocol("tcp"), protocol("udp")), protocol("sctp"))
		return and(both, port(which, uint32(number))), nil
	case "net":
		if p, err := netip.ParsePrefix(word); err == nil {
			return network(which, p), nil
		}
		return nil, fmt.Errorf("%q is not a prefix such as 10.244.0.0/16", word)
	}
	if a, err := netip.ParseAddr(word); err == nil {
		return network(which, netip.PrefixFrom(a, a.BitLen())), nil
	}
	if kind == "host" {
		return nil, fmt.Errorf("%q is not an address", word)
	}
	return nil, fmt.Errorf("%q is not known", word)
}
