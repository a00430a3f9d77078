package traefik

import (
	"slices"

	"nodenet/spec"
)

// isLocal reports whether nothing in a route's host says that it is meant for the internet. A route without a host
// serves all local-use names and addresses too.
func isLocal(host string) bool {
	return host == "" || (&spec.IngressRoute{Host: host}).LocalUse()
}

// isLocal also knows the domain of a name that a pattern matches.
func (q *request) isLocal() bool {
	public := func(a assumption) bool { return a.matches && a.ofHost && a.isPublic() }
	return isLocal(q.host) && (q.host != "" || !q.scenario.active || !slices.ContainsFunc(q.scenario.assumed, public))
}

// isPublic reports whether a pattern for hosts names public domains only.
func (p *pattern) isPublic() bool {
	hosts := p.hosts()
	return len(hosts) > 0 && !slices.ContainsFunc(hosts, isLocal)
}
