package api

import (
	"context"
	"slices"

	"nodenet/spec"
)

// Paths that change some settings of an object, and keep the others.
const (
	PathServiceSet = "/v1/services/set" // POST ServiceEdit → Service
	PathIngressSet = "/v1/ingress/set"  // POST IngressEdit → IngressRoute
)

// ServiceEdit changes a service of a command or a file.
type ServiceEdit struct {
	Name string `json:"name"` // NAME.NAMESPACE
	spec.Edit
}

// IngressEdit changes a route of a command or a file.
type IngressEdit struct {
	Name    string `json:"name"`              // [HOST][@NAME][/PATH]
	Service string `json:"service,omitempty"` // SERVICE[.NAMESPACE][:PORT]; empty: it stays
	spec.Edit
}

// Lapse is the loss of protections, such as a password or an allowlist.
type Lapse struct {
	Kind     string   `json:"kind"` // the first word of the object's block
	Name     string   `json:"name"`
	Settings []string `json:"settings"` // the directives of those protections
	Text     string   `json:"text"`
}

// CodeProtected refuses a change that would remove a protection without naming it. See WithDrop.
const CodeProtected = "protected"

// DropParameter is the parameter of a change that has the names of WithDrop, separated by commas.
const DropParameter = "drop"

type dropKey struct{}

// WithDrop lets the changes of a context remove further protections, named by their directives or flags.
func WithDrop(ctx context.Context, settings ...string) context.Context {
	return context.WithValue(ctx, dropKey{}, slices.Concat(Drops(ctx), settings))
}

// Drops returns the names that WithDrop has added to a context.
func Drops(ctx context.Context) []string {
	settings, _ := ctx.Value(dropKey{}).([]string)
	return settings
}
