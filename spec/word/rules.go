package word

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// IsLabel reports whether s is a DNS label (RFC 1123 section 2.1) in lower case.
func IsLabel(s string) bool {
	if s == "" || len(s) > 63 || s[0] == '-' || s[len(s)-1] == '-' {
		return false
	}
	for i := range len(s) {
		if c := s[i]; !(c >= 'a' && c <= 'z' || c >= '0' && c <= '9' || c == '-') {
			return false
		}
	}
	return true
}

// IsContainerName reports whether s is a name of a container that DNS can be asked for. Runtimes allow capital
// letters, underscores and dots.
func IsContainerName(s string) bool {
	other := func(r rune) bool {
		return !(r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || r == '-' || r == '_' || r == '.')
	}
	return s != "" && len(s) <= 253 && !strings.ContainsFunc(s, other)
}

// ContainerNames joins lists of names. It leaves out repetitions, and those that IsContainerName refuses.
func ContainerNames(lists ...[]string) (names []string) {
	for _, name := range slices.Concat(lists...) {
		if IsContainerName(name) && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// AsLabel makes a DNS label of s: lower case, runs of other characters become one
// hyphen; "" when nothing is left.
func AsLabel(s string) string {
	var b strings.Builder
	for _, r := range strings.ToLower(s) {
		switch {
		case r >= 'a' && r <= 'z', r >= '0' && r <= '9':
			b.WriteRune(r)
		case b.Len() > 0 && !strings.HasSuffix(b.String(), "-"):
			b.WriteByte('-')
		}
	}
	out := b.String()
	return strings.Trim(out[:min(len(out), 63)], "-")
}

var protocols = []string{"tcp", "udp", "sctp"}

// IsProtocol reports whether services and published ports know a protocol.
func IsProtocol(s string) bool { return slices.Contains(protocols, s) }

// ProtocolNumber returns the number of a protocol in the IP header; 0: it is none
// that ports can have.
func ProtocolNumber(s string) uint8 {
	switch s {
	case "tcp":
		return 6
	case "udp":
		return 17
	case "sctp":
		return 132
	}
	return 0
}

// OfHost reports whether an address, of either version, can be that of a
// host which others reach.
func OfHost(a netip.Addr) bool {
	switch {
	case !a.IsValid() || a.Is4In6() || a.Zone() != "" || a.IsUnspecified() || a.IsMulticast():
		return false
	case a.Is6():
		return !a.IsLoopback() && !a.IsLinkLocalUnicast()
	}
	return true
}

// CheckPrefix wants an IPv4 or IPv6 prefix with no host bits set.
func CheckPrefix(p netip.Prefix) error {
	switch {
	case !p.IsValid() || p.Addr().Is4In6():
		return fmt.Errorf("%s: not a prefix, write address/length, e.g. 192.0.2.0/24 or 2001:db8::/64", p)
	case p != p.Masked():
		return fmt.Errorf("%s: host bits are set, write %s", p, p.Masked())
	}
	return nil
}

// CheckPart wants a prefix that lies in another.
func CheckPart(p, within netip.Prefix) error {
	if err := CheckPrefix(p); err != nil {
		return err
	}
	if !Inside(p, within) {
		return fmt.Errorf("%s: outside of %s", p, within)
	}
	return nil
}

// CheckDevice wants the name of a network interface: 15 bytes, as IFNAMSIZ allows,
// and no characters that the kernel's dev_valid_name refuses.
func CheckDevice(s string) error {
	bad := s == "" || s == "." || s == ".." || len(s) > 15
	for i := range len(s) {
		bad = bad || s[i] <= ' ' || s[i] > '~' || s[i] == '/' || s[i] == ':' || s[i] == '%'
	}
	if bad {
		return fmt.Errorf("%s: not a device name, write at most 15 letters and digits", s)
	}
	return nil
}

// Inside reports whether all of p lies in within.
func Inside(p, within netip.Prefix) bool {
	return p.Bits() >= within.Bits() && within.Contains(p.Addr())
}

// IsPlain reports whether a packet can have an address: it has no zone and is no
// IPv4 address in IPv6 form.
func IsPlain(a netip.Addr) bool { return a.IsValid() && !a.Is4In6() && a.Zone() == "" }

// AsNamespace returns the namespace of a network that Compose has named, such as shop-default for shop_default.
// Any other text stays.
func AsNamespace(s string) string {
	if IsContainerName(s) && strings.Contains(s, "_") && !strings.Contains(s, ".") && AsLabel(s) != "" {
		return AsLabel(s)
	}
	return s
}
