package state

import (
	"slices"
	"strings"
	"sync"

	"nodenet/spec"
	"nodenet/spec/word"
)

// LabelDomain begins the labels of nodenet. LabelSearch switches a workload's DNS search path on or off.
const (
	LabelDomain = "nodenet.io/"
	LabelSearch = LabelDomain + "dns-search"
)

// Labels for what a Nodefile has in the first line of a block. Like those of settings, they may end in a dot and the
// name of a further service or route.
const (
	LabelServiceNetwork = LabelService + "-network" // the only network in whose namespace the service is declared
	LabelIngressNetwork = LabelIngress + "-network" // the network over which a route reaches the workload
	LabelIngressService = LabelIngress + "-service" // one of the workload's own services
	LabelIngressPort    = LabelIngress + "-port"    // of that service
)

// LabelIngressClosed lists routes that refuse all clients; see ClosedRoute. A final * stands for string_prefix.
const LabelIngressClosed = LabelIngress + "-closed"

// RouteRestrictions are the labels without which a route would be open to more clients.
var RouteRestrictions = []string{LabelIngress + "-client", LabelIngress + "-user", LabelIngress + "-forward-auth",
	LabelIngress + "-private", LabelIngressClosed}

// CutLabel splits a label of nodenet before the name of a further service or route. The suffix includes its dot.
func CutLabel(label string) (base, suffix string) {
	rest, ours := strings.CutPrefix(label, LabelDomain)
	if i := strings.IndexByte(rest, '.'); ours && i >= 0 {
		return LabelDomain + rest[:i], rest[i:]
	}
	return label, ""
}

// labelNames are the labels that nodenet reads, without their domain.
var labelNames = sync.OnceValue(func() []string {
	names := []string{LabelService, LabelIngress, LabelWeight, LabelSearch, LabelAllowFrom}
	for label := range spec.Labels(LabelService, spec.ServiceSettings) {
		names = append(names, label)
	}
	for label := range spec.Labels(LabelIngress, spec.IngressSettings) {
		names = append(names, label)
	}
	names = append(names, LabelServiceNetwork, LabelIngressNetwork, LabelIngressService, LabelIngressPort, LabelIngressClosed)
	for i := range names {
		names[i] = strings.TrimPrefix(names[i], LabelDomain)
	}
	return names
})

// MeantLabel returns the label of nodenet that a misspelt one stands for, if one is near. wrong is false for
// nodenet's labels, and for those of users and other programs.
func MeantLabel(label string) (meant string, wrong bool) {
	rest, ours := strings.CutPrefix(label, LabelDomain)
	if base, suffix := CutLabel(label); ours && isLabelName(base) && (suffix == "" || takesName(base, suffix[1:])) {
		return "", false
	}
	if !ours {
		if rest = afterDomain(strings.ToLower(word.Bare(label))); rest == "" {
			return "", false
		}
	}
	// A dot stands for a hyphen, as in the labels of other proxies, or begins the name of a further service or route.
	name, further, _ := strings.Cut(rest, ".")
	base := LabelDomain + word.Nearest(name, labelNames())
	named := further != "" && takesName(base, further)
	near := word.Nearest(strings.ReplaceAll(rest, ".", "-"), labelNames())
	if near != "" && (!named || LabelDomain+near != base) { // otherwise a short name has passed for a typo
		return LabelDomain + near, true
	}
	if named {
		return base + "." + further, true
	}
	return "", ours
}

func isLabelName(label string) bool {
	return slices.Contains(labelNames(), strings.TrimPrefix(label, LabelDomain))
}

// takesName reports whether a label may end in a dot and a name. A route cannot be named like a setting:
// nodenet.io/ingress.client is a restriction with a typo.
func takesName(label, name string) bool {
	if !strings.HasPrefix(label, LabelIngress) {
		return strings.HasPrefix(label, LabelService)
	}
	restricts := func(l string) bool {
		return word.Nearest(name, []string{strings.TrimPrefix(l, LabelIngress+"-")}) != ""
	}
	return word.IsLabel(name) && label != LabelIngressClosed && !isLabelName(label+"-"+name) &&
		(label != LabelIngress || !slices.ContainsFunc(RouteRestrictions, restricts))
}

// afterDomain returns what follows a misspelling of nodenet's domain; empty: the label begins with none.
func afterDomain(label string) string {
	if domain, rest, ok := strings.Cut(label, "/"); ok && word.Nearest(domain, []string{"nodenet.io", "nodenet"}) != "" {
		return rest
	}
	if rest, ok := strings.CutPrefix(label, "nodenet."); ok {
		return strings.TrimPrefix(rest, "io.")
	}
	return ""
}
