package surface

import (
	"cmp"
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strings"

	"nodenet/test/harness/scenario"
)

// exportedNames lists the names of the packages api and spec:
//
//	go api.PathStatus const "/v1/status"
//	go api.Client.Close func()
//	go api.Peer.Name string
//	literal api.Peer.Name        a struct literal can set the field, because it is not promoted
func exportedNames(s *scenario.Scenario, _ []string) (lines []string) {
	t := s.T()
	// Compiled as `make build` does, so that the build cache has it.
	cmd := exec.Command("go", "list", "-trimpath", "-buildvcs=false", "-export", "-deps", "-f", "{{.ImportPath}} {{.Export}}",
		"nodenet/api", "nodenet/spec")
	cmd.Env, cmd.Stderr = append(os.Environ(), "CGO_ENABLED=0"), os.Stderr
	out, err := cmd.Output()
	must(t, err)
	compiled := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) {
		return os.Open(strings.Join(after(path+" ", strings.Split(string(out), "\n")), ""))
	})
	for _, path := range []string{"nodenet/api", "nodenet/spec"} {
		pkg, err := compiled.Import(path)
		must(t, err)
		for _, name := range pkg.Scope().Names() {
			if token.IsExported(name) {
				lines = append(lines, declaration(pkg.Name()+"."+name, pkg.Scope().Lookup(name))...)
			}
		}
	}
	return lines
}

func declaration(name string, o types.Object) []string {
	switch o := o.(type) {
	case *types.Const:
		return []string{fmt.Sprintf("go %s const %s %s", name, typeText(o.Type()), o.Val().ExactString())}
	case *types.TypeName:
		lines := members(name, types.Unalias(o.Type()))
		if o.IsAlias() {
			lines = append(lines, "alias "+name+" "+typeText(types.Unalias(o.Type())))
		}
		if _, ok := o.Type().Underlying().(*types.Struct); ok {
			return append(lines, "go "+name+" type struct")
		}
		return append(lines, "go "+name+" type "+typeText(o.Type().Underlying()))
	}
	return []string{"go " + name + " " + typeText(o.Type())}
}

// members lists the methods and fields of a type, with the promoted ones.
func members(name string, of types.Type) (lines []string) {
	for m := range types.NewMethodSet(types.NewPointer(of)).Methods() {
		if m.Obj().Exported() {
			lines = append(lines, "go "+name+"."+m.Obj().Name()+" "+typeText(m.Type()))
		}
	}
	for _, field := range fieldNames(of) {
		o, path, _ := types.LookupFieldOrMethod(of, true, nil, field)
		if _, ok := o.(*types.Var); !ok {
			continue // hidden by another one
		}
		lines = append(lines, "go "+name+"."+field+" "+typeText(o.Type()))
		if len(path) == 1 {
			lines = append(lines, "literal "+name+"."+field)
		}
	}
	return lines
}

func fieldNames(of types.Type) (names []string) {
	s, ok := of.Underlying().(*types.Struct)
	if !ok {
		return nil
	}
	for f := range s.Fields() {
		if f.Exported() {
			names = append(names, f.Name())
		}
		if f.Embedded() {
			names = append(names, fieldNames(f.Type())...)
		}
	}
	return names
}

// typeText leaves out the names of parameters, which callers do not depend on.
func typeText(of types.Type) string {
	f, ok := of.(*types.Signature)
	if !ok {
		return types.TypeString(of, (*types.Package).Name)
	}
	list := func(vars *types.Tuple) string {
		var texts []string
		for v := range vars.Variables() {
			texts = append(texts, typeText(v.Type()))
		}
		return strings.Join(texts, ", ")
	}
	text := "func(" + list(f.Params())
	if f.Variadic() {
		text += "..."
	}
	return strings.TrimSpace(text + ") " + list(f.Results()))
}

var qualified = regexp.MustCompile(`\b(api|spec)\.\w+`)

// aliasResolver returns a function that replaces today's aliases in the type of a line.
func aliasResolver(today []string) func(string) string {
	targets := map[string]string{}
	for _, alias := range after("alias ", today) {
		name, target, _ := strings.Cut(alias, " ")
		targets[name] = target
	}
	return func(line string) string {
		words := strings.SplitN(line, " ", 3)
		if words[0] != "go" {
			return line
		}
		words[2] = qualified.ReplaceAllStringFunc(words[2], func(name string) string { return cmp.Or(targets[name], name) })
		return strings.Join(words, " ")
	}
}
