// Package mapgen generates the block traefik_labels from the configuration of a Traefik 2 or 3. It has no state.
//
//	file, arguments or environment ─► static configuration  ─► entrypoints, Docker's options, resolvers
//	the file provider's files      ─► dynamic configuration ─► middlewares, routers, transports, TLS options
//	labels                         ─► what ends with Traefik's container, or needs its files
//
// Middlewares and routers keep Traefik's options, which package traefik translates like labels. Whatever may protect a
// route, and is unknown or unreadable, becomes a directive `closed` with the reason. No message quotes a value that may
// be secret.
package mapgen

import (
	"fmt"
	"reflect"
	"strings"

	"nodenet/config"
	"nodenet/spec"
	"nodenet/spec/word"
)

// Files reads files as Traefik sees them. Paths are absolute. An error for a missing one is fs.ErrNotExist.
type Files interface {
	ReadFile(path string) ([]byte, error)
	// List returns the paths of all but the directories below a directory, at any depth.
	List(dir string) ([]string, error)
}

// Input describes a Traefik.
type Input struct {
	Command []string // the program or the image's entrypoint, and its arguments
	Env     []string // NAME=VALUE
	WorkDir string   // empty: /
	Files   Files

	// HostNetwork is set if Traefik listens on the host itself. Otherwise Published has the bindings of its TCP ports.
	HostNetwork bool
	Published   map[uint16][]Binding

	Labels map[string]string   // of its own container
	Others []map[string]string // the labels of the other running containers
}

// Binding is where the host publishes a port.
type Binding struct {
	Addr string // empty: all addresses
	Port uint16 // 0: the runtime picks one
}

// Result has a valid mapping, which Nodefile text keeps unchanged.
type Result struct {
	Mapping *spec.TraefikLabels
	Sources []string // what was read
	Notes   []string // what is closed or left out, and what to do
}

type generator struct {
	Input
	Result
}

// Generate returns the mapping for a Traefik. Errors close routes, and are among the notes.
func Generate(in Input) Result {
	g := &generator{Input: in}
	g.Mapping = &spec.TraefikLabels{Level: spec.TraefikLevel, LocalNames: spec.TraefikPrivate}
	static, err := g.readStatic()
	if err != nil {
		g.closeAll("%v", err)
		return g.Result
	}
	g.static(static)
	g.labels()
	g.note("routes with a local-use name, a private address or no host name are private: for the internet too, write " +
		"`local_names public`")
	return g.Result
}

func (g *generator) note(format string, args ...any) {
	g.Notes = append(g.Notes, fmt.Sprintf(format, args...))
}

// closeAll is for what may protect any route.
func (g *generator) closeAll(format string, args ...any) {
	reason := asReason(fmt.Sprintf(format, args...))
	g.note("all routes are closed: %s", reason)
	if g.Mapping.Closed != "" {
		reason = g.Mapping.Closed + "; " + reason
	}
	g.Mapping.Closed = reason
}

// asReason makes a text one that a Nodefile can hold: a line without variables and escapes.
func asReason(text string) string {
	text = strings.Join(strings.Fields(text), " ")
	return strings.NewReplacer(`\`, "/", `"`, "'", "{$", "{ $", "{%", "{ %").Replace(word.Shown(text))
}

// add appends a mapping. It is closed if a Nodefile cannot hold it.
func (g *generator) add(m spec.TraefikMapping) {
	m.Closed = asReason(m.Closed)
	holds := func() bool { return keeps(&spec.TraefikLabels{Mappings: []spec.TraefikMapping{m}}) }
	if !holds() {
		m.Options = nil
		m.Closed = "a Nodefile cannot hold one of its values"
	}
	if !holds() { // its name, or a router, which is nothing without its rule
		g.closeAll("a Nodefile cannot hold %s %s", m.Kind, m.Name)
		return
	}
	if m.Closed != "" {
		g.note("%s %s closes its routes: %s", m.Kind, m.Name, m.Closed)
	}
	g.Mapping.Mappings = append(g.Mapping.Mappings, m)
}

// keeps reports whether a block is valid, and is read as it is printed. A Nodefile would expand {$NAME}, for example.
func keeps(t *spec.TraefikLabels) bool {
	unset := func(string) (string, bool) { return "", false }
	cfg, err := config.Parse("", strings.NewReader(config.PrintTraefik(t)), config.Env{Hostname: "node", LookupEnv: unset})
	return err == nil && reflect.DeepEqual(cfg.Traefik, t)
}

// unknownOption is the reason to close what has an option that this package does not know.
func unknownOption(name string) string {
	return fmt.Sprintf("option %s is unknown or repeated, and may be a protection", name)
}
