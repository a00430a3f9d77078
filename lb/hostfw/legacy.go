package hostfw

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"runtime"
	"unsafe"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"
	"golang.org/x/sys/unix"
)

// nftables does not list the rules of iptables-legacy, and is not told of their changes. The kernel hands out such a
// table by getsockopt(2), as the structures of linux/netfilter_ipv4/ip_tables.h.

// legacyForward is the chain FORWARD there.
var legacyForward = ForeignChain{Family: "ip", Table: "filter", Chain: "FORWARD", Firewall: legacyName}

const legacyName = "iptables-legacy"

const (
	getInfo, getEntries = 64, 65 // IPT_SO_GET_INFO, IPT_SO_GET_ENTRIES

	infoSize      = 84 // of struct ipt_getinfo
	infoFirst     = 44 // hook_entry of FORWARD: where its first rule is among the entries
	infoPolicy    = 64 // underflow of FORWARD: where its policy is
	infoTableSize = 80
	entriesSize   = 32 // in struct ipt_get_entries

	entrySize     = 112 // of struct ipt_entry, without matches and target
	entryProto    = 80
	entryFlags    = 82
	entryInverted = 83
	entryTarget   = 88
	entryNext     = 90
	headerSize    = 32 // of a match or a target: length, name, revision

	flagGoto = 1 << 1 // IPT_F_GOTO
)

// entriesTable returns where the table begins in struct ipt_get_entries. Only 386 aligns 64-bit numbers to four bytes.
func entriesTable() uint32 {
	if runtime.GOARCH == "386" {
		return 36
	}
	return 40
}

// legacyChain reads the chain FORWARD in the calling thread's network namespace. It is empty if there is none.
func legacyChain() (*chain, error) {
	if !LegacyRules() { // asking for the table would make it
		return new(chain), nil
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer func() { _ = unix.Close(fd) }()
	info := make([]byte, infoSize)
	if err := askTable(fd, getInfo, info); err != nil {
		return nil, err
	}
	size := binary.NativeEndian.Uint32(info[infoTableSize:])
	answer := make([]byte, entriesTable()+size)
	binary.NativeEndian.PutUint32(answer[entriesSize:], size)
	if err := askTable(fd, getEntries, answer); err != nil {
		return nil, err
	}
	return parseLegacy(answer[entriesTable():], int(binary.NativeEndian.Uint32(info[infoFirst:])),
		int(binary.NativeEndian.Uint32(info[infoPolicy:])))
}

// parseLegacy returns the base chain between two offsets of a table, with the chains that it jumps to.
func parseLegacy(table []byte, first, policy int) (*chain, error) {
	chains := map[int]*chain{first: {ForeignChain: legacyForward}} // by the offset of the first rule
	chainAt := func(at int) *chain {
		chains[at] = cmp.Or(chains[at], new(chain))
		return chains[at]
	}
	c := chains[first]
	for at := first; at+entrySize <= len(table); {
		e := table[at:]
		target, length := int(binary.NativeEndian.Uint16(e[entryTarget:])), int(binary.NativeEndian.Uint16(e[entryNext:]))
		if target < entrySize || target+headerSize > length || length > len(e) {
			return nil, fmt.Errorf("an entry of %s has %d bytes", legacyName, length)
		}
		r, name := legacyConditions(e[:target]), unix.ByteSliceToString(e[target+2:target+headerSize])
		r.parseTarget(name)
		if name == "" && target+headerSize+4 <= length { // a verdict, or an offset
			switch to := int(int32(binary.NativeEndian.Uint32(e[target+headerSize:]))); {
			case to == unix.NFT_RETURN: // XT_RETURN has the same value
				r.verdict = expr.VerdictReturn
			case to < 0:
				r.verdict = expr.VerdictKind(-to - 1)
			case e[entryFlags]&flagGoto != 0:
				r.verdict, r.target = expr.VerdictGoto, chainAt(to)
			default:
				r.verdict, r.target = expr.VerdictJump, chainAt(to)
			}
		}
		if at == policy || name == "ERROR" { // the latter heads each chain of a user
			c.policyDrops, c = r.dropsAll(), chainAt(at+length)
		} else {
			c.rules = append(c.rules, r)
		}
		at += length
	}
	return chains[first], nil
}

// legacyConditions reads an entry up to its target.
func legacyConditions(e []byte) *rule {
	r := &rule{Rule: new(nftables.Rule), verdict: expr.VerdictContinue}
	masked := func(f field, inverted byte, value, mask []byte) { // inverted is one of IPT_INV_*
		if o := (operand{f, mask, make([]byte, len(mask))}); !bytes.Equal(mask, o.xor) {
			r.require(f, e[entryInverted]&inverted != 0, func(v []byte) answer {
				return answerOf(bytes.Equal(o.of(v), o.of(value)))
			})
		}
	}
	masked(source4, 0x08, e[0:4], e[8:12])
	masked(dest4, 0x10, e[4:8], e[12:16])
	masked(inName, 0x01, e[16:32], e[48:64])
	masked(outName, 0x02, e[32:48], e[64:80])
	if proto := binary.NativeEndian.Uint16(e[entryProto:]); proto != 0 {
		masked(ipProtocol, 0x40, []byte{byte(proto)}, []byte{0xff})
	}
	if e[entryFlags]&^flagGoto != 0 { // fragments
		r.conditions = append(r.conditions, condition{})
	}
	for e := e[entrySize:]; len(e) >= headerSize; {
		size := min(max(int(binary.NativeEndian.Uint16(e)), headerSize), len(e))
		m := &expr.Match{Name: unix.ByteSliceToString(e[2 : headerSize-1]), Rev: uint32(e[headerSize-1])}
		m.Info, _ = xt.Unmarshal(m.Name, unix.NFPROTO_IPV4, m.Rev, e[headerSize:size]) // nil is a match that may hold
		r.parseMatch(nftables.TableFamilyIPv4, m)
		e = e[size:]
	}
	return r
}

// askTable is getsockopt(2) with a buffer that names the table filter. Package unix has none that sends a buffer.
func askTable(fd, option int, buf []byte) error {
	copy(buf, "filter")
	length := uint32(len(buf))
	_, _, errno := unix.Syscall6(unix.SYS_GETSOCKOPT, uintptr(fd), unix.IPPROTO_IP, uintptr(option),
		uintptr(unsafe.Pointer(&buf[0])), uintptr(unsafe.Pointer(&length)), 0)
	if errno != 0 {
		return errno
	}
	return nil
}
