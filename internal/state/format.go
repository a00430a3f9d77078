package state

import "fmt"

// Format is the version of what a node stores: its state directory and its snapshots. New fields,
// kinds and files that older versions can skip leave it as it is. Any other change raises it, and
// needs a migration in internal/upgrade.
const Format = 2

// NewerFormat is the error for something that a later version has stored.
type NewerFormat struct {
	What   string // a path, or "the snapshot"
	Format int
}

func (e *NewerFormat) Error() string {
	return fmt.Sprintf("%s has format %d, and this version of nodenet reads up to format %d: install the newer "+
		"version again, or see \"Go back\" in upgrade.md; nothing was changed", e.What, e.Format, Format)
}
