package upgrade

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"nodenet/internal/state"
)

const keysFile = "testdata/cbor-keys.txt"

// TestCBORKeys pins the key and the type of every field that is stored or sent to a peer, and the kinds
// of records. A line of the list is never changed or removed, unless its Go type moves or is renamed.
func TestCBORKeys(t *testing.T) {
	today := cborKeys(t)
	for _, k := range state.Kinds() {
		classes, v := state.NewValue(k)
		if last := len(classes) - 1; last > 0 && classes[last] == state.Mirrored { // added to a released kind
			today[fmt.Sprintf("kind %s %v %s", k, classes[last:], reflect.TypeOf(v).Elem())] = true
			classes = classes[:last]
		}
		today[fmt.Sprintf("kind %s %v %s", k, classes, reflect.TypeOf(v).Elem())] = true
	}
	released := true
	for line := range strings.Lines(read(t, keysFile)) {
		key, verdict, _ := strings.Cut(strings.TrimSpace(line), "  # ")
		if key == "" || strings.HasPrefix(key, "#") {
			released = released && !strings.HasPrefix(key, "# Added since")
			continue
		}
		if !today[key] {
			t.Errorf("%q is changed or gone: stored data and older peers have it", key)
		}
		delete(today, key)
		feature, needed := strings.CutPrefix(verdict, "feature ")
		if !released && (needed && !slices.Contains(state.Features(), feature) || !needed && !strings.HasPrefix(verdict, "skipped: ")) {
			t.Errorf("%s: %q needs `# feature NAME` of internal/state/features.go, or `# skipped: WHY IT IS HARMLESS`", keysFile, key)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(today)) {
		t.Errorf("%q is new: add it to the end of %s", key, keysFile)
	}
}

// cborKeys returns "PACKAGE.TYPE KEY FIELD TYPE" for each field of the product with a CBOR tag. Named types that
// are no structs are followed to what they stand for.
func cborKeys(t *testing.T) map[string]bool {
	specs := map[string]ast.Expr{}
	must(t, filepath.WalkDir("../../..", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() && slices.Contains([]string{"test", "testdata", "bin", ".git"}, d.Name()) {
			return cmp.Or(err, fs.SkipDir)
		}
		if !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return nil
		}
		f, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		for _, decl := range f.Decls {
			if g, ok := decl.(*ast.GenDecl); ok && g.Tok == token.TYPE {
				for _, s := range g.Specs {
					specs[f.Name.Name+"."+s.(*ast.TypeSpec).Name.Name] = s.(*ast.TypeSpec).Type
				}
			}
		}
		return err
	}))
	var resolve func(pkg string, e ast.Expr) string
	resolve = func(pkg string, e ast.Expr) string {
		return regexp.MustCompile(`[A-Za-z][\w.]*`).ReplaceAllStringFunc(types.ExprString(e), func(name string) string {
			if specs[pkg+"."+name] != nil {
				name = pkg + "." + name
			}
			if _, isStruct := specs[name].(*ast.StructType); specs[name] == nil || isStruct {
				return name
			}
			return resolve(strings.Split(name, ".")[0], specs[name])
		})
	}
	keys := map[string]bool{}
	for name, e := range specs {
		s, ok := e.(*ast.StructType)
		if !ok {
			continue
		}
		for _, f := range s.Fields.List {
			if f.Tag == nil {
				continue
			}
			key, _, _ := strings.Cut(reflect.StructTag(strings.Trim(f.Tag.Value, "`")).Get("cbor"), ",")
			if key != "" && key != "-" {
				field := "embedded"
				if len(f.Names) > 0 {
					field = f.Names[0].Name
				}
				keys[fmt.Sprintf("%s %s %s %s", name, key, field, resolve(strings.Split(name, ".")[0], f.Type))] = true
			}
		}
	}
	return keys
}
