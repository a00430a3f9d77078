package rewrite

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
)

// codeRule asks another type or class.
type codeRule struct {
	class    bool
	from, to uint16
}

func parseType(args []string) (rule, error) {
	codes, err := plugin.Each(args, plugin.Code("record type", wire.StringToType))
	if err != nil {
		return nil, err
	}
	return &codeRule{false, codes[0], codes[1]}, nil
}

func parseClass(args []string) (rule, error) {
	codes, err := plugin.Each(args, plugin.Code("class", wire.StringToClass))
	if err != nil {
		return nil, err
	}
	return &codeRule{true, codes[0], codes[1]}, nil
}

func (r *codeRule) ask(q *plugin.Query) (*plugin.Query, answerFunc, bool) {
	name := q.Msg.Question[0].Name
	switch {
	case r.class && q.Class == r.from:
		return q.With(name, q.Type, r.to), nil, true
	case !r.class && q.Type == r.from:
		return q.With(name, r.to, q.Class), nil, true
	}
	return q, nil, false
}

// ttlRule bounds the TTLs of an answer.
type ttlRule struct {
	matcher
	least, most uint32
}

func parseTTL(args []string) (rule, error) {
	m, rest, err := parseMatcher(args, "SECONDS|MIN-MAX")
	if err != nil {
		return nil, err
	}
	r := &ttlRule{matcher: m, most: 1<<31 - 1}
	low, high, ranged := strings.Cut(rest[0], "-")
	if !ranged {
		high = low
	}
	bad := low == "" && high == ""
	for _, v := range []struct {
		text string
		to   *uint32
	}{{low, &r.least}, {high, &r.most}} {
		if v.text == "" {
			continue
		}
		n, err := strconv.ParseUint(v.text, 10, 31) // RFC 2181 section 8
		bad = bad || err != nil
		*v.to = uint32(n)
	}
	if bad || r.least > r.most {
		return nil, fmt.Errorf("%s: neither seconds nor a range, write it like 30, 30-300, 30- or -300", rest[0])
	}
	return r, nil
}

func (r *ttlRule) ask(q *plugin.Query) (*plugin.Query, answerFunc, bool) {
	if !r.fits(q.Name) {
		return q, nil, false
	}
	return q, func(_ context.Context, _ *plugin.Query, m *wire.Msg) error {
		for _, section := range [][]wire.RR{m.Answer, m.Ns, m.Extra} {
			for _, rr := range section {
				if h := rr.Header(); h.Rrtype != wire.TypeOPT {
					h.Ttl = min(max(h.Ttl, r.least), r.most)
				}
			}
		}
		return nil
	}, true
}

// rcodeRule gives an answer another code.
type rcodeRule struct {
	matcher
	from, to int
}

func parseRcode(args []string) (rule, error) {
	m, rest, err := parseMatcher(args, "FROM TO")
	if err != nil {
		return nil, err
	}
	codes, err := plugin.Each(rest, func(s string) (int, error) {
		if n, err := strconv.Atoi(s); err == nil && wire.RcodeToString[n] != "" {
			return n, nil
		}
		return plugin.Code("response code, write it like NXDOMAIN", wire.StringToRcode)(s)
	})
	if err != nil {
		return nil, err
	}
	return &rcodeRule{m, codes[0], codes[1]}, nil
}

func (r *rcodeRule) ask(q *plugin.Query) (*plugin.Query, answerFunc, bool) {
	if !r.fits(q.Name) {
		return q, nil, false
	}
	return q, func(_ context.Context, _ *plugin.Query, m *wire.Msg) error {
		if m.Rcode == r.from {
			m.Rcode = r.to
		}
		return nil
	}, true
}

// cnameRule leads an alias elsewhere.
type cnameRule struct {
	matcher
	to string
}

func parseCNAME(args []string) (rule, error) {
	m, rest, err := parseMatcher(args, "TO")
	if err != nil {
		return nil, err
	}
	return &cnameRule{matcher: m, to: rest[0]}, nil
}

func (r *cnameRule) ask(q *plugin.Query) (*plugin.Query, answerFunc, bool) {
	return q, r.answer, true
}

func (r *cnameRule) answer(ctx context.Context, q *plugin.Query, m *wire.Msg) error {
	for i, rr := range m.Answer {
		alias, ok := rr.(*wire.CNAME)
		if !ok || !r.fits(strings.ToLower(alias.Target)) {
			continue
		}
		to := r.replace(strings.ToLower(alias.Target), r.to)
		if !legal(to) || strings.EqualFold(to, alias.Target) {
			return nil
		}
		alias.Target = to
		m.Answer, m.Ns, m.Extra = m.Answer[:i+1], nil, nil
		if q.Type == wire.TypeCNAME {
			return nil
		}
		return q.Follow(ctx, m, to)
	}
	return nil
}
