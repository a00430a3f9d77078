package spec

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"nodenet/spec/word"
)

func parseBalance(s string) (string, error) {
	return word.OrDefault(s, "random", BalanceSource, BalanceMaglev)
}

func parsePolicy(s string) (string, error) {
	return word.OrDefault(s, "all", PolicyLocal, PolicyPreferNode, PolicyPreferZone)
}

// parseFamilies parses the IP versions that a service has addresses of, in any
// order.
func parseFamilies(args []string) ([]string, error) {
	words := strings.Fields(strings.ReplaceAll(strings.Join(args, " "), ",", " "))
	for i, w := range words {
		if _, err := word.OneOf(IPv4, IPv6)(w); err != nil {
			return nil, err
		}
		if slices.Contains(words[:i], w) {
			return nil, fmt.Errorf("%s: given twice, keep one", w)
		}
	}
	return slices.Sorted(slices.Values(words)), nil
}

// parseVIPs parses the addresses of a service, one of each IP version at most,
// or `none`, which is headless.
func parseVIPs(words []string) (v4, v6 netip.Addr, headless bool, err error) {
	for _, w := range words {
		if w == "none" {
			if len(words) > 1 {
				return v4, v6, false, fmt.Errorf("none: means no address at all, remove it or the others")
			}
			return v4, v6, true, nil
		}
		a, err := word.Addr(w)
		switch {
		case err != nil:
			return v4, v6, false, err
		case a.Is4In6() || a.Zone() != "":
			return v4, v6, false, fmt.Errorf("%s: write a plain IPv4 or IPv6 address", w)
		case a.Is4() && v4.IsValid():
			return v4, v6, false, fmt.Errorf("%s: %s is given already, a service has one address of each IP version", w, v4)
		case a.Is6() && v6.IsValid():
			return v4, v6, false, fmt.Errorf("%s: %s is given already, a service has one address of each IP version", w, v6)
		case a.Is4():
			v4 = a
		default:
			v6 = a
		}
	}
	return v4, v6, false, nil
}

func vipText(v4, v6 netip.Addr) string {
	switch {
	case !v6.IsValid():
		return v4.String()
	case !v4.IsValid():
		return v6.String()
	}
	return v4.String() + " " + v6.String()
}

// parseServicePorts parses several plain ports, or one with a name or a node port.
func parseServicePorts(args []string) (ports []ServicePort, _ error) {
	for _, arg := range args {
		if p, err := ParsePort(arg); err == nil {
			ports = append(ports, p)
		}
	}
	if len(ports) == len(args) {
		return ports, nil
	}
	p, err := parseServicePort(args)
	if err != nil {
		return nil, err
	}
	return []ServicePort{p}, nil
}

// parseServicePort parses `[NAME] PORT[-LAST][:TARGET][/PROTO] [nodeport PORT]`.
// NAME=PORT is a form of NAME PORT that fits into one word.
func parseServicePort(args []string) (p ServicePort, err error) {
	if name, rest, ok := strings.Cut(args[0], "="); ok {
		args = append([]string{name, rest}, args[1:]...)
	}
	name := ""
	if len(args) > 1 && args[1] != "nodeport" {
		if name, err = word.PortName(args[0]); err != nil {
			return p, err
		}
		args = args[1:]
	}
	if p, err = ParsePort(args[0]); err != nil {
		return p, err
	}
	p.Name = name
	switch {
	case len(args) == 1:
	case len(args) != 3 || args[1] != "nodeport":
		return p, fmt.Errorf("%s: unknown words after the port, write `nodeport PORT` or nothing",
			strings.Join(args[1:], " "))
	default:
		p.NodePort, err = word.Port(args[2])
	}
	return p, err
}

// ParsePort parses PORT[-LAST][:TARGET][/PROTO]. Its errors begin with the word
// that is wrong.
func ParsePort(s string) (p ServicePort, err error) {
	text, proto, err := word.CutProtocol(s)
	if err != nil {
		return p, err
	}
	p.Protocol = proto
	number, to, mapped := strings.Cut(text, ":")
	if p.Port, p.Last, err = word.Ports(number); err != nil && strings.Contains(number, "-") {
		return p, err
	} else if err != nil {
		return p, fmt.Errorf("%w; a port is [NAME] PORT[-LAST][:TARGET][/PROTO]", err)
	}
	if !mapped {
		return p, nil
	}
	switch {
	case strings.Trim(to, "0123456789") == "":
		p.Target, err = word.Port(to)
	case p.Last != 0 && strings.Trim(to, "0123456789-") == "":
		err = fmt.Errorf("%s: the target of a range is its first port, write %s:%s", s, number,
			to[:strings.IndexByte(to, '-')])
	default:
		p.TargetName, err = word.PortName(to)
	}
	return p, err
}

func (p *ServicePort) key() string { return portText(p.Port, p.Last, p.Protocol) }

// words returns the port as parseServicePort reads it.
func (p ServicePort) words() (words []string) {
	if p.Name != "" {
		words = append(words, p.Name)
	}
	number, proto, _ := strings.Cut(p.key(), "/")
	target := p.TargetName
	if p.Target != 0 {
		target = fmt.Sprint(p.Target)
	}
	if target != "" {
		number += ":" + target
	}
	words = append(words, number+"/"+proto)
	if p.NodePort != 0 {
		words = append(words, "nodeport", fmt.Sprint(p.NodePort))
	}
	return words
}

// setNodePorts gives the ports that are there their node ports, in order. Without
// any, or with `auto`, they are allocated.
func (s *Service) setNodePorts(args []string) error {
	for i, a := range args {
		if a == "auto" {
			s.NodePorts = true
			continue
		}
		n, err := word.Port(a)
		if err != nil {
			return fmt.Errorf("%w, or auto", err)
		}
		if i >= len(s.Ports) {
			return fmt.Errorf("%s: no port that it belongs to, write the ports first", a)
		}
		s.Ports[i].NodePort = n
	}
	s.NodePorts = s.NodePorts || len(args) == 0
	return nil
}

// parseBackends parses `ADDR[:PORT]... [weight N]`. ADDR[:PORT]=N is a form of
// it that fits into one word.
func parseBackends(args []string) ([]Backend, error) {
	weight := 0
	if n := len(args) - 2; n >= 0 && args[n] == "weight" {
		var err error
		if weight, err = word.Number(args[n+1], 1, MaxWeight); err != nil {
			return nil, fmt.Errorf("weight %w", err)
		}
		if args = args[:n]; n == 0 {
			return nil, fmt.Errorf("weight: no address before it, write `backend ADDR[:PORT]... weight %d`", weight)
		}
	}
	var all []Backend
	for _, a := range args {
		b, err := ParseBackend(a)
		if err != nil {
			return nil, err
		}
		b.Weight = cmp.Or(b.Weight, weight)
		all = append(all, b)
	}
	return all, nil
}

// ParseBackend parses ADDR[:PORT][@NODE][=WEIGHT], an IPv6 address with a port in brackets.
func ParseBackend(s string) (b Backend, err error) {
	at, weight, weighted := strings.Cut(s, "=")
	if weighted {
		if b.Weight, err = word.Number(weight, 1, MaxWeight); err != nil {
			return b, fmt.Errorf("%s: weight %w", at, err)
		}
	}
	if at, b.Via, err = cutSite(at); err != nil {
		return b, err
	}
	if a, err := netip.ParseAddr(at); err == nil {
		if b.Addr = a; !word.OfHost(a) {
			return b, fmt.Errorf("%s: not the address of a host", a)
		}
		return b, nil
	}
	ap, err := word.Target(at)
	b.Addr, b.Port = ap.Addr(), ap.Port()
	return b, err
}

// String returns ADDR[:PORT].
func (b Backend) String() string {
	if b.Port == 0 {
		return b.Addr.String()
	}
	return netip.AddrPortFrom(b.Addr, b.Port).String()
}

func (b Backend) words() []string {
	at := atSite(b.String(), b.Via)
	if b.Weight == 0 {
		return []string{at}
	}
	return []string{at, "weight", fmt.Sprint(b.Weight)}
}

// addLabels parses KEY=VALUE words.
func addLabels(to *map[string]string, words []string) error {
	for _, a := range words {
		k, v, err := word.KeyValue(a)
		if err != nil {
			return err
		}
		if old, dup := (*to)[k]; dup {
			return fmt.Errorf("%s: %s=%s is already selected, keep one", a, k, old)
		}
		if *to == nil {
			*to = map[string]string{}
		}
		(*to)[k] = v
	}
	return nil
}
