package ingress

import (
	"fmt"
	"slices"

	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
)

// withPassThrough leaves a host name that is passed through its one route, because no other could get a request.
func (t *translation) withPassThrough(list []route) []route {
	passed := map[string]bool{}
	for _, r := range list {
		passed[r.Host] = passed[r.Host] || r.PassThrough
	}
	for _, r := range list {
		if r.wantsPassThrough && !r.isClosed() && !passed[r.Host] {
			t.found.Add(mirror.Notice, "terminates TLS for "+r.Key()+", in spite of ssl-passthrough",
				"give the rule a host name and the path /")
		}
	}
	// The backend of a path with its own protection could be reached through the tunnel.
	for i, r := range list {
		stricter := func(o route) bool { return o.Host == r.Host && !o.challenge && !slices.Equal(o.Clients, r.Clients) }
		if r.PassThrough && slices.ContainsFunc(list, stricter) {
			t.found.Add(mirror.Refused, "is closed for "+r.Host+", because ssl-passthrough would skip the protection of a path",
				"give that path its own host name")
			list[i].close()
			passed[r.Host] = false
		}
	}
	return slices.DeleteFunc(list, func(r route) bool {
		unreachable := passed[r.Host] && !r.PassThrough && !r.challenge
		if unreachable && !r.fallback {
			t.found.Add(mirror.Notice, "passes "+r.Key()+" to the backend of the path /, because of ssl-passthrough",
				"give that path its own host name")
		}
		return unreachable
	})
}

// hostUser is the oldest Ingress with a route for a host name, apart from challenges.
type hostUser struct {
	ing    *kubeapi.Ingress
	passes bool
}

// shareHost returns an error if a route cannot be served beside those of older Ingresses. A pass-through takes all TLS
// connections of its host name, so it would skip their protections.
func (r *routing) shareHost(ing *kubeapi.Ingress, x route) error {
	if x.challenge { // it comes without TLS
		return nil
	}
	first, used := r.users[x.Host]
	switch {
	case !used || first.ing == ing:
		r.users[x.Host] = hostUser{ing, first.passes || x.PassThrough}
	case first.passes:
		return fmt.Errorf("the Ingress %s passes its host name through", first.ing.Key())
	case x.PassThrough:
		return fmt.Errorf("ssl-passthrough would take the requests of the Ingress %s", first.ing.Key())
	}
	return nil
}
