package api

import (
	"context"

	"nodenet/spec"
)

// Paths for many objects at once.
const (
	PathApply  = "/v1/apply"  // POST ApplyRequest → Applied
	PathDiff   = "/v1/diff"   // the same, but nothing is changed
	PathExport = "/v1/export" // GET → Export
)

// ApplyRequest makes the cluster's objects equal to those of a file.
type ApplyRequest struct {
	// Owner names the file, which then owns the objects that the request adds or changes. If it is empty, no file does.
	Owner string `json:"owner,omitempty"`
	// Prune removes what belongs to Owner and is not among the Objects.
	Prune bool `json:"prune,omitempty"`
	// Adopt gives all the Objects to Owner, also those that commands or other files made.
	Adopt bool `json:"adopt,omitempty"`
	// Force lets Prune go ahead although the Objects look like a part of the file only. It also accepts a floating
	// IP for DNS that another machine has.
	Force bool `json:"force,omitempty"`
	// KeepProtections refuses the loss of any protection that WithDrop does not name, as for a command.
	KeepProtections bool         `json:"keepProtections,omitempty"`
	Objects         spec.Objects `json:"objects"`
}

// What an ApplyRequest does to an object.
const (
	ActionAdd    = "add"
	ActionChange = "change"
	ActionRemove = "remove"
	ActionAdopt  = "adopt" // only its owner changes
)

// ObjectChange is the change of one object.
type ObjectChange struct {
	Action string `json:"action"` // one of the Action constants
	Kind   string `json:"kind"`   // the first word of its block, such as network or service
	Name   string `json:"name"`
	// Before and After are its block; empty: it does not exist. Secrets are masked.
	Before string `json:"before,omitempty"`
	After  string `json:"after,omitempty"`
}

// Applied is what an ApplyRequest did, or would do.
type Applied struct {
	Changes   []ObjectChange `json:"changes"`
	Unchanged int            `json:"unchanged"` // objects of the request
	Warnings  []string       `json:"warnings,omitempty"`
	// Problems are those of the request's objects that are stored but not in force. Warnings has their texts too.
	Problems []Problem `json:"problems,omitempty"`
	// Lapses are the protections that the changes end. Warnings has their texts too.
	Lapses []Lapse `json:"lapses,omitempty"`
	// Refusal is set by Diff if Apply would refuse some of them.
	Refusal string `json:"refusal,omitempty"`
}

// Export is what commands have stored for the whole cluster. It includes secrets.
type Export struct {
	Objects spec.Objects `json:"objects"`
	// Omitted names what commands have stored besides, for which a file has no form.
	Omitted []string `json:"omitted,omitempty"`
}

// Apply carries out all of a request or nothing of it.
func (c *Client) Apply(ctx context.Context, r ApplyRequest) (Applied, error) {
	return Post[Applied](ctx, c, PathApply, r)
}

// Diff returns what Apply would, and changes nothing.
func (c *Client) Diff(ctx context.Context, r ApplyRequest) (Applied, error) {
	return Post[Applied](ctx, c, PathDiff, r)
}

// Export returns the objects that commands and Apply have stored.
func (c *Client) Export(ctx context.Context) (Export, error) { return Get[Export](ctx, c, PathExport) }
