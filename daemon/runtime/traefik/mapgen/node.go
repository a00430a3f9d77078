package mapgen

import (
	"errors"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/BurntSushi/toml"
	"go.yaml.in/yaml/v3"

	"nodenet/spec"
)

// node is a part of Traefik's configuration, from any source. Its methods take nil for a part that is absent.
type node struct {
	name     string
	value    string  // a list of values has commas
	children []*node // the items of a list of objects are named [0], [1], …
}

// get returns a descendant, or nil. Traefik ignores the case of options.
func (n *node) get(names ...string) *node {
	if n == nil || len(names) == 0 {
		return n
	}
	for _, child := range n.children {
		if strings.EqualFold(child.name, names[0]) {
			return child.get(names[1:]...)
		}
	}
	return nil
}

// each returns the children of a descendant.
func (n *node) each(names ...string) []*node {
	if found := n.get(names...); found != nil {
		return found.children
	}
	return nil
}

// text returns the value of a descendant, or "".
func (n *node) text(names ...string) string {
	if found := n.get(names...); found != nil {
		return found.value
	}
	return ""
}

// has reports whether a section is in use: present, and not turned off as in --providers.docker=false.
func (n *node) has(names ...string) bool {
	found := n.get(names...)
	return found != nil && (found.value == "" || strings.EqualFold(found.value, "true"))
}

// is returns a boolean option, which is false by default.
func (n *node) is(names ...string) bool {
	is, _ := strconv.ParseBool(n.text(names...)) // Traefik does not start with another value
	return is
}

// unknown returns the name of a child that is not among some words in lower case, or is there in two spellings; or "".
func (n *node) unknown(known string) string {
	for _, child := range n.each() {
		if !slices.Contains(strings.Fields(known), strings.ToLower(child.name)) || n.get(child.name) != child {
			return child.name
		}
	}
	return ""
}

// reach returns a descendant, and creates it if it is absent.
func (n *node) reach(names ...string) *node {
	for _, name := range names {
		child := n.get(name)
		if child == nil {
			child = &node{name: name}
			n.children = append(n.children, child)
		}
		n = child
	}
	return n
}

// options returns the descendants as labels name them. An empty section, such as `compress: {}`, is true.
func (n *node) options() (list []spec.TraefikOption) {
	for _, child := range n.each() {
		name := strings.ToLower(child.name)
		if len(child.children) == 0 {
			list = append(list, spec.TraefikOption{Name: name, Value: child.value})
		}
		for _, o := range child.options() {
			if !strings.HasPrefix(o.Name, "[") {
				o.Name = "." + o.Name
			}
			list = append(list, spec.TraefikOption{Name: name + o.Name, Value: o.Value})
		}
	}
	return list
}

// items splits a list.
func items(value string) (list []string) {
	for item := range strings.SplitSeq(value, ",") {
		if item = strings.TrimSpace(item); item != "" {
			list = append(list, item)
		}
	}
	return list
}

var errorLine = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`line \d+`) })

// decode reads a file by its extension. Of the libraries' errors it keeps the line, since they quote values.
func decode(name string, data []byte) (*node, error) {
	var root map[string]any
	var err error
	switch strings.ToLower(path.Ext(name)) {
	case ".toml":
		err = toml.Unmarshal(data, &root)
	case ".yml", ".yaml", ".json":
		err = yaml.Unmarshal(data, &root)
	default:
		return nil, errors.New("its name ends in neither .yml nor .toml")
	}
	if err != nil {
		return nil, errors.New(strings.TrimSuffix("syntax error in "+errorLine().FindString(err.Error()), " in "))
	}
	return nodeOf("", root), nil
}

// nodeOf converts what the libraries have decoded. As in Traefik, a key without a value is absent.
func nodeOf(name string, value any) *node {
	n := &node{name: name}
	switch v := value.(type) {
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(v)) {
			if v[key] != nil {
				n.children = append(n.children, nodeOf(key, v[key]))
			}
		}
		if len(n.children) == 0 {
			n.value = "true"
		}
	case map[any]any: // YAML with a key such as 404
		named := map[string]any{}
		for key, item := range v {
			named[fmt.Sprint(key)] = item
		}
		return nodeOf(name, named)
	case []map[string]any: // TOML's arrays of tables
		for i, item := range v {
			n.children = append(n.children, nodeOf(fmt.Sprintf("[%d]", i), item))
		}
	case []any:
		n.setItems(v)
	case float64:
		n.value = strconv.FormatFloat(v, 'f', -1, 64)
	default:
		n.value = fmt.Sprint(v)
	}
	return n
}

// setItems joins plain values, unless one has a comma itself.
func (n *node) setItems(list []any) {
	var values []string
	for i, item := range list {
		child := nodeOf(fmt.Sprintf("[%d]", i), item)
		n.children = append(n.children, child)
		if len(child.children) == 0 && !strings.Contains(child.value, ",") {
			values = append(values, child.value)
		}
	}
	if len(values) == len(list) {
		n.children = nil
		n.value = strings.Join(values, ",")
	}
}
