package spec

import (
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"nodenet/spec/word"
)

// DHCPOption is a DHCP option by its number. It replaces the one that nodenet would send.
type DHCPOption struct {
	Class  string   `json:"class,omitempty" cbor:"1,keyasint,omitempty"` // empty: for all machines
	Code   uint8    `json:"code" cbor:"2,keyasint"`
	Type   string   `json:"type" cbor:"3,keyasint"`
	Values []string `json:"values,omitempty" cbor:"4,keyasint,omitempty"` // as in a Nodefile
}

// OptionNone is the type of an option that is not sent.
const OptionNone = "none"

// maxOption is the longest value in bytes. One above 255 is sent in parts (RFC 3396).
const maxOption = 1000

// optionTypes turn the values of an option into its bytes.
var optionTypes = map[string]func(values []string) ([]byte, error){
	OptionNone: func([]string) ([]byte, error) { return nil, nil },
	"text":     func(values []string) ([]byte, error) { return []byte(strings.Join(values, " ")), nil },
	"ip": joined(func(s string) ([]byte, error) {
		a, err := word.Addr4(s)
		return a.AsSlice(), err
	}),
	"bool": joined(func(s string) ([]byte, error) {
		if _, err := word.OneOf("true", "false")(s); err != nil || s == "false" {
			return []byte{0}, err
		}
		return []byte{1}, nil
	}),
	"uint8":   joined(integer(1, 0, 1<<8-1)),
	"uint16":  joined(integer(2, 0, 1<<16-1)),
	"uint32":  joined(integer(4, 0, 1<<32-1)),
	"int32":   joined(integer(4, -1<<31, 1<<31-1)),
	"hex":     joined(hexBytes),
	"domains": joined(domainBytes),
	"routes":  routeBytes,
}

// managedOptions are those that the protocol or another directive decides, with what to do instead.
var managedOptions = map[uint8]string{
	1: "the mask is that of the network's range", 51: "write `lease DURATION`", 58: "write `lease DURATION`",
	59: "write `lease DURATION`", 50: ofProtocol, 52: ofProtocol, 53: ofProtocol, 54: ofProtocol, 55: ofProtocol,
	57: ofProtocol, 61: ofProtocol, 80: ofProtocol, 82: ofProtocol,
}

const ofProtocol = "it is a part of the protocol, remove the line"

// knownTypes are the types of common options (RFC 2132, 3397, 3442, 8925). Clients would misread another one.
var knownTypes = map[string][]uint8{
	"ip":      {3, 4, 5, 6, 7, 9, 28, 33, 41, 42, 44, 45, 69, 70, 138},
	"text":    {12, 15, 17, 40, 66, 67, 100, 101, 114},
	"uint16":  {13, 26},
	"uint32":  {108},
	"int32":   {2},
	"domains": {119},
	"routes":  {121, 249},
}

// Bytes returns the value as it is sent, or what is wrong with the option.
func (o *DHCPOption) Bytes() ([]byte, error) {
	if why, ok := managedOptions[o.Code]; ok {
		return nil, fmt.Errorf("%d: cannot be set, %s", o.Code, why)
	}
	encode, ok := optionTypes[o.Type]
	if !ok {
		return nil, fmt.Errorf("%d %q: not a type, write one of %s before the value", o.Code, o.Type,
			strings.Join(slices.Sorted(maps.Keys(optionTypes)), ", "))
	}
	for right, codes := range knownTypes {
		if slices.Contains(codes, o.Code) && !slices.Contains([]string{right, "hex", OptionNone}, o.Type) {
			return nil, fmt.Errorf("%d %s: clients would misread it, write the type %s", o.Code, o.Type, right)
		}
	}
	b, err := encode(o.Values)
	switch {
	case err != nil:
		return nil, fmt.Errorf("%d %s %w", o.Code, o.Type, err)
	case o.Type == OptionNone && len(o.Values) > 0:
		return nil, fmt.Errorf("%d none: takes no value, remove %q", o.Code, o.Values[0])
	case o.Type != OptionNone && len(b) == 0:
		return nil, fmt.Errorf("%d %s: no value, write one after the type", o.Code, o.Type)
	case len(b) > maxOption:
		return nil, fmt.Errorf("%d: %d bytes do not fit into a reply, write at most %d", o.Code, len(b), maxOption)
	}
	return b, nil
}

// parseOption reads [CLASS] CODE TYPE [VALUE...].
func parseOption(args []string) (o DHCPOption, err error) {
	if _, err := className(args[0]); err == nil {
		if len(args) < 3 || !isDigits(args[1]) {
			return o, fmt.Errorf("%s: write the option's number and a type, such as `option 66 text tftp.example`", args[0])
		}
		o.Class, args = args[0], args[1:]
	}
	code, err := word.Number(args[0], 1, 254)
	if err != nil {
		return o, err
	}
	o.Code, o.Type = uint8(code), args[1]
	o.Values = append(o.Values, args[2:]...)
	_, err = o.Bytes()
	return o, err
}

func (o DHCPOption) words() []string {
	return afterClass(o.Class, append([]string{Text(o.Code), o.Type}, o.Values...)...)
}

func isDigits(s string) bool { return s != "" && strings.Trim(s, "0123456789") == "" }

// joined encodes a list, one value after the other.
func joined(one func(string) ([]byte, error)) func([]string) ([]byte, error) {
	return func(values []string) (all []byte, _ error) {
		for _, v := range values {
			b, err := one(v)
			if err != nil {
				return nil, err
			}
			all = append(all, b...)
		}
		return all, nil
	}
}

func integer(size int, least, most int64) func(string) ([]byte, error) {
	return func(s string) ([]byte, error) {
		v, err := strconv.ParseInt(s, 10, 64)
		if err != nil || v < least || v > most {
			return nil, fmt.Errorf("%q: write a number from %d to %d", s, least, most)
		}
		return binary.BigEndian.AppendUint64(nil, uint64(v))[8-size:], nil
	}
}

func hexBytes(s string) ([]byte, error) {
	groups := strings.Split(strings.ReplaceAll(strings.TrimPrefix(s, "0x"), "-", ":"), ":")
	b, err := joined(hex.DecodeString)(groups)
	if err != nil || len(b) == 0 {
		return nil, fmt.Errorf("%q: write two hexadecimal digits for each byte, such as 01:04:c0", s)
	}
	return b, nil
}

// domainBytes is a name as DNS messages have it (RFC 1035 section 3.1).
func domainBytes(s string) (b []byte, _ error) {
	name, err := word.Domain(s)
	if err != nil {
		return nil, err
	}
	for label := range strings.SplitSeq(name, ".") {
		b = append(append(b, byte(len(label))), label...)
	}
	return append(b, 0), nil
}

// routeBytes encodes pairs of a prefix and a router (RFC 3442).
func routeBytes(values []string) (b []byte, _ error) {
	if len(values)%2 != 0 {
		return nil, errors.New("with an odd number of values: write a prefix and a router for each route")
	}
	for route := range slices.Chunk(values, 2) {
		to, err := netip.ParsePrefix(route[0])
		if err != nil || !to.Addr().Is4() || to != to.Masked() {
			return nil, fmt.Errorf("%q: not an IPv4 prefix, write one such as 10.8.0.0/16", route[0])
		}
		via, err := word.Addr4(route[1])
		if err != nil {
			return nil, err
		}
		b = slices.Concat(b, []byte{byte(to.Bits())}, to.Addr().AsSlice()[:(to.Bits()+7)/8], via.AsSlice())
	}
	return b, nil
}
