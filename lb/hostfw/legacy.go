package hostfw

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"unsafe"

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
	infoPolicies  = 56 // underflow: for each hook, where its policy is among the entries
	infoTableSize = 80
	entriesSize   = 32 // in struct ipt_get_entries
	entriesTable  = 40 // on a 64-bit machine

	entrySize   = 112 // of struct ipt_entry, without matches and target
	entryIn     = 16
	entryOut    = 32
	entryTarget = 88
	entryNext   = 90
	ipSize      = 84 // of its struct ipt_ip, which has the conditions on addresses, devices and protocol
	targetSize  = 36 // of struct xt_standard_target: length, name, verdict

	legacyDrop, legacyAccept = -1, -2
)

// legacyRule is a rule or a policy.
type legacyRule struct {
	policyOf int // the hook; -1: it is a rule
	verdict  int32
	always   bool // it has no condition
	devices  [2]string
	networks [2]netip.Prefix
}

// legacyDrops reports whether iptables-legacy drops forwarded packets by default, and has no rule that may be for ours.
func legacyDrops(d Devices) (bool, error) {
	if len(d.Bridges) == 0 || !LegacyRules() { // asking for the table would make it
		return false, nil
	}
	rules, err := readLegacyFilter()
	if err != nil {
		return false, fmt.Errorf("read table filter of %s: %w", legacyName, err)
	}
	drops, missing := false, d.all()
	for i, r := range rules {
		if r.policyOf == unix.NF_INET_FORWARD {
			last := rules[max(i-1, 0)] // a chain's policy follows its rules
			drops = r.verdict == legacyDrop || last.policyOf < 0 && last.always && last.verdict == legacyDrop
		}
		if r.policyOf >= 0 {
			continue
		}
		if r.verdict == legacyAccept && (r.always || slices.ContainsFunc(d.Ranges, func(p netip.Prefix) bool {
			return p.Overlaps(r.networks[0]) || p.Overlaps(r.networks[1])
		})) {
			return false, nil
		}
		for _, name := range r.devices {
			missing = slices.DeleteFunc(missing, func(dev string) bool { return matches(strings.Replace(name, "+", "*", 1), dev) })
		}
	}
	return drops && len(missing) > 0, nil
}

// legacyPolicyDrops reports whether the policy of FORWARD is DROP there.
func legacyPolicyDrops() (bool, error) {
	if !LegacyRules() {
		return false, nil
	}
	rules, err := readLegacyFilter()
	return slices.ContainsFunc(rules, func(r legacyRule) bool {
		return r.policyOf == unix.NF_INET_FORWARD && r.verdict == legacyDrop
	}), err
}

// readLegacyFilter lists the table filter in the calling thread's network namespace.
func readLegacyFilter() (out []legacyRule, _ error) {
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
	answer := make([]byte, entriesTable+size)
	binary.NativeEndian.PutUint32(answer[entriesSize:], size)
	if err := askTable(fd, getEntries, answer); err != nil {
		return nil, err
	}
	policies := map[int]int{} // hooks by the place of their policy
	for _, hook := range []int{unix.NF_INET_LOCAL_IN, unix.NF_INET_FORWARD, unix.NF_INET_LOCAL_OUT} {
		policies[int(binary.NativeEndian.Uint32(info[infoPolicies+4*hook:]))] = hook
	}
	for at, table := 0, answer[entriesTable:]; at < len(table); {
		r, length, err := parseLegacyRule(table[at:])
		if err != nil {
			return nil, err
		}
		if hook, ok := policies[at]; ok {
			r.policyOf = hook
		}
		out, at = append(out, r), at+length
	}
	return out, nil
}

func parseLegacyRule(e []byte) (r legacyRule, length int, _ error) {
	if len(e) < entrySize {
		return r, 0, errors.New("an entry is cut off")
	}
	target, length := int(binary.NativeEndian.Uint16(e[entryTarget:])), int(binary.NativeEndian.Uint16(e[entryNext:]))
	if length < entrySize || length > len(e) {
		return r, 0, fmt.Errorf("an entry has %d bytes", length)
	}
	r.policyOf = -1
	r.always = target == entrySize && !slices.ContainsFunc(e[:ipSize], func(b byte) bool { return b != 0 })
	if target+targetSize <= length && e[target+2] == 0 { // a verdict is the target without a name
		r.verdict = int32(binary.NativeEndian.Uint32(e[target+targetSize-4:]))
	} else if target+targetSize <= length && unix.ByteSliceToString(e[target+2:length]) == "REJECT" {
		r.verdict = legacyDrop
	}
	for i, device := range []int{entryIn, entryOut} {
		r.devices[i] = unix.ByteSliceToString(e[device : device+unix.IFNAMSIZ])
		if bits, _ := net.IPMask(e[8+4*i:][:4]).Size(); bits > 0 { // source, destination, and their masks
			r.networks[i] = netip.PrefixFrom(netip.AddrFrom4([4]byte(e[4*i:])), bits)
		}
	}
	return r, length, nil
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
