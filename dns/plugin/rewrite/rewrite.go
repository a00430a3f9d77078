// Package rewrite changes questions on their way in and answers on their way
// out.
package rewrite

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	wire "github.com/miekg/dns"

	"nodenet/config"
	"nodenet/dns/plugin"
)

// rule is one thing to do. It is immutable.
type rule interface {
	// ask changes the question when the rule matches; back changes the answer
	// back, and is nil when that is not needed.
	ask(q *plugin.Query) (out *plugin.Query, back answerFunc, fits bool)
}

// answerFunc changes an answer, whose records are the caller's own.
type answerFunc func(ctx context.Context, q *plugin.Query, m *wire.Msg) error

// rewrite is one directive; several of a block act one after another, in the
// order of the file. See Merged.
type rewrite struct {
	rules []step
}

type step struct {
	rule
	stop bool // no further rule after this one
}

const syntax = "rewrite [continue|stop] name|type|class|ttl|rcode|cname|edns0 …"

// Parse reads `rewrite [continue|stop] FIELD …`, also in a nested block.
func Parse(s *plugin.Setup, d config.Directive) plugin.Plugin {
	args, stop := d.Args, true
	if len(args) > 0 && (args[0] == "continue" || args[0] == "stop") {
		stop, args = args[0] == "stop", args[1:]
	}
	var rules []config.Directive
	if len(args) > 0 {
		rules = append(rules, config.Directive{Name: args[0], Args: args[1:], Pos: d.Pos})
	}
	for _, o := range d.Block {
		if n := len(rules); o.Name == "answer" && n > 0 {
			rules[n-1].Args = slices.Concat(rules[n-1].Args, []string{o.Name}, o.Args)
		} else {
			rules = append(rules, o)
		}
	}
	if len(rules) == 0 {
		s.Errorf(d.Pos, "rewrite: nothing to do, write `%s`", syntax)
	}
	for i, r := range rules {
		switch n := len(r.Args); {
		case n == 1 && strings.Contains(r.Name, "."): // a name without its field, the form of old Corefiles
			rules[i].Name, rules[i].Args = "name", []string{r.Name, r.Args[0]}
		case n > 2 && r.Name == "name" && r.Args[0] == "suffix" && strings.Contains(r.Args[2], ".pod."):
			s.Noticef(r, "rewrite: if %s is a DHCP domain, remove this rule: it hides the domain's static and "+
				"protected names, and leases need no rule", r.Args[1])
		case n > 0 && r.Name == "edns0" && r.Args[n-1] == "revert":
			rules[i].Args = r.Args[:n-1]
			s.Noticef(r, "rewrite: revert is ignored, options of upstreams never reach clients")
		}
	}
	rw := new(rewrite)
	field := func(syntax string, parse func([]string) (rule, error)) plugin.Option {
		return plugin.Args(syntax, func(args []string) error {
			r, err := parse(args)
			if err == nil {
				rw.rules = append(rw.rules, step{r, stop})
			}
			return err
		})
	}
	s.Options(config.Directive{Name: "rewrite", Block: rules},
		field("name "+matching+" TO [answer auto | answer name|value FROM TO]...",
			func(args []string) (rule, error) { return parseName(s, args) }),
		field("type FROM TO", parseType),
		field("class FROM TO", parseClass),
		field("ttl "+matching+" SECONDS|MIN-MAX", parseTTL),
		field("rcode "+matching+" FROM TO", parseRcode),
		field("cname "+matching+" TO", parseCNAME),
		field("edns0 local|nsid|subnet set|append|replace|unset [VALUE...]", parseEDNS),
	)
	return rw
}

// Merged is the rules of all directives of a block as one plugin, so that
// `stop` ends all of them.
func Merged(parts []plugin.Plugin) plugin.Plugin {
	all := new(rewrite)
	for _, p := range parts {
		all.rules = append(all.rules, p.(*rewrite).rules...)
	}
	return all
}

func (rw *rewrite) Serve(ctx context.Context, q *plugin.Query, next plugin.Handler) (*wire.Msg, error) {
	ask := q
	var back []answerFunc
	for _, r := range rw.rules {
		out, undo, fits := r.ask(ask)
		if !fits {
			continue
		}
		if _, ok := wire.IsDomainName(out.Name); !ok {
			return nil, fmt.Errorf("rewrite %s: %q is not a name", q.Name, out.Name)
		}
		if out != ask {
			q.Record(plugin.Step{Plugin: "rewrite", Decision: "rewritten", Name: out.Name, Type: out.Type})
		}
		ask = out
		if undo != nil {
			back = append(back, undo)
		}
		if r.stop {
			break
		}
	}
	m, err := next(ctx, ask)
	if ask != q {
		q.Merge(ask)
	}
	if errors.Is(err, plugin.ErrDrop) {
		return nil, err
	}
	if err != nil { // a rule may give the client another code
		m = plugin.Refusal(wire.RcodeServerFailure)
	}
	if m == nil || len(back) == 0 {
		return orError(m, err)
	}
	m = m.Copy()
	for i := len(back) - 1; i >= 0; i-- {
		if err := back[i](ctx, q, m); err != nil {
			return nil, err
		}
	}
	return orError(m, err)
}

// orError returns the error in place of the SERVFAIL that stands for it.
func orError(m *wire.Msg, err error) (*wire.Msg, error) {
	if err != nil && (m == nil || m.Rcode == wire.RcodeServerFailure) {
		return nil, err
	}
	return m, nil
}
