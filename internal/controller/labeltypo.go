package controller

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

const (
	labelDomain = "nodenet.io/"
	labelSearch = labelDomain + "dns-search"
)

// labelNames are the labels that nodenet reads, without their domain.
var labelNames = sync.OnceValue(func() []string {
	names := []string{state.LabelService, state.LabelIngress, state.LabelWeight, labelSearch}
	for i := range spec.ServiceSettings {
		names = append(names, state.LabelService+"-"+spec.ServiceSettings[i].Flag())
	}
	for i := range spec.IngressSettings {
		names = append(names, state.LabelIngress+"-"+spec.IngressSettings[i].Flag())
	}
	for i := range names {
		names[i] = strings.TrimPrefix(names[i], labelDomain)
	}
	return names
})

// meantLabel returns the label of nodenet that a misspelt one stands for, if one is near. wrong is false for
// nodenet's labels, and for those of users and other programs.
func meantLabel(label string) (meant string, wrong bool) {
	rest, ours := strings.CutPrefix(label, labelDomain)
	name, _, further := strings.Cut(rest, ".")
	if ours && slices.Contains(labelNames(), name) && (!further || strings.HasPrefix(labelDomain+name, state.LabelService)) {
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
		return labelDomain + near, true
	}
	if near := word.Nearest(name, labelNames()); service != "" && strings.HasPrefix(labelDomain+near, state.LabelService) {
		return labelDomain + near + "." + service, true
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

// LabelTypos returns the labels that look like nodenet's but have no effect, in order.
func LabelTypos(labels map[string]string) (typos []error) {
	for _, label := range slices.Sorted(maps.Keys(labels)) {
		switch meant, wrong := meantLabel(label); {
		case meant != "":
			typos = append(typos, misspelt(label, meant))
		case wrong:
			typos = append(typos, fmt.Errorf("label %s: nodenet has no such label, remove it", word.Shown(label)))
		case label == labelSearch:
			if _, err := word.OneOf("on", "off")(labels[label]); err != nil {
				typos = append(typos, fmt.Errorf("label %s=%w", label, err))
			}
		}
	}
	return typos
}

// MisspeltRestriction returns an error if a label is a misspelling of one that restricts access, and that one is
// missing. The caller then declares nothing, because the service or route would be open to all.
func MisspeltRestriction(labels map[string]string, restrictions ...string) error {
	for label := range labels {
		if meant, _ := meantLabel(label); slices.Contains(restrictions, meant) && labels[meant] == "" {
			return misspelt(label, meant)
		}
	}
	return nil
}

func misspelt(label, meant string) error {
	return fmt.Errorf("label %s: nodenet has no such label, did you mean %s?", word.Shown(label), meant)
}
