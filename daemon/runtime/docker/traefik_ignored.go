package docker

import (
	"context"
	"net/http"
	"slices"

	"nodenet/daemon/runtime/traefik"
	"nodenet/internal/health"
	"nodenet/spec/word"
)

// Without the block traefik_labels, Traefik's labels are not read. That is intended while Traefik itself runs, but not on
// a node that was replaced or added without its Nodefile.

// wantsRoutes reports whether a container on one of our networks asks Traefik for routes.
func (cs *containers) wantsRoutes(c *container) bool {
	return c != nil && traefik.WantsRoutes(c.Config.Labels) && cs.isAttached(c)
}

// findIgnored returns the names of those containers, unless the runtime also runs Traefik.
func (cs *containers) findIgnored(ctx context.Context) (names []string, _ error) {
	wanting := map[string]bool{}
	cs.mu.Lock()
	for id, t := range cs.known {
		if cs.wantsRoutes(t.last) {
			wanting[id] = true
		}
	}
	cs.mu.Unlock()
	if len(wanting) == 0 {
		return nil, nil
	}
	var running []*proxy
	if err := cs.client.call(ctx, http.MethodGet, "/containers/json", nil, nil, &running); err != nil {
		return nil, err
	}
	for _, c := range running {
		if c.runsTraefik() {
			return nil, nil
		}
		if wanting[c.ID] {
			names = append(names, c.name())
		}
	}
	slices.Sort(names)
	return names, nil
}

// ignored returns the last result of findIgnored.
func (cs *containers) ignored() []string {
	if names := cs.traefik.ignored.Load(); names != nil {
		return *names
	}
	return nil
}

func (cs *containers) reportIgnored(r *health.Report) {
	if names := cs.ignored(); len(names) > 0 {
		r.Add(traefikUnused, names[0], "Traefik's labels of container "+word.List(names, 3)+
			" are ignored: this node's Nodefile has no block traefik_labels, and no container here runs Traefik",
			"copy that block from another node or a backup, and run `systemctl reload nodenet`")
	}
}
