package rewrite

import (
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/spec/word"
)

// ednsRule gives the question that goes to an upstream an EDNS option.
type ednsRule struct {
	code   uint16
	action string // set, append, replace, unset
	make   func(q *plugin.Query) wire.EDNS0
}

func parseEDNS(args []string) (rule, error) {
	kind, values := args[0], args[2:]
	action, err := word.OneOf("set", "append", "replace", "unset")(args[1])
	if err != nil {
		return nil, err
	}
	r := &ednsRule{action: action}
	unset := action == "unset"
	switch {
	case kind == "local" && (len(values) == 2 || unset && len(values) == 1):
		code, err := strconv.ParseUint(values[0], 0, 16)
		if err != nil {
			return nil, fmt.Errorf("%s: not the code of an option, write a number from 0 to 65535", values[0])
		}
		if r.code = uint16(code); len(values) == 2 {
			r.make, err = localData(r.code, values[1])
		}
		return r, err
	case kind == "nsid":
		r.code = wire.EDNS0NSID
		r.make = func(*plugin.Query) wire.EDNS0 { return &wire.EDNS0_NSID{Code: wire.EDNS0NSID} }
		return r, nil
	case kind == "subnet" && unset:
		r.code = wire.EDNS0SUBNET
		return r, nil
	case kind == "subnet" && len(values) == 2:
		bits4, err4 := word.Number(values[0], 0, 32)
		bits6, err6 := word.Number(values[1], 0, 128)
		r.code = wire.EDNS0SUBNET
		r.make = func(q *plugin.Query) wire.EDNS0 { return subnet(q.Client.Addr().Unmap(), [2]int{bits4, bits6}) }
		return r, errors.Join(err4, err6)
	}
	return nil, fmt.Errorf("%s: write `local set|append|replace CODE DATA`, `local unset CODE`, `nsid set` or "+
		"`subnet set|append|replace BITS4 BITS6`", strings.Join(args, " "))
}

// localData makes an option of bytes, text, or a variable of the question.
func localData(code uint16, text string) (func(*plugin.Query) wire.EDNS0, error) {
	option := func(data []byte) wire.EDNS0 { return &wire.EDNS0_LOCAL{Code: code, Data: data} }
	if h, ok := strings.CutPrefix(text, "0x"); ok {
		data, err := hex.DecodeString(h)
		if err != nil {
			return nil, fmt.Errorf("%s: not hexadecimal", text)
		}
		return func(*plugin.Query) wire.EDNS0 { return option(data) }, nil
	}
	if !strings.HasPrefix(text, "{") {
		return func(*plugin.Query) wire.EDNS0 { return option([]byte(text)) }, nil
	}
	word := func(n uint16) []byte { return binary.BigEndian.AppendUint16(nil, n) }
	of, err := plugin.Choice(map[string]func(*plugin.Query) []byte{
		"{qname}":       func(q *plugin.Query) []byte { return []byte(q.Name) },
		"{qtype}":       func(q *plugin.Query) []byte { return word(q.Type) },
		"{client_ip}":   func(q *plugin.Query) []byte { return q.Client.Addr().Unmap().AsSlice() },
		"{client_port}": func(q *plugin.Query) []byte { return word(q.Client.Port()) },
		"{server_ip}":   func(q *plugin.Query) []byte { return q.Local.Addr().Unmap().AsSlice() },
		"{server_port}": func(q *plugin.Query) []byte { return word(q.Local.Port()) },
		"{protocol}": func(q *plugin.Query) []byte {
			if q.TCP {
				return []byte("tcp")
			}
			return []byte("udp")
		},
	})(text)
	return func(q *plugin.Query) wire.EDNS0 { return option(of(q)) }, err
}

// subnet is the client's network (RFC 7871).
func subnet(a netip.Addr, bits [2]int) wire.EDNS0 {
	e := &wire.EDNS0_SUBNET{Code: wire.EDNS0SUBNET, Family: 1, SourceNetmask: uint8(bits[0])}
	if a.Is6() {
		e.Family, e.SourceNetmask = 2, uint8(bits[1])
	}
	if p, err := a.WithZone("").Prefix(int(e.SourceNetmask)); err == nil {
		e.Address = p.Addr().AsSlice()
	}
	return e
}

func (r *ednsRule) ask(q *plugin.Query) (*plugin.Query, answerFunc, bool) {
	// An option of the client's own counts too.
	i := slices.IndexFunc(q.Options, func(o wire.EDNS0) bool { return o.Option() == r.code })
	has := i >= 0
	if opt := q.OPT(); !has && opt != nil {
		has = slices.ContainsFunc(opt.Option, func(o wire.EDNS0) bool { return o.Option() == r.code })
	}
	if r.action == "replace" && !has || r.action == "append" && has || r.action == "unset" && i < 0 {
		return q, nil, false
	}
	out := q.With(q.Msg.Question[0].Name, q.Type, q.Class)
	out.Options = slices.Clone(q.Options)
	if i >= 0 {
		out.Options = slices.Delete(out.Options, i, i+1)
	}
	if r.action != "unset" {
		out.Options = append(out.Options, r.make(q))
	}
	return out, nil, true
}
