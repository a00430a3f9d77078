package traefik

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"nodenet/spec"
)

// admitStopped returns the stopped containers that meet the constraints. Nothing is reported of the others.
func (t *translation) admitStopped(all []Container) []Container {
	silent := &translation{mapping: t.mapping}
	return silent.admit(slices.DeleteFunc(slices.Clone(all), func(c Container) bool { return !c.Stopped }))
}

// readStopped closes the routers with which a stopped container protects a service of running ones. Traefik would
// forget them, and a broader router would serve their requests unprotected.
func (t *translation) readStopped(c *Container) {
	if on, _ := enabled(c, t.mapping); !on {
		return
	}
	objects, _ := objectsOf(c) // its routers are closed anyway
	var own []string
	for id := range objects {
		if id.protocol == "http" && id.section == services {
			own = append(own, id.name)
		}
	}
	byName := func(a, b objectID) int { return strings.Compare(a.name, b.name) }
	for _, id := range slices.SortedFunc(maps.Keys(objects), byName) {
		if id.protocol != "http" || id.section != routers {
			continue
		}
		o := objects[id]
		if o["service"] == "" && len(own) == 1 {
			o["service"] = own[0]
		}
		isReplacement := func(r *router) bool { return r.objectID == id || r.options["rule"] == o["rule"] }
		if o["rule"] != "" && !slices.ContainsFunc(t.routers, isReplacement) && t.protectsRunning(o, objects) {
			t.addRouter(id, o, c, fmt.Errorf("container %s is stopped: start or remove it", c.Name))
		}
	}
}

// protectsRunning reports whether a stopped router has a protection that a running router of its service lacks. own
// are the objects of its container.
func (t *translation) protectsRunning(stopped options, own map[objectID]options) bool {
	service := t.find("http", services, stopped["service"])
	if service == nil {
		return false
	}
	protections := slices.DeleteFunc(list(stopped["middlewares"]), func(name string) bool { return !t.mayProtect(name, own) })
	return slices.ContainsFunc(t.routers, func(r *router) bool {
		lacks := func(name string) bool { return !slices.Contains(list(r.options["middlewares"]), name) }
		return t.find(r.protocol, services, r.options["service"]) == service && slices.ContainsFunc(protections, lacks)
	})
}

// mayProtect reports whether a middleware of a stopped router may reject a client.
func (t *translation) mayProtect(name string, own map[objectID]options) bool {
	if m := t.mapping.Find(spec.TraefikMiddleware, name); m != nil {
		if m.Closed != "" || m.Settings.Protected() || m.Settings.Private {
			return true
		}
		return len(m.Options) > 0 && mayReject(&object{options: optionsOf(m)})
	}
	id := objectID{"http", middlewares, strings.TrimSuffix(name, "@docker")}
	return mayReject(cmp.Or(t.objects[id], &object{objectID: id, options: own[id]}))
}

func mayReject(middleware *object) bool {
	kind, _, err := typed(middleware)
	return err != nil || kind == "chain" || !slices.Contains(admittingTypes, kind)
}
