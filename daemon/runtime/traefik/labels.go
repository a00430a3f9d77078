package traefik

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"nodenet/api"
	"nodenet/internal/redact"
	"nodenet/spec"
	"nodenet/spec/word"
)

// Container is a container with labels of Traefik.
type Container struct {
	ID, Name string
	Aliases  []string // further names by which other containers reach it
	Labels   map[string]string
	Ports    []uint16  // the exposed ones of TCP
	Networks []Network // those of nodenet, the preferred one first
	Shared   Shared    // nil: its networks are its own
	// Fault is what is wrong with its routes in nodenet's own labels. An endpoint then has only closed routes.
	Fault error
	// Stopped is set if it does not run. It then has only its ID, name and labels; see readStopped.
	Stopped bool
}

// Network is a network of nodenet.
type Network struct{ Name, Namespace string }

// HasLabels reports whether any label is meant for Traefik.
func HasLabels(labels map[string]string) bool {
	for label := range labels {
		if strings.HasPrefix(strings.ToLower(label), "traefik.") {
			return true
		}
	}
	return false
}

// WantsRoutes reports whether labels enable Traefik, or define a router without disabling it.
func WantsRoutes(labels map[string]string) bool {
	if !HasLabels(labels) {
		return false
	}
	c := &Container{Labels: labels}
	on, _ := enabled(c, &spec.TraefikLabels{ExposedByDefault: c.hasRouters()}) // an invalid value enables nothing
	return on
}

// label returns the value of a label. Traefik ignores the case of their names, and takes the last in byte order.
func (c *Container) label(name string) (value string, ok bool) {
	for _, label := range slices.Backward(slices.Sorted(maps.Keys(c.Labels))) {
		if strings.EqualFold(label, name) {
			return strings.TrimSpace(c.Labels[label]), true
		}
	}
	return "", false
}

// isOfVersion1 reports whether the labels are for Traefik 1. Its options, those for logins too, are not read.
func (c *Container) isOfVersion1() bool {
	for label := range c.Labels {
		if label = strings.ToLower(label); strings.HasPrefix(label, "traefik.") && strings.Contains(label, ".frontend.") &&
			!strings.HasPrefix(label, "traefik.http.") {
			return true
		}
	}
	return false
}

// defaultName is what Traefik calls the service of a container that defines none.
func (c *Container) defaultName() string {
	if service := c.Labels["com.docker.compose.service"]; service != "" {
		return word.AsLabel(service + "-" + c.Labels["com.docker.compose.project"])
	}
	return word.AsLabel(c.Name)
}

// defaultRule returns the rule of the container's routers that have none.
func (c *Container) defaultRule(pattern string) string {
	service := word.AsLabel(cmp.Or(c.Labels["com.docker.compose.service"], c.Name))
	return "Host(`" + spec.TraefikHost(pattern, c.defaultName(), service, word.AsLabel(c.Name)) + "`)"
}

// network returns the one over which the ingress reaches the container; false: it is on none of nodenet. Like Traefik,
// it ignores a label that names none of the container's networks.
func (c *Container) network() (Network, bool) {
	if len(c.Networks) == 0 {
		return Network{}, false
	}
	name, _ := c.label("traefik.docker.network")
	return c.Networks[max(0, slices.IndexFunc(c.Networks, func(n Network) bool { return n.Name == name }))], true
}

// options are the labels of one object, by what follows its name, in lower case: "tls.certresolver".
type options map[string]string

// sorted returns the names of the options, so that the first error is always the same.
func (o options) sorted() []string { return slices.Sorted(maps.Keys(o)) }

// list splits a value at its commas.
func list(value string) (items []string) {
	for item := range strings.SplitSeq(value, ",") {
		if item = strings.TrimSpace(item); item != "" {
			items = append(items, item)
		}
	}
	return items
}

func parseBool(option, value string) (bool, error) {
	is, err := strconv.ParseBool(value)
	if err != nil {
		return false, fmt.Errorf("option %s: write true or false", option)
	}
	return is, nil
}

func unsupported(option string) error {
	// A label without its equals sign has its value in its name.
	if i := strings.IndexAny(option, ": "); i >= 0 {
		option = option[:i]
	}
	return fmt.Errorf("option %s is not supported", word.Shown(option))
}

// objectID names a router, a service or a middleware.
type objectID struct{ protocol, section, name string }

// The sections of a protocol.
const (
	routers     = "routers"
	services    = "services"
	middlewares = "middlewares"
)

// object is a router, a service or a middleware, with all containers that define it.
type object struct {
	objectID
	options    options
	containers []*Container
	err        error
}

func (o *object) containerNames() (names []string) {
	for _, c := range o.containers {
		names = append(names, c.Name)
	}
	return names
}

// enabled reports whether Traefik would read the labels of a container.
func enabled(c *Container, mapping *spec.TraefikLabels) (bool, error) {
	value, ok := c.label("traefik.enable")
	if !ok {
		return mapping.ExposedByDefault, nil
	}
	return parseBool("traefik.enable", value)
}

// objectsOf returns what a container's labels define. After an error the objects may lack an option that protects them.
// As in Traefik, names that differ only in case are one object, which has the first spelling in byte order.
func objectsOf(c *Container) (objects map[objectID]options, err error) {
	objects = map[objectID]options{}
	spelt := map[objectID]objectID{} // by the folded one
	for _, label := range slices.Sorted(maps.Keys(c.Labels)) {
		parts := append(strings.SplitN(label, ".", 5), "", "", "", "")
		id := objectID{strings.ToLower(parts[1]), strings.ToLower(parts[2]), parts[3]}
		switch known := slices.Contains([]string{routers, services, middlewares}, id.section); {
		case !strings.EqualFold(parts[0], "traefik"):
		case !slices.Contains([]string{"http", "tcp", "udp"}, id.protocol):
			if known { // such as traefik.https.routers
				err = unknownLabel(label)
			}
		case !known || id.name == "" || parts[4] == "":
			err = unknownLabel(label)
		default:
			spelt[id.folded()] = cmp.Or(spelt[id.folded()], id)
			id = spelt[id.folded()]
			if objects[id] == nil {
				objects[id] = options{}
			}
			option := strings.ToLower(parts[4])
			value := c.Labels[label]
			if option != "rule" { // its spaces count for the priority
				value = strings.TrimSpace(value)
			}
			objects[id][option] = value
		}
	}
	return objects, err
}

func (id objectID) folded() objectID {
	return objectID{id.protocol, id.section, strings.ToLower(id.name)}
}

// checkSpelling refuses an object whose name has several spellings, below level 2. Each spelling alone may be refused
// or private. A router's middlewares and TLS open nothing.
func (t *translation) checkSpelling(c *Container, id objectID) error {
	var names []string
	prefix := strings.Join([]string{"traefik", id.protocol, id.section, id.name}, ".")
	for label := range c.Labels {
		parts := strings.SplitN(label, ".", 5)
		if len(parts) < 5 || !strings.EqualFold(strings.Join(parts[:4], "."), prefix) {
			continue
		}
		option := strings.ToLower(parts[4])
		if id.section != routers || id.protocol != "http" || option != "middlewares" && !strings.HasPrefix(option, "tls") {
			names = append(names, parts[3])
		}
	}
	if len(unique(names)) > 1 {
		return t.needsLevel2("a name with several spellings")
	}
	return nil
}

func (c *Container) hasRouters() bool {
	objects, _ := objectsOf(c)
	return slices.ContainsFunc(slices.Collect(maps.Keys(objects)), func(id objectID) bool { return id.section == routers })
}

func unknownLabel(label string) error {
	return fmt.Errorf("label %s is not supported", word.Shown(redact.LabelName(label)))
}

// define adds a container's definition of an object. As in Traefik, different ones cancel each other.
func (t *translation) define(id objectID, o options, c *Container, err error) *object {
	obj := t.objects[id]
	if obj == nil {
		obj = &object{objectID: id, options: o}
		t.objects[id] = obj
	}
	if !maps.Equal(obj.options, o) {
		err = fmt.Errorf("containers %s and %s define it differently", obj.containers[0].Name, c.Name)
	}
	if obj.containers = append(obj.containers, c); obj.err == nil {
		obj.err = err
	}
	return obj
}

// find returns the object that a label refers to, or nil.
func (t *translation) find(protocol, section, name string) *object {
	return t.objects[objectID{protocol, section, strings.TrimSuffix(name, "@docker")}]
}

// read adds the objects of a container.
func (t *translation) read(c *Container) {
	on, err := enabled(c, t.mapping)
	if !on {
		t.containerProblem(c, err)
		if _, explicit := c.label("traefik.enable"); !explicit && c.hasRouters() {
			t.result.Routers = append(t.result.Routers, api.TraefikRouter{Containers: []string{c.Name}, Unused: true,
				Problem: "it has no label traefik.enable: add it, or exposed_by_default to traefik_labels"})
		}
		return
	}
	t.validity[c.Name] = t.validityOf(c)
	objects, err := objectsOf(c)
	own := map[string][]string{} // the names of its services, by protocol
	for id, o := range objects {
		if id.section == services {
			own[id.protocol] = append(own[id.protocol], id.name)
		}
		if id.section != routers {
			t.define(id, o, c, cmp.Or(err, t.checkSpelling(c, id)))
		}
	}
	routed := c.hasRouters()
	if !routed && t.mapping.DefaultHost != "" && len(own["tcp"])+len(own["udp"]) == 0 && !c.isOfVersion1() {
		routed, objects[objectID{"http", routers, c.defaultName()}] = true, options{}
	}
	for id, o := range objects {
		if id.section != routers {
			continue
		}
		if o["rule"] == "" && id.protocol == "http" && t.mapping.DefaultHost != "" {
			o["rule"] = c.defaultRule(t.mapping.DefaultHost)
		}
		if own[id.protocol] == nil {
			own[id.protocol] = []string{c.defaultName()}
			t.define(objectID{id.protocol, services, c.defaultName()}, options{}, c, err)
		}
		if o["service"] == "" && len(own[id.protocol]) == 1 {
			o["service"] = own[id.protocol][0]
		}
		t.addRouter(id, o, c, cmp.Or(err, c.Fault, t.checkSpelling(c, id)))
	}
	if !routed && (err != nil || len(objects) == len(own["http"])) {
		t.unrouted = append(t.unrouted, unrouted{c, own["http"], err})
	}
}

// unrouted is a container without routers or middlewares, for which Traefik would use its default rule.
type unrouted struct {
	*Container
	services []string
	err      error
}
