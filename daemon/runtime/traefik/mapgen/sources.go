package mapgen

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// staticSections are those of the static configuration. Traefik ignores others in a file and in the environment.
const staticSections = "accesslog api certificatesresolvers core entrypoints experimental global hostresolver log metrics " +
	"ocsp ping pilot providers serverstransport spiffe tcpserverstransport tracing"

// readStatic returns the static configuration. Traefik takes all of it from the first source that it finds: a file, the
// arguments, or the environment.
func (g *generator) readStatic() (*node, error) {
	args, err := arguments(g.Command)
	if err != nil {
		return nil, err
	}
	flags, err := parseFlags(args)
	if err != nil {
		return nil, err
	}
	env := parseEnv(g.Env)
	file, err := g.readStaticFile(flags.text("configfile"))
	switch {
	case err != nil:
		return nil, err
	case file != nil:
		if flags.unknown("configfile") != "" || len(env.children) > 0 {
			g.note("Traefik ignores its arguments and TRAEFIK_ variables, because it has the file %s", g.Sources[0])
		}
		return file, nil
	case len(args) > 0:
		if len(env.children) > 0 {
			g.note("Traefik ignores its TRAEFIK_ variables, because it has arguments")
		}
		g.Sources = append(g.Sources, "arguments")
		if name := flags.unknown("configfile " + staticSections); name != "" {
			return nil, errors.New(unknownOption(name))
		}
		return flags, nil
	}
	g.Sources = append(g.Sources, "environment")
	return env, nil
}

// arguments returns Traefik's. The official image's entrypoint puts the program before a first word that is a flag.
func arguments(command []string) ([]string, error) {
	rest := command
	if len(rest) > 0 && rest[0] == "/entrypoint.sh" {
		rest = rest[1:]
		if len(rest) > 0 && strings.HasPrefix(rest[0], "-") {
			return rest, nil
		}
	}
	if len(rest) == 0 || path.Base(rest[0]) != "traefik" {
		return nil, errors.New("a script or another program starts Traefik, so its arguments are unknown")
	}
	return rest[1:], nil
}

// listFlags are the last words of the flags that add up when they are repeated.
var listFlags = []string{"middlewares", "rootcas", "sans", "trustedips"}

// isSwitch matches the name of a flag and the next word, if Traefik does not take that for its value.
var isSwitch = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?i)^(entrypoints|certificatesresolvers)\.| (true|false)$`)
})

// parseFlags reads --NAME=VALUE, --NAME VALUE and --NAME. Traefik ignores all flags after a word that follows a switch.
// It also takes the options of entrypoints and resolvers for switches. Such a word is refused instead of guessed.
func parseFlags(args []string) (*node, error) {
	root := new(node)
	for i := 0; i < len(args); i++ {
		name, value, hasValue := strings.Cut(strings.TrimLeft(args[i], "-"), "=")
		if !strings.HasPrefix(args[i], "-") || name == "" {
			return nil, fmt.Errorf("argument %d of Traefik is no flag", i+1)
		}
		switch {
		case hasValue:
		case i+1 == len(args) || strings.HasPrefix(args[i+1], "-"):
			value = "true"
		case isSwitch().MatchString(name + " " + args[i+1]):
			return nil, fmt.Errorf("the value of --%s lacks its equals sign, so Traefik ignores all that follows", name)
		default:
			i++
			value = args[i]
		}
		n := root.reach(strings.Split(name, ".")...)
		if n.value != "" && slices.Contains(listFlags, strings.ToLower(n.name)) {
			value = n.value + "," + value
		}
		n.value = value
	}
	return root, nil
}

// parseEnv reads variables such as TRAEFIK_ENTRYPOINTS_WEB_ADDRESS.
func parseEnv(env []string) *node {
	root := new(node)
	for _, variable := range env {
		name, value, _ := strings.Cut(variable, "=")
		name, ours := strings.CutPrefix(name, "TRAEFIK_")
		names := strings.Split(strings.ToLower(name), "_")
		if ours && slices.Contains(strings.Fields(staticSections), names[0]) {
			root.reach(names...).value = value
		}
	}
	return root
}

// readStaticFile returns the first file that exists, or nil. Traefik also looks in its default places if the one that
// --configfile names is missing.
func (g *generator) readStaticFile(named string) (*node, error) {
	var places []string
	if named != "" {
		places = append(places, named)
	}
	for _, base := range []string{"/etc/traefik/traefik", "$XDG_CONFIG_HOME/traefik", "$HOME/.config/traefik", "./traefik"} {
		places = append(places, base+".toml", base+".yaml", base+".yml")
	}
	for _, place := range places {
		name := g.abs(os.Expand(place, g.getenv))
		data, err := g.Files.ReadFile(name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		var file *node
		if err == nil {
			file, err = decode(name, data)
		}
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", name, err)
		}
		g.Sources = append(g.Sources, name)
		return file, nil
	}
	return nil, nil
}

func (g *generator) getenv(name string) string {
	for _, variable := range slices.Backward(g.Env) {
		if value, ok := strings.CutPrefix(variable, name+"="); ok {
			return value
		}
	}
	if name == "HOME" { // runtimes set it when they start the process
		return "/root"
	}
	return ""
}

func (g *generator) abs(name string) string {
	if path.IsAbs(name) {
		return path.Clean(name)
	}
	return path.Join(cmp.Or(g.WorkDir, "/"), name)
}

// maxFiles bounds those of the file provider.
const maxFiles = 256

// readDynamic returns the files of the file provider that can be read. Each other one closes all routes.
func (g *generator) readDynamic(provider *node) (files []*node) {
	names, err := g.dynamicFiles(provider)
	if err != nil {
		g.closeAll("%v", err)
	}
	for _, name := range names {
		file, err := g.readDynamicFile(name)
		if err != nil {
			g.closeAll("read %s: %v", name, err)
			continue
		}
		if !slices.Contains(g.Sources, name) {
			g.Sources = append(g.Sources, name)
		}
		files = append(files, file)
	}
	return files
}

func (g *generator) dynamicFiles(provider *node) ([]string, error) {
	dir := provider.text("directory")
	switch name := provider.text("filename"); {
	case dir == "" && name == "":
		return nil, nil
	case dir == "":
		return []string{g.abs(name)}, nil
	}
	names, err := g.Files.List(g.abs(dir))
	if err != nil {
		return nil, fmt.Errorf("list %s: %w", dir, err)
	}
	names = slices.DeleteFunc(names, func(name string) bool {
		return !slices.Contains([]string{".toml", ".yaml", ".yml"}, strings.ToLower(path.Ext(name)))
	})
	if len(names) > maxFiles {
		return nil, fmt.Errorf("%s has more than %d files", dir, maxFiles)
	}
	slices.Sort(names)
	return names, nil
}

func (g *generator) readDynamicFile(name string) (*node, error) {
	data, err := g.Files.ReadFile(name)
	if err != nil {
		return nil, err
	}
	if strings.Contains(string(data), "{{") { // Traefik executes those in comments too
		return nil, errors.New("it is a Go template: give Traefik its result instead")
	}
	return decode(name, data)
}
