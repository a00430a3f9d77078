package word

import (
	"fmt"
	"net"
	"net/netip"
)

// maskBits returns the length of a netmask (255.255.0.0) or of Cisco's wildcard mask (0.0.255.255). No client has
// such an address.
func maskBits(s string) (bits int, ok bool) {
	a, err := netip.ParseAddr(s)
	if err != nil || !a.Is4() || a.IsUnspecified() {
		return 0, false
	}
	mask := a.As4()
	if mask[0] == 0 {
		mask = [4]byte{^mask[0], ^mask[1], ^mask[2], ^mask[3]}
	}
	bits, _ = net.IPMask(mask[:]).Size()
	return bits, bits >= 8
}

// MeantPrefix returns the prefix that is meant by an address and the netmask after it; false: the words are not these.
func MeantPrefix(addr, mask string) (netip.Prefix, bool) {
	a, _ := netip.ParseAddr(addr)
	bits, ok := maskBits(mask)
	if !ok || !a.Is4() {
		return netip.Prefix{}, false
	}
	return netip.PrefixFrom(a, bits).Masked(), true
}

// NetmaskTypo finds a netmask in a list of addresses and prefixes.
func NetmaskTypo(words []string) error {
	for i, w := range words {
		bits, ok := maskBits(w)
		if !ok {
			continue
		}
		if i > 0 {
			if meant, ok := MeantPrefix(words[i-1], w); ok {
				return fmt.Errorf("%s %s: the netmask counts as a second address, write %s", words[i-1], w, meant)
			}
		}
		return fmt.Errorf("%s: a netmask counts as an address, write ADDRESS/%d without it", w, bits)
	}
	return nil
}
