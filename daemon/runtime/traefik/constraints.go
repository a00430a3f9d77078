package traefik

import (
	"cmp"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"regexp"
	"strconv"

	"nodenet/api"
)

var errConstraints = errors.New("write Label(`NAME`, `VALUE`) or LabelRegex(`NAME`, `PATTERN`), with &&, || and ! as operators")

// Matches reports whether labels meet an expression of providers.docker.constraints. All meet the empty one, and none
// meets one with an error. Unlike elsewhere in Traefik, the case of a label's name counts.
func Matches(constraints string, labels map[string]string) (bool, error) {
	if constraints == "" {
		return true, nil
	}
	expr, err := parser.ParseExpr(constraints)
	if err != nil || len(constraints) > maxRule {
		return false, errConstraints
	}
	is, err := evaluate(expr, labels)
	return is && err == nil, err
}

func evaluate(expr ast.Expr, labels map[string]string) (bool, error) {
	switch e := expr.(type) {
	case *ast.ParenExpr:
		return evaluate(e.X, labels)
	case *ast.UnaryExpr:
		if e.Op == token.NOT {
			x, err := evaluate(e.X, labels)
			return !x, err
		}
	case *ast.BinaryExpr:
		x, errX := evaluate(e.X, labels)
		y, errY := evaluate(e.Y, labels)
		switch e.Op {
		case token.LAND:
			return x && y, cmp.Or(errX, errY)
		case token.LOR:
			return x || y, cmp.Or(errX, errY)
		}
	case *ast.CallExpr:
		return evaluateCall(e, labels)
	}
	return false, errConstraints
}

func evaluateCall(call *ast.CallExpr, labels map[string]string) (bool, error) {
	var args []string
	for _, arg := range call.Args {
		literal, ok := arg.(*ast.BasicLit)
		if !ok || literal.Kind != token.STRING {
			return false, errConstraints
		}
		text, _ := strconv.Unquote(literal.Value) // the parser has checked it
		args = append(args, text)
	}
	function, ok := call.Fun.(*ast.Ident)
	switch {
	case !ok || len(args) != 2:
	case function.Name == "Label":
		return labels[args[0]] == args[1], nil
	case function.Name == "LabelRegex":
		return regexp.MatchString(args[1], labels[args[0]])
	}
	return false, errConstraints
}

// admit returns the containers that meet the mapping's constraints, with its network as their default.
func (t *translation) admit(containers []Container) (admitted []Container) {
	for _, c := range containers {
		matches, err := Matches(t.mapping.Constraints, c.Labels)
		switch {
		case err != nil:
			t.containerProblem(&c, fmt.Errorf("constraints in traefik_labels: %w", err))
		case !matches && c.hasRouters():
			t.result.Routers = append(t.result.Routers, api.TraefikRouter{Containers: []string{c.Name}, Unused: true,
				Problem: "its labels do not match the constraints in traefik_labels"})
		case matches:
			admitted = append(admitted, c.withNetwork(t.mapping.Network))
		}
	}
	return admitted
}

func (c *Container) withNetwork(name string) Container {
	const label = "traefik.docker.network"
	out := *c
	if _, has := c.label(label); !has && name != "" {
		out.Labels = map[string]string{label: name}
		maps.Copy(out.Labels, c.Labels)
	}
	return out
}
