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

// labelNames are the labels that nodenet reads, without their domain.
var labelNames = sync.OnceValue(func() []string {
	names := []string{LabelService, LabelIngress, LabelWeight, LabelSearch}
	for i := range spec.ServiceSettings {
		names = append(names, LabelService+"-"+spec.ServiceSettings[i].Flag())
	}
	for i := range spec.IngressSettings {
		names = append(names, LabelIngress+"-"+spec.IngressSettings[i].Flag())
	}
	for i := range names {
		names[i] = strings.TrimPrefix(names[i], LabelDomain)
	}
	return names
})

// MeantLabel returns the label of nodenet that a misspelt one stands for, if one is near. wrong is false for
// nodenet's labels, and for those of users and other programs.
func MeantLabel(label string) (meant string, wrong bool) {
	rest, ours := strings.CutPrefix(label, LabelDomain)
	name, _, further := strings.Cut(rest, ".")
	if ours && slices.Contains(labelNames(), name) && (!further || strings.HasPrefix(LabelDomain+name, LabelService)) {
		return "", false
	}
	if !ours {
		if rest = afterDomain(strings.ToLower(word.Bare(label))); rest == "" {
			return "", false
		}
	}
	// A dot stands for a hyphen, as in the labels of other proxies, or begins the name of a further service.
	name, service, _ := strings.Cut(rest, ".")
	if near := word.Nearest(strings.ReplaceAll(rest, ".", "-"), labelNames()); near != "" {
		return LabelDomain + near, true
	}
	if near := word.Nearest(name, labelNames()); service != "" && strings.HasPrefix(LabelDomain+near, LabelService) {
		return LabelDomain + near + "." + service, true
	}
	return "", ours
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
