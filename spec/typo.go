package spec

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"sync"

	"nodenet/spec/word"
)

// A typo is a value that is valid but does not do what its writer means, such as the selector app="db". Earlier
// releases stored such values, so Validate accepts them. Commands refuse them, and in a Nodefile they are notices.

// Typo returns the typing mistake in the arguments of a line that Set accepts, or nil.
func (s *Setting[T]) Typo(args []string) error {
	if s.Typos != nil {
		return s.Typos(args)
	}
	return eachWord(word.Stray)(args)
}

// WithTypos returns the setting with its own search for typing mistakes in each argument.
func (s Setting[T]) WithTypos(find func(string) error) Setting[T] {
	s.Typos = eachWord(find)
	return s
}

// Prefixes is a setting with a list of prefixes and addresses.
func Prefixes[T any](name, help string, at func(*T) *[]netip.Prefix) Setting[T] {
	s := Each(name, "PREFIX...", help, at, word.PrefixOrAddr)
	s.Typos = word.NetmaskTypo
	return s
}

// eachWord returns the first error of find.
func eachWord(find func(string) error) func([]string) error {
	return func(args []string) error {
		for _, a := range args {
			if err := find(a); err != nil {
				return err
			}
		}
		return nil
	}
}

// Typos returns the typing mistakes in the settings of a valid t, or nil.
func Typos[T any](t *T, settings []Setting[T]) error { return typosIn(Print(t, settings), settings) }

func typosIn[T any](lines []Directive, settings []Setting[T]) error {
	var errs []error
	for _, l := range lines {
		s := &settings[slices.IndexFunc(settings, func(s Setting[T]) bool { return s.Name == l.Name })]
		if err := s.Typo(l.Args); err != nil {
			errs = append(errs, fmt.Errorf("%s %w", l.Name, err))
		}
		errs = append(errs, typosIn(l.Block, s.Block))
	}
	return errors.Join(errs...)
}

// peerTypos checks the labels of what follows `from` or `to`.
func peerTypos(args []string) error {
	return eachWord(func(a string) error {
		if !strings.Contains(a, "=") {
			return nil
		}
		return word.SelectorTypo(a)
	})(args)
}

// MeantLabels returns labels or a selector without their typing mistakes; false: none can be corrected.
func MeantLabels(labels map[string]string) (meant map[string]string, differs bool) {
	meant = maps.Clone(labels)
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		words := word.MeantLabels(key + "=" + labels[key])
		if words != nil {
			differs = true
			delete(meant, key)
		}
		for _, w := range words {
			k, v, _ := strings.Cut(w, "=")
			meant[k] = v
		}
	}
	return meant, differs
}

// Corrected returns the policy that protects the endpoints which a mistyped selector was meant for. It is named
// NAME-corrected. False: the selector has no mistake whose meaning is certain.
func (p *Policy) Corrected() (Policy, bool) {
	selector, differs := MeantLabels(p.Selector)
	if !differs {
		return Policy{}, false
	}
	const suffix = "-corrected"
	c := *p
	c.Name, c.Selector = p.Name[:min(len(p.Name), 63-len(suffix))]+suffix, selector
	for _, rules := range []*[]PolicyRule{&c.Ingress, &c.Egress} {
		*rules = slices.Clone(*rules)
		for i := range *rules {
			r := &(*rules)[i]
			r.Peers = slices.Clone(r.Peers)
			for j := range r.Peers {
				r.Peers[j].Labels, _ = MeantLabels(r.Peers[j].Labels)
			}
		}
	}
	return c, true
}

var (
	// everythingBelow ends a path by which other proxies mean the path and all below it.
	everythingBelow = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`/?(\.?\*+|\(\.[*+]\))$`)
	})
	// pathPattern is the syntax of other proxies and routers: wildcards, lists and parameters.
	pathPattern = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`[*{}|^<>\[\]",]|/:[a-zA-Z]`)
	})
)

// Corrected returns the route that is meant by a path with a final wildcard or semicolon, such as /admin/*.
// False: the path has no mistake whose meaning is certain.
func (r *IngressRoute) Corrected() (IngressRoute, bool) {
	c := *r
	bare := word.Bare(r.Path)
	c.Path = everythingBelow().ReplaceAllString(bare, "")
	if c.Path == r.Path {
		return c, false
	}
	if c.Exact = r.Exact && c.Path == bare; !c.Exact {
		c.Path = "/" + strings.Trim(c.Path, "/")
	}
	return c, !pathPattern().MatchString(c.Path) && c.validateRoute() == nil
}

// PathTypo returns the typing mistake in the route's path, or nil.
func (r *IngressRoute) PathTypo() error {
	if c, ok := r.Corrected(); ok {
		return fmt.Errorf("%s: is taken literally, write %s; a path covers all below it", r.Path, c.Key())
	}
	return prefixTypo(r.Path)
}

func prefixTypo(path string) error {
	if pathPattern().MatchString(path) {
		return fmt.Errorf("%s: is taken literally, write a path without patterns; it covers all below it", path)
	}
	return word.Stray(path)
}

// headerVariable is a variable of nginx, or a placeholder of Caddy.
var headerVariable = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`\B\$\{?[a-z][a-z0-9_]+\}?|\{[a-z][\w.-]+\}`)
})

// headerTypo finds the syntax of other proxies in the name and the value of a header.
func headerTypo(args []string) error {
	name := args[0]
	if bare := strings.TrimLeft(name, "+-"); bare != name {
		return fmt.Errorf("%s: the sign would be part of the name, write %s alone to remove the header, or with a "+
			"value to set it", name, bare)
	}
	if headerVariable().MatchString(strings.Join(args[1:], " ")) {
		return fmt.Errorf("%s: a variable is sent as it is, write a fixed value or remove the line; the service gets "+
			"Host and X-Forwarded-For without one", name)
	}
	return nil
}

// likeClientID is a DHCP client identifier: at least a type and a MAC (RFC 2132 section 9.14).
var likeClientID = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(?i:[0-9a-f]{2}){7,}$`)
})

// machineTypo finds a mistyped MAC or client identifier that passes for a name, and a word that could be either.
func machineTypo(machine string) error {
	mac, err := word.MAC(machine)
	switch {
	case err != nil && word.LikeMAC(machine):
		return fmt.Errorf("%s: not a MAC, so it counts as a host name; write a MAC like 52:54:00:12:34:56, or id:HEX", machine)
	case likeClientID().MatchString(machine):
		return fmt.Errorf("%s: counts as a host name; for a DHCP client identifier write id:%[1]s", machine)
	case err == nil && len(machine) == 12:
		return fmt.Errorf("%s: counts as a MAC, write %s; for a workload of that name write NAME.NAMESPACE", machine, mac)
	}
	return nil
}

// Typo returns the typing mistake in a valid reservation, or nil.
func (r *Reservation) Typo() error {
	if mac, err := word.MAC(r.Name); err == nil {
		return fmt.Errorf("name %s: is a MAC, give it as the MAC %s", r.Name, mac)
	}
	return machineTypo(r.Name)
}

// Typo returns the typing mistake in a valid record, or nil.
func (n *Name) Typo() error {
	if _, err := netip.ParseAddr(n.Name); err == nil {
		return errors.New("is an address, write the name first and its address after it")
	}
	return nil
}
