package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"nodenet/spec"
)

// RotateRequest replaces the cluster's secret, or continues an earlier rotation.
type RotateRequest struct {
	Force   bool          `json:"force,omitempty"`  // continue without nodes that do not answer
	Abort   bool          `json:"abort,omitempty"`  // drop a new secret that is not used yet
	Evict   []string      `json:"evict,omitempty"`  // names or IDs of nodes that do not get the new secret
	Timeout spec.Duration `json:"timeout,omitzero"` // 0: none
}

// Rotation is the state of a rotation. Secrets are shown as fingerprints, which reveal
// nothing.
type Rotation struct {
	Step    string        `json:"step"` // none, add, use, retire, done, abort
	From    string        `json:"from,omitempty"`
	To      string        `json:"to,omitempty"`
	Nodes   []NodeSecrets `json:"nodes"`
	Waiting []string      `json:"waiting,omitempty"` // conditions for the next step
	Skipped []string      `json:"skipped,omitempty"` // nodes that force skipped
	Left    []string      `json:"left,omitempty"`    // nodes that are not to get the new secret
	Dropped []string      `json:"dropped,omitempty"` // new secrets from elsewhere that were dropped, with their holders
	Done    bool          `json:"done,omitempty"`
	Error   string        `json:"error,omitempty"`
}

// NodeSecrets is what one node holds.
type NodeSecrets struct {
	Name     string `json:"name"`
	ID       string `json:"id"`
	State    string `json:"state"`
	Answered bool   `json:"answered"`
	Primary  string `json:"primary,omitempty"`  // in use
	Next     string `json:"next,omitempty"`     // accepted, to be used next
	Previous string `json:"previous,omitempty"` // accepted until all use Primary
	Note     string `json:"note,omitempty"`
	Error    string `json:"error,omitempty"`
}

// Rotate replaces the cluster's secret, or continues an earlier rotation, and calls
// progress, which may be nil, at each step. When ctx ends, the rotation pauses; another
// call, on any node, continues it.
func (c *Client) Rotate(ctx context.Context, r RotateRequest, progress func(Rotation)) (Rotation, error) {
	last, err := stream(ctx, c, http.MethodPost, PathRotate, r, func(p *Rotation) (bool, error) {
		if progress != nil {
			progress(*p)
		}
		if p.Error != "" {
			return true, &Error{Message: p.Error, Code: CodeNotReady}
		}
		return p.Done, nil
	})
	if refused := (*Error)(nil); err != nil && last.Step != "" && !errors.As(err, &refused) {
		err = fmt.Errorf("rotate the cluster secret: %w; nothing is lost, run it again here or on another node", err)
	}
	return last, err
}
