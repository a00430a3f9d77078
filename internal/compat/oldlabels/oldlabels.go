// Package oldlabels reads labels that were written for release 91ffd3da.
package oldlabels

import (
	"maps"
	"slices"
	"strings"

	"nodenet/internal/state"
	"nodenet/spec"
)

// translations return today's form of the value of a label; empty: the label has no effect.
var translations = []struct {
	label     string
	translate func(string) string
}{
	{state.LabelService + "-port", ports},
	{state.LabelService + "-families", func(text string) string { return strings.Join(words(text), " ") }},
	{state.LabelService + "-check", strings.TrimSpace},
}

// Translate returns the labels of an endpoint in today's form. It does not change its argument.
func Translate(labels map[string]string) map[string]string {
	for _, t := range translations {
		label := t.label
		old, ok := labels[label]
		if !ok {
			continue
		}
		switch text := t.translate(old); text {
		case "":
			labels = maps.Clone(labels)
			delete(labels, label)
		case old:
		default:
			labels = maps.Clone(labels)
			labels[label] = text
		}
	}
	return labels
}

// words splits at blanks and commas, which both separated the items of a list.
func words(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ' ' })
}

// ports leaves a text alone unless each word is a port: today "http 80" is one port with a name.
func ports(text string) string {
	list := words(text)
	if slices.ContainsFunc(list, func(w string) bool { _, err := spec.ParsePort(w); return err != nil }) {
		return text
	}
	return strings.Join(list, ",")
}
