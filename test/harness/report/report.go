// Package report helps tests to read what a part publishes in the health registry.
package report

import (
	"nodenet/api"
	"nodenet/internal/health"
)

// Shown returns a report's line of `status`, and whether a part without a permanent line shows it.
func Shown(r health.Report) (api.SubsystemStatus, bool) { return r.Line(), !r.Empty() }
