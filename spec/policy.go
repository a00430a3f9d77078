package spec

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"nodenet/spec/word"
)

// Policy restricts the connections to and from the endpoints that it selects. In a direction in which some
// policy selects an endpoint, only what
// one of these policies allows passes; an endpoint without a policy is open.
type Policy struct {
	Name      string            `json:"name" cbor:"2,keyasint"`
	Namespace string            `json:"namespace" cbor:"1,keyasint"`
	Selector  map[string]string `json:"select,omitempty" cbor:"3,keyasint,omitempty"` // empty: all endpoints of the namespace
	Ingress   []PolicyRule      `json:"ingress,omitempty" cbor:"4,keyasint,omitempty"`
	Egress    []PolicyRule      `json:"egress,omitempty" cbor:"5,keyasint,omitempty"`
	// DenyIngress and DenyEgress isolate also where there are no rules.
	DenyIngress bool   `json:"denyIngress,omitempty" cbor:"6,keyasint,omitempty"`
	DenyEgress  bool   `json:"denyEgress,omitempty" cbor:"7,keyasint,omitempty"`
	Source      string `json:"source,omitempty" cbor:"8,keyasint,omitempty"` // one of the From constants
	// Expressions narrow Selector. Only policies from Kubernetes have any.
	Expressions []LabelExpression `json:"expressions,omitempty" cbor:"9,keyasint,omitempty"`
}

// PolicyRule allows traffic with any of its peers on any of its ports.
type PolicyRule struct {
	Peers []PolicyPeer `json:"peers,omitempty" cbor:"1,keyasint,omitempty"` // empty: everybody
	Ports []PolicyPort `json:"ports,omitempty" cbor:"2,keyasint,omitempty"` // empty, like NamedPorts: every port and protocol
	// NamedPorts are ports of the destination. Only policies from Kubernetes have any.
	NamedPorts []NamedPort `json:"namedPorts,omitempty" cbor:"3,keyasint,omitempty"`
}

// PolicyPeer is the other end of what a rule allows: the nodes, a prefix, or
// endpoints by namespace and labels. It is one of the three.
type PolicyPeer struct {
	Namespace string            `json:"namespace,omitempty" cbor:"1,keyasint,omitempty"` // AnyNamespace: every one; empty, with Labels: the policy's
	Labels    map[string]string `json:"labels,omitempty" cbor:"2,keyasint,omitempty"`
	Prefix    netip.Prefix      `json:"prefix,omitzero" cbor:"3,keyasint,omitempty"`
	Except    []netip.Prefix    `json:"except,omitempty" cbor:"4,keyasint,omitempty"` // parts of Prefix that are left out
	Node      bool              `json:"node,omitempty" cbor:"5,keyasint,omitempty"`
	// Expressions narrow Labels. Only policies from Kubernetes have any.
	Expressions []LabelExpression `json:"expressions,omitempty" cbor:"6,keyasint,omitempty"`
}

// PolicyPort is a range of ports, of one port in most cases.
type PolicyPort struct {
	Protocol string `json:"protocol" cbor:"1,keyasint"` // tcp, udp or sctp
	First    uint16 `json:"port" cbor:"2,keyasint"`
	Last     uint16 `json:"last" cbor:"3,keyasint"`
}

// AnyNamespace is every namespace in a PolicyPeer.
const AnyNamespace = "*"

// Key returns NAMESPACE/NAME, the key of the policy's records.
func (p *Policy) Key() string { return p.Namespace + "/" + p.Name }

// FullName returns the name as people write it: NAME.NAMESPACE.
func (p *Policy) FullName() string { return p.Name + "." + p.Namespace }

// Direction is that of a connection, seen from the endpoint that a policy selects.
type Direction uint8

const (
	Ingress Direction = iota
	Egress
)

// Directions are both.
var Directions = [...]Direction{Ingress, Egress}

func (d Direction) String() string { return [...]string{"ingress", "egress"}[d] }

// Rules returns the rules for a direction, and whether the policy isolates the
// endpoints that it selects: only what policies allow passes then.
func (p *Policy) Rules(d Direction) (rules []PolicyRule, isolates bool) {
	if d == Ingress {
		return p.Ingress, p.DenyIngress || len(p.Ingress) > 0
	}
	return p.Egress, p.DenyEgress || len(p.Egress) > 0
}

// Selects reports whether the policy is about an endpoint with these labels.
func (p *Policy) Selects(namespace string, labels map[string]string) bool {
	return namespace == p.Namespace && Matches(p.Selector, labels) && MatchesAll(p.Expressions, labels)
}

// Is reports whether a peer of a policy in the namespace own is about an
// endpoint. A prefix is about addresses and a node about nodes, so they are not.
func (p *PolicyPeer) Is(own, namespace string, labels map[string]string) bool {
	if p.Node || p.Prefix.IsValid() || p.Namespace != AnyNamespace && namespace != cmp.Or(p.Namespace, own) {
		return false
	}
	return Matches(p.Labels, labels) && MatchesAll(p.Expressions, labels)
}

// Covers reports whether an address is of the peer's prefix and not of a part that
// is left out.
func (p *PolicyPeer) Covers(a netip.Addr) bool {
	return p.Prefix.Contains(a) && !Within(a, p.Except)
}

// Matches reports whether an endpoint's labels have all that a selector asks for.
func Matches(selector, labels map[string]string) bool {
	for k, v := range selector {
		if has, ok := labels[k]; !ok || has != v {
			return false
		}
	}
	return true
}

// PolicySettings are the directives of a `policy` block.
var PolicySettings = []Setting[Policy]{
	{Name: "select", Args: "KEY=VALUE...", Help: "labels of the endpoints that it applies to", Repeat: true,
		Set:   func(p *Policy, args []string) error { return addLabels(&p.Selector, args) },
		Typos: eachWord(word.SelectorTypo),
		Lines: func(p *Policy) []Directive {
			return append(labelLines(p.Selector), linesOf(p.Expressions, LabelExpression.words)...)
		}},
	direction("ingress", "from", func(p *Policy) *[]PolicyRule { return &p.Ingress }),
	direction("egress", "to", func(p *Policy) *[]PolicyRule { return &p.Egress }),
	{Name: "deny", Args: "ingress|egress [egress]", Help: "isolate also without rules", Repeat: true,
		Set: func(p *Policy, args []string) error {
			for _, a := range args {
				way, err := word.OneOf("ingress", "egress")(a)
				if err != nil {
					return err
				}
				p.DenyIngress = p.DenyIngress || way == "ingress"
				p.DenyEgress = p.DenyEgress || way == "egress"
			}
			return nil
		},
		Lines: func(p *Policy) []Directive {
			return append(lineIf(p.DenyIngress, "ingress"), lineIf(p.DenyEgress, "egress")...)
		}},
}

// direction is a block of rules. Each block begins a rule, and its lines belong
// to the rule that was begun last.
func direction(name, preposition string, rules func(*Policy) *[]PolicyRule) Setting[Policy] {
	last := func(p *Policy) *PolicyRule {
		all := *rules(p)
		return &all[len(all)-1]
	}
	return Setting[Policy]{
		Name: name, Help: "rule that allows traffic", Repeat: true,
		Set: func(p *Policy, _ []string) error { *rules(p) = append(*rules(p), PolicyRule{}); return nil },
		Lines: func(p *Policy) (lines []Directive) {
			for _, r := range *rules(p) {
				var l Directive
				for _, peer := range r.Peers {
					l.Block = append(l.Block, Directive{Name: preposition, Args: peer.words()})
				}
				for _, port := range r.Ports {
					l.Block = append(l.Block, Directive{Name: "port", Args: []string{port.String()}})
				}
				for _, port := range r.NamedPorts {
					l.Block = append(l.Block, Directive{Name: "port", Args: []string{port.Name + "/" + port.Protocol}})
				}
				lines = append(lines, l)
			}
			return lines
		},
		Block: []Setting[Policy]{
			{Name: preposition, Repeat: true, Typos: peerTypos,
				Args: "namespace NAME|* [labels KEY=VALUE...] | labels KEY=VALUE... | prefix PREFIX [except " +
					"PREFIX...] | node",
				Set: func(p *Policy, args []string) error {
					peer, err := parsePeer(args)
					if err == nil {
						last(p).Peers = append(last(p).Peers, peer)
					}
					return err
				}},
			{Name: "port", Args: "PORT[-LAST][/PROTO]...", Repeat: true,
				Set: func(p *Policy, args []string) error {
					for _, a := range args {
						port, err := ParsePolicyPort(a)
						if err != nil {
							return err
						}
						last(p).Ports = append(last(p).Ports, port)
					}
					return nil
				}},
		},
	}
}

// parsePeer parses what follows `from` or `to`.
func parsePeer(args []string) (peer PolicyPeer, err error) {
	kind, rest := args[0], args[1:]
	switch {
	case kind == "node" && len(rest) > 0:
		return peer, fmt.Errorf("node %s: unknown words after node, which means all nodes", strings.Join(rest, " "))
	case kind == "node":
		peer.Node = true
		return peer, nil
	case len(rest) == 0 && slices.Contains([]string{"namespace", "labels", "prefix"}, kind):
		return peer, fmt.Errorf("%s: nothing after it, write `namespace NAME`, `labels KEY=VALUE` or `prefix PREFIX`", kind)
	case kind == "prefix":
		if peer.Prefix, err = word.AnyPrefix(rest[0]); err != nil || len(rest) == 1 {
			return peer, err
		}
		if rest[1] != "except" || len(rest) == 2 {
			return peer, fmt.Errorf("%s: unknown words after the prefix, write `except PREFIX...` or nothing",
				strings.Join(rest[1:], " "))
		}
		for _, a := range rest[2:] {
			x, err := word.AnyPrefix(a)
			if err != nil {
				return peer, err
			}
			peer.Except = append(peer.Except, x)
		}
		return peer, peer.validate()
	case kind == "namespace":
		if peer.Namespace = rest[0]; rest[0] != AnyNamespace {
			if peer.Namespace, err = word.Label("namespace", 63)(word.AsNamespace(rest[0])); err != nil {
				return peer, err
			}
		}
		if rest = rest[1:]; len(rest) == 0 {
			return peer, nil
		}
		if rest[0] != "labels" || len(rest) == 1 {
			return peer, fmt.Errorf("%s: unknown words after the namespace, write `labels KEY=VALUE...` or nothing",
				strings.Join(rest, " "))
		}
		return peer, addLabels(&peer.Labels, rest[1:])
	case kind == "labels":
		return peer, addLabels(&peer.Labels, rest)
	}
	return peer, fmt.Errorf("%s: unknown word%s", kind, word.Meant(kind, []string{"namespace", "labels", "prefix",
		"node"}))
}

// words returns the peer as parsePeer reads it.
func (p *PolicyPeer) words() []string {
	switch {
	case p.Node:
		return []string{"node"}
	case p.Prefix.IsValid():
		words := []string{"prefix", p.Prefix.String()}
		for i, x := range p.Except {
			if i == 0 {
				words = append(words, "except")
			}
			words = append(words, x.String())
		}
		return words
	}
	var words []string
	if p.Namespace != "" {
		words = append(words, "namespace", p.Namespace)
	}
	for i, k := range slices.Sorted(maps.Keys(p.Labels)) {
		if i == 0 {
			words = append(words, "labels")
		}
		words = append(words, k+"="+p.Labels[k])
	}
	for _, x := range p.Expressions {
		words = append(words, x.words()...)
	}
	return words
}

// ParsePolicyPort parses PORT[-LAST][/PROTO].
func ParsePolicyPort(s string) (p PolicyPort, err error) {
	number, proto, err := word.CutProtocol(s)
	if err != nil {
		return p, err
	}
	p.Protocol = proto
	p.First, p.Last, err = word.Ports(number)
	p.Last = max(p.First, p.Last)
	return p, err
}

// String returns PORT[-LAST]/PROTO.
func (p PolicyPort) String() string { return portText(p.First, p.Last, p.Protocol) }

// Validate returns what is wrong with a policy, or nil.
func (p *Policy) Validate() error {
	if !word.IsLabel(p.Name) || !word.IsLabel(p.Namespace) {
		return fmt.Errorf("%s: not NAME.NAMESPACE of letters, digits and inner hyphens, at most 63 each", p.FullName())
	}
	if len(p.Ingress)+len(p.Egress) == 0 && !p.DenyIngress && !p.DenyEgress {
		return errors.New("has no rules, add `ingress { … }`, `egress { … }` or `deny ingress`")
	}
	for _, d := range []struct {
		name  string
		rules []PolicyRule
	}{{"ingress", p.Ingress}, {"egress", p.Egress}} {
		for i, r := range d.rules {
			for _, peer := range r.Peers {
				if err := peer.validate(); err != nil {
					return fmt.Errorf("%s rule %d: %w", d.name, i+1, err)
				}
			}
			for _, port := range r.Ports {
				if !word.IsProtocol(port.Protocol) || port.First == 0 || port.Last < port.First {
					return fmt.Errorf("%s rule %d: port %s: not a range from 1 to 65535 of tcp, udp or sctp",
						d.name, i+1, port)
				}
			}
		}
	}
	return p.validateExtensions()
}

func (p *PolicyPeer) validate() error {
	endpoints, prefix := p.Namespace != "" || len(p.Labels) > 0, p.Prefix != netip.Prefix{}
	switch {
	case p.Node && (prefix || endpoints), prefix && endpoints, !p.Node && !prefix && !endpoints:
		return errors.New("a peer is one of: the nodes, a prefix, or endpoints by namespace and labels")
	case len(p.Except) > 0 && !prefix:
		return fmt.Errorf("except %s: without a prefix that it is part of", p.Except[0])
	case p.Namespace != "" && p.Namespace != AnyNamespace && !word.IsLabel(p.Namespace):
		return fmt.Errorf("namespace %q: not a DNS label or *", p.Namespace)
	case !prefix:
		return nil
	}
	if err := word.CheckPrefix(p.Prefix); err != nil {
		return fmt.Errorf("prefix %w", err)
	}
	for _, x := range p.Except {
		if err := word.CheckPart(x, p.Prefix); err != nil {
			return fmt.Errorf("except %w", err)
		}
	}
	return nil
}
