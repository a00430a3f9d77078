package config

import "slices"

// HasDefaultHosts reports whether a block has all directives of the packaged one, with `hosts` unchanged. That line
// then comes from nodenet, and not from the operator.
func (s Server) HasDefaultHosts() bool {
	for _, d := range defaultServer().Directives {
		at := slices.IndexFunc(s.Directives, func(own Directive) bool { return own.Name == d.Name })
		switch {
		case d.Name == "cluster_upstreams", d.Name == "blocklist": // see completePackaged
		case at < 0, d.Name == "hosts" && !SameWords(s.Directives[at], d):
			return false
		}
	}
	return true
}

// SameWords reports whether two directives are equal but for their places.
func SameWords(a, b Directive) bool {
	return a.Name == b.Name && slices.Equal(a.Args, b.Args) && slices.EqualFunc(a.Block, b.Block, SameWords)
}
