package spec

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"nodenet/spec/word"
)

// Name is a static DNS record, served by every node. A name may have several
// records, or one CNAME and nothing beside it (RFC 1034 section 3.6.2).
type Name struct {
	Name string `json:"name" cbor:"1,keyasint"` // absolute, in lower case, without the final dot; may begin with "*."
	Type string `json:"type" cbor:"2,keyasint"` // A, AAAA, CNAME, TXT, MX or SRV
	// Target is an address, a name in the form of Name, or text without quotes or escapes. For MX it is
	// "PREFERENCE HOST", and for SRV "PRIORITY WEIGHT PORT HOST"; the host "." means that there is no such service.
	Target string `json:"target" cbor:"3,keyasint"`
}

const (
	maxText    = 2048 // bytes of a TXT record: twice the longest DKIM key
	maxNameKey = 512  // the limit of a record's key
)

// targetForms has the types whose target is numbers and a host.
var targetForms = map[string]string{"MX": "PREFERENCE HOST", "SRV": "PRIORITY WEIGHT PORT HOST"}

// ReadName reads the words NAME [TYPE] TARGET... of a command or a file.
func ReadName(args []string) (Name, error) {
	switch {
	case len(args) < 2:
		return Name{}, errors.New("write NAME [TYPE] TARGET")
	case len(args) == 2:
		return ParseName(args[0], "", args[1])
	case len(args) > 3 && targetForms[strings.ToUpper(args[1])] == "":
		return Name{}, errors.New("more than one target: write one record at a time, and text with spaces in quotes")
	}
	return ParseName(args[0], args[1], strings.Join(args[2:], " "))
}

// Args returns what ReadName reads.
func (n *Name) Args() []string {
	if targetForms[n.Type] != "" {
		return append([]string{n.Name, n.Type}, strings.Fields(n.Target)...)
	}
	return []string{n.Name, n.Type, n.Target}
}

// SplitTarget returns the numbers and the host in the target of an MX or SRV record.
func (n *Name) SplitTarget() (numbers []uint16, host string, err error) {
	form, fields := targetForms[n.Type], strings.Fields(n.Target)
	if len(fields) == 0 || len(fields) != len(strings.Fields(form)) {
		return nil, "", fmt.Errorf("%s %q: write %s", n.Type, n.Target, form)
	}
	for _, f := range fields[:len(fields)-1] {
		x, err := strconv.ParseUint(f, 10, 16)
		if err != nil {
			return nil, "", fmt.Errorf("%s %q: write %s, with numbers from 0 to 65535", n.Type, n.Target, form)
		}
		numbers = append(numbers, uint16(x))
	}
	if host = fields[len(fields)-1]; host == "." {
		return numbers, host, nil
	}
	if host = PlainName(host); endsInNumber(host) || checkName(host) != nil {
		return nil, "", fmt.Errorf("%s: %q is not a host name, write the name of an A or AAAA record", n.Type, host)
	}
	return numbers, host, nil
}

// Wildcard reports whether the record is for all names below a domain.
func (n *Name) Wildcard() bool { return strings.HasPrefix(n.Name, "*.") }

// ParseName makes a record of what a person writes. Without a type an address
// makes an A or AAAA record, and anything else a CNAME.
func ParseName(name, kind, target string) (Name, error) {
	n := Name{Name: PlainName(name), Type: strings.ToUpper(kind), Target: target}
	switch n.Type {
	case "TXT":
		return n, n.Validate()
	case "MX", "SRV":
		if numbers, host, err := n.SplitTarget(); err == nil {
			n.Target = host
			for _, x := range slices.Backward(numbers) {
				n.Target = fmt.Sprint(x, " ", n.Target)
			}
		}
		return n, n.Validate()
	}
	n.Target = PlainName(target)
	a, err := netip.ParseAddr(target)
	if a = a.Unmap(); err == nil {
		n.Target = a.String()
	}
	if n.Type == "" {
		n.Type = "CNAME"
		if a.Is4() {
			n.Type = "A"
		} else if a.IsValid() {
			n.Type = "AAAA"
		}
	}
	return n, n.Validate()
}

// Key makes addresses of one name records of their own, so that two nodes that
// add one each lose neither; of CNAMEs there is one.
func (n *Name) Key() string {
	if n.Type == "CNAME" {
		return n.Name + " CNAME"
	}
	if key := n.Name + " " + n.Type + " " + n.Target; len(key) <= maxNameKey {
		return key
	}
	return fmt.Sprintf("%s %s %x", n.Name, n.Type, sha256.Sum256([]byte(n.Target)))
}

// Validate returns what is wrong with a record, or nil.
func (n *Name) Validate() error {
	domain := strings.TrimPrefix(n.Name, "*.")
	if strings.Contains(domain, "*") || n.Wildcard() && len(n.Name) > 253 {
		return fmt.Errorf("%s: not a wildcard, write *.DOMAIN with at most 253 characters", n.Name)
	}
	if err := checkName(domain); err != nil {
		return err
	}
	switch n.Type {
	case "A", "AAAA":
		if a, err := netip.ParseAddr(n.Target); err != nil || !word.IsPlain(a) || a.Is4() != (n.Type == "A") {
			return fmt.Errorf("%s %q: not an %s", n.Type, n.Target,
				map[string]string{"A": "IPv4 address", "AAAA": "IPv6 address"}[n.Type])
		}
	case "CNAME":
		if n.Target == n.Name {
			return errors.New("a CNAME to itself")
		}
		if endsInNumber(n.Target) {
			return fmt.Errorf("%s: neither an address nor a domain name", n.Target)
		}
		if err := checkName(n.Target); err != nil {
			return fmt.Errorf("CNAME: %w", err)
		}
	case "MX", "SRV":
		_, _, err := n.SplitTarget()
		return err
	case "TXT":
		if n.Target == "" || len(n.Target) > maxText || !utf8.ValidString(n.Target) ||
			strings.ContainsFunc(n.Target, func(r rune) bool { return !unicode.IsPrint(r) }) {
			return fmt.Errorf("TXT: write 1 to %d bytes of printable text on one line", maxText)
		}
	default:
		return fmt.Errorf("type %q: write A, AAAA, CNAME, TXT, MX or SRV", n.Type)
	}
	return nil
}

// endsInNumber finds an address in place of a name: no top-level domain is a number (RFC 3696 section 2).
func endsInNumber(name string) bool {
	last := name[strings.LastIndexByte(name, '.')+1:]
	return last != "" && strings.Trim(last, "0123456789") == ""
}

// SplitName splits what people call a service, a policy or an endpoint by,
// NAME[.NAMESPACE].
func SplitName(s string) (name, namespace string) {
	name, namespace, ok := strings.Cut(s, ".")
	if !ok {
		namespace = DefaultNamespace
	}
	return name, word.AsNamespace(namespace)
}

// KeyOf returns the record's key of what people call NAME[.NAMESPACE].
func KeyOf(s string) string {
	name, namespace := SplitName(s)
	return namespace + "/" + name
}

// PlainName returns a domain name in the form of Name.Name, if it has one.
func PlainName(s string) string {
	s, _ = word.Punycode(s)
	return strings.ToLower(strings.TrimSuffix(s, "."))
}

// HasInnerUnderscore reports whether a name of the record has an underscore elsewhere than at the start of a label.
func (n *Name) HasInnerUnderscore() bool {
	names := n.Name
	if n.Type != "TXT" {
		names += "." + n.Target
	}
	labels := strings.FieldsFunc(names, func(r rune) bool { return r == '.' || r == ' ' })
	return slices.ContainsFunc(labels, func(l string) bool { return strings.Contains(l[1:], "_") })
}

// checkName wants a plain domain name. SRV records have underscores, and so do many names in homes, such as my_nas.
func checkName(s string) error {
	if _, err := word.Punycode(s); err != nil {
		return err
	}
	for l := range strings.SplitSeq(s, ".") {
		if len(s) > 253 || !word.IsLabel(strings.ReplaceAll(strings.TrimPrefix(l, "_"), "_", "x")) {
			return fmt.Errorf("%s: not a domain name, write labels of a-z, 0-9, - and _, at most 63 characters each", s)
		}
	}
	return nil
}

// punycode refuses an international name in a record. Parsers convert such names, so that every release can use
// what is stored.
func (f *faults) punycode(setting, name string) {
	if ascii, err := word.Punycode(name); err == nil && ascii != name {
		f.add(setting, "%s: %s is not ASCII, write %s", setting, name, ascii)
	}
}
