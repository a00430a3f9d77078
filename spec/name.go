package spec

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"nodenet/spec/word"
)

// Name is a static DNS record, served by every node. A name may have several A
// and AAAA records, or one CNAME and nothing beside it (RFC 1034 section 3.6.2).
type Name struct {
	Name   string `json:"name" cbor:"1,keyasint"`   // absolute, in lower case, without the final dot
	Type   string `json:"type" cbor:"2,keyasint"`   // A, AAAA or CNAME
	Target string `json:"target" cbor:"3,keyasint"` // an address, or a name in the form of Name
}

// ParseName makes a record of what a person writes. Without a type an address
// makes an A or AAAA record, and anything else a CNAME.
func ParseName(name, kind, target string) (Name, error) {
	n := Name{Name: PlainName(name), Type: strings.ToUpper(kind), Target: PlainName(target)}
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
	return n.Name + " " + n.Type + " " + n.Target
}

// Validate returns what is wrong with a record, or nil.
func (n *Name) Validate() error {
	if err := checkName(n.Name); err != nil {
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
		// An address by mistake: no top-level domain is a number (RFC 3696 section 2).
		if last := n.Target[strings.LastIndexByte(n.Target, '.')+1:]; last != "" &&
			strings.Trim(last, "0123456789") == "" {
			return fmt.Errorf("%s: neither an address nor a domain name", n.Target)
		}
		if err := checkName(n.Target); err != nil {
			return fmt.Errorf("CNAME: %w", err)
		}
	default:
		return fmt.Errorf("type %q: write A, AAAA or CNAME", n.Type)
	}
	return nil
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

// checkName wants a plain domain name. Names like those of SRV records have
// labels that begin with an underscore.
func checkName(s string) error {
	if _, err := word.Punycode(s); err != nil {
		return err
	}
	for l := range strings.SplitSeq(s, ".") {
		if len(s) > 253 || !word.IsLabel(strings.TrimPrefix(l, "_")) {
			return fmt.Errorf("%s: not a domain name, write labels of a-z, 0-9 and -, at most 63 characters each", s)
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
