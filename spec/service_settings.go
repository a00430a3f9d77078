package spec

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"nodenet/spec/word"
)

// ServiceSettings are the directives of a `service` block, in the order in
// which they are printed.
var ServiceSettings = []Setting[Service]{
	{Name: "vip", Args: "ADDR [ADDR6]|none", Help: "service address, one of each IP version, or none for a headless " +
		"service (default: allocate one)",
		Set: func(s *Service, args []string) (err error) {
			s.VIP, s.VIP6, s.Headless, err = parseVIPs(args)
			return err
		},
		Lines: func(s *Service) []Directive {
			if s.Headless {
				return lineIf(true, "none")
			}
			return lineIf(s.VIP.IsValid() || s.VIP6.IsValid(), strings.Fields(vipText(s.VIP, s.VIP6))...)
		}},
	{Name: "families", Args: "ipv4 [ipv6]", Help: "IP versions that it is reached by: ipv4, ipv6 or both (default: " +
		"those of the service range)",
		Set: func(s *Service, args []string) (err error) {
			s.Families, err = parseFamilies(args)
			return err
		},
		Lines: func(s *Service) []Directive { return lineIf(len(s.Families) > 0, s.Families...) }},
	{Name: "port", Args: "[NAME] PORT[-LAST][:TARGET][/PROTO]... [nodeport PORT]", Repeat: true,
		Help: "port or range; TARGET is a number or the name of an endpoint's port",
		Set: func(s *Service, args []string) error {
			ports, err := parseServicePorts(args)
			s.Ports = append(s.Ports, ports...)
			return err
		},
		Lines: func(s *Service) []Directive { return linesOf(s.Ports, ServicePort.words) }},
	{Name: "select", Args: "KEY=VALUE...", Help: "labels that its endpoints have", Repeat: true,
		Set:   func(s *Service, args []string) error { return addLabels(&s.Selector, args) },
		Typos: eachWord(word.SelectorTypo),
		Lines: func(s *Service) []Directive { return labelLines(s.Selector) }},
	{Name: "backend", Args: "ADDR[:PORT]... [weight N]", Repeat: true,
		Help: "explicit backend, beside those found by labels; ADDR[:PORT]@NODE is one at the site of a node",
		Set: func(s *Service, args []string) error {
			all, err := parseBackends(args)
			s.Explicit = append(s.Explicit, all...)
			return err
		},
		Lines: func(s *Service) []Directive { return linesOf(s.Explicit, Backend.words) }},
	One("external", "NAME", "name outside the cluster that this one stands for (CNAME)",
		func(s *Service) *string { return &s.External }, word.Domain).WithTypos(word.HostTypo),
	{Name: "nodeport", Args: "[PORT...]", Help: "node ports of the ports in their order (auto: allocate them)",
		Set:   func(s *Service, args []string) error { return s.setNodePorts(args) },
		Lines: func(s *Service) []Directive { return lineIf(s.NodePorts) }},
	Prefixes("nodeport_addresses", "host addresses on which node ports listen (default: all but loopback)",
		func(s *Service) *[]netip.Prefix { return &s.NodeAddrs }).AsProtection(),
	Each("address", "ADDR...", "external address on which every node accepts connections",
		func(s *Service) *[]netip.Addr { return &s.Addresses }, word.Addr),
	Flag("announce", "let one node answer ARP for each address", func(s *Service) *bool { return &s.Announce }),
	Prefixes("source", "clients that may come from outside (default: all)",
		func(s *Service) *[]netip.Prefix { return &s.Sources }).AsProtection(),
	One("health_port", "PORT", "TCP port of every node that reports whether the node has a ready backend",
		func(s *Service) *uint16 { return &s.HealthPort }, word.Port),
	One("balance", "random|source|maglev", "how a backend is chosen (default: random)",
		func(s *Service) *string { return &s.Balance }, parseBalance),
	One("affinity", "DURATION", "how long a client address keeps its backend",
		func(s *Service) *Duration { return &s.Affinity }, Between(time.Second, 24*time.Hour, time.Second)),
	One("inside", "all|local|prefer-node|prefer-zone", "backends for clients in the cluster (default: all)",
		func(s *Service) *string { return &s.Inside }, parsePolicy),
	One("outside", "all|local|prefer-node|prefer-zone",
		"backends for clients of node ports and external addresses (default: all)",
		func(s *Service) *string { return &s.Outside }, parsePolicy),
	One("slow_start", "DURATION", "time that a new backend takes to reach its whole share",
		func(s *Service) *Duration { return &s.SlowStart }, Between(time.Second, time.Hour, time.Millisecond)),
	Setting[Service]{Name: "check", Args: "TYPE [ARG...]", Help: `health check: tcp, "http [PATH]", "https [PATH]", "exec PROGRAM [ARG...]", udp or "dns [NAME]"`,
		Set: func(s *Service, args []string) (err error) {
			s.Probe, err = ParseProbe(args)
			return err
		},
		Typos: func(args []string) error {
			if args[0] == "exec" {
				args = args[:min(2, len(args))]
			}
			return eachWord(word.Stray)(args)
		},
		Lines: func(s *Service) []Directive {
			if s.Probe == nil {
				return nil
			}
			return []Directive{{Args: []string{s.Probe.Type}, Block: Print(s, probeSettings)}}
		},
		Block: probeSettings}.WithSecret(Secret[Service]{Text: hideCheck}),
}

// probeSettings are the lines in the braces after `check TYPE`.
var probeSettings = []Setting[Service]{
	probeSetting(One("port", "PORT", "port to check (default: the first port's target)",
		func(p *Probe) *uint16 { return &p.Port }, word.Port)),
	probeSetting(One("path", "PATH", "path that an http check requests (default: /)",
		func(p *Probe) *string { return &p.Path }, word.URLPath).
		WithSecret(secretString(HideQuery, func(p *Probe) *string { return &p.Path }))),
	probeSetting(One("host", "NAME", "host name that an http check requests, or name that a dns check looks up",
		func(p *Probe) *string { return &p.Host }, word.Host)),
	probeSetting(Setting[Probe]{Name: "command", Args: "PROGRAM [ARG...]", Help: "program that an exec check runs",
		Set: func(p *Probe, args []string) (err error) {
			p.Command, err = word.Command(args)
			return err
		},
		Typos: func(args []string) error { return word.Stray(args[0]) },
		Lines: func(p *Probe) []Directive { return lineIf(len(p.Command) > 0, p.Command...) }}.WithSecret(secretArguments)),
	probeSetting(One("interval", "DURATION", "time between two checks (default: 2s)",
		func(p *Probe) *Duration { return &p.Interval }, Between(minInterval, maxInterval, time.Millisecond))),
	probeSetting(One("timeout", "DURATION", "time that one check may take (default: 1s)",
		func(p *Probe) *Duration { return &p.Timeout }, Between(minInterval, maxInterval, time.Millisecond))),
	probeSetting(One("rise", "N", "consecutive successes that mark a backend ready (default: 1)",
		func(p *Probe) *int { return &p.Rise }, word.IntIn(1, maxRow))),
	probeSetting(One("fall", "N", "consecutive failures that mark it not ready (default: 2)",
		func(p *Probe) *int { return &p.Fall }, word.IntIn(1, maxRow))),
}

// probeSetting makes a probe's setting one of the service that has the probe.
func probeSetting(s Setting[Probe]) Setting[Service] {
	var secret *Secret[Service]
	if s.Secret != nil {
		secret = &Secret[Service]{Text: s.Secret.Text, Value: func(svc *Service, mask Mask) {
			if svc.Probe != nil {
				svc.Probe = new(*svc.Probe)
				s.Secret.Value(svc.Probe, mask)
			}
		}}
	}
	return Setting[Service]{
		Name: s.Name, Args: s.Args, Help: s.Help, Typos: s.Typos, Secret: secret,
		Set: func(svc *Service, args []string) error {
			if svc.Probe == nil { // its type was wrong, and reported
				return s.Set(&Probe{}, args)
			}
			return s.Set(svc.Probe, args)
		},
		Lines: func(svc *Service) []Directive { return s.Lines(svc.Probe) },
	}
}

// labelLines is a line for each label, in order.
func labelLines(labels map[string]string) []Directive {
	return linesOf(slices.Sorted(maps.Keys(labels)), func(k string) []string { return []string{k + "=" + labels[k]} })
}
