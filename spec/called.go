package spec

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"nodenet/spec/word"
)

// Called is what people may call an endpoint by.
type Called struct {
	ID, Name, Namespace, Network string
	// Names are further ones, such as a container's as it was written and that of its Compose service.
	Names []string
}

// How well a text names an endpoint.
const (
	notCalled     = iota
	calledAbroad  // by a name without a namespace, outside the default one
	calledByAlias // in its namespace
	calledExactly
)

func (c *Called) rank(text string) int {
	name, namespace := SplitName(text)
	if text == c.ID || name != "" && name == c.Name && namespace == c.Namespace {
		return calledExactly
	}
	rank := notCalled
	for _, own := range append([]string{c.Name}, c.Names...) {
		if own == "" || len(text) < len(own) || !strings.EqualFold(text[:len(own)], own) {
			continue
		}
		switch rest := text[len(own):]; {
		case rest == "."+c.Namespace, rest == "."+c.Network, rest == "" && c.Namespace == DefaultNamespace:
			return calledByAlias
		case rest == "":
			rank = calledAbroad
		}
	}
	return rank
}

// FindCalled returns the endpoints that a text names best: an ID, or a name that may be followed by a dot and its
// namespace or network. A bare name is one of the default namespace, or else of any. It is an error if that
// leaves different workloads in different namespaces.
func FindCalled[T any](text string, all iter.Seq[T], called func(T) Called) (found []T, _ error) {
	best := calledAbroad
	for e := range all {
		c := called(e)
		switch rank := c.rank(text); {
		case rank > best:
			best, found = rank, []T{e}
		case rank == best:
			found = append(found, e)
		}
	}
	if best != calledAbroad || len(found) == 0 {
		return found, nil
	}
	first := called(found[0])
	differ := func(of func(Called) string) int {
		return slices.IndexFunc(found, func(e T) bool { return of(called(e)) != of(first) })
	}
	other := differ(func(c Called) string { return c.Namespace })
	if other >= 0 && differ(func(c Called) string { return AttachmentID(c.ID) }) >= 0 {
		second := called(found[other]).Namespace
		return nil, fmt.Errorf("%s: exists in the namespaces %s and %s: give %s.%s", text, first.Namespace, second, text, second)
	}
	return found, nil
}

// peerName reads the name of a network. Runtimes allow underscores and dots in those that they make.
func peerName(s string) (string, error) {
	if word.IsContainerName(s) && strings.ContainsAny(s, "_.") {
		return s, nil
	}
	return word.Label("network name", 63)(s)
}
