package spec

import (
	"fmt"
	"slices"
	"strings"
)

// QueryTypes limits a rule to some types of query. The zero value has all.
type QueryTypes struct {
	Only, Except []uint16
}

// queryTypes has the types that Pi-hole's rules can name, and CNAME and CAA.
var queryTypes = map[string]uint16{
	"A": 1, "NS": 2, "CNAME": 5, "SOA": 6, "PTR": 12, "MX": 15, "TXT": 16, "AAAA": 28, "SRV": 33, "NAPTR": 35, "DS": 43,
	"RRSIG": 46, "DNSKEY": 48, "SVCB": 64, "HTTPS": 65, "ANY": 255, "CAA": 257,
}

// ParseQueryTypes reads the value of AdGuard's modifier $dnstype: A|AAAA, or ~A|~AAAA for all others.
func ParseQueryTypes(s string) (t QueryTypes, _ error) {
	for name := range strings.SplitSeq(s, "|") {
		name, except := strings.CutPrefix(strings.ToUpper(name), "~")
		switch code := queryTypes[name]; {
		case code == 0:
			return t, fmt.Errorf("%.20q: not a type of query, write one like A, AAAA or HTTPS", name)
		case except:
			t.Except = append(t.Except, code)
		default:
			t.Only = append(t.Only, code)
		}
	}
	return t, nil
}

// Has reports whether a rule applies to a type.
func (t QueryTypes) Has(qtype uint16) bool {
	if len(t.Only) > 0 {
		return slices.Contains(t.Only, qtype)
	}
	return !slices.Contains(t.Except, qtype)
}
