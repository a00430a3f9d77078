package format1

import (
	"fmt"
	"log/slog"

	"nodenet/internal/state/disk"
)

// CopySuffix ends the name of the copy that Migrate keeps.
const CopySuffix = ".format-1"

// Migrate converts a state file whose content is t, and returns the new content. It keeps a copy
// first, and then changes the file in one transaction. After a crash the file is the old or the new one.
func Migrate(db *disk.DB, t Tables, h Host, log *slog.Logger) (Tables, error) {
	if db.Format() != 0 {
		return t, nil
	}
	next, changed, err := Upgrade(t, h)
	if err != nil || !changed {
		return t, err
	}
	kept := db.Path() + CopySuffix
	err = db.CopyTo(kept)
	if err == nil {
		err = db.Commit(next.Records, next.Heads, t.without(next))
	}
	if err != nil {
		return t, fmt.Errorf("convert the cluster state of an earlier release: %w: it is unchanged, "+
			"and the next start tries again", err)
	}
	log.Info("converted the cluster state of an earlier release", "records", len(next.Records), "copy", kept)
	return next, nil
}
