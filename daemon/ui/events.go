package ui

import (
	"cmp"
	"slices"
	"time"

	"nodenet/api"
	"nodenet/daemon/diag/describe"
)

// userChange marks what a user did, which is neither good nor bad.
const userChange level = "done"

var eventList = list{
	name: "events", title: "Events", command: "events", rows: (*look).eventRows,
	columns: []string{"Time", "Event", "Node"},
	empty:   "Nothing has happened yet.",
}

// eventRows returns the newest first. Each leads to the service or node that it is about.
func (l *look) eventRows() ([]row, error) {
	history, err := l.events.get(l.ctx)
	rows := make([]row, 0, len(history.Events))
	for _, e := range slices.Backward(history.Events) {
		r := row{Key: e.ID, Ref: refTo("nodes", e.Node), Level: userChange, also: []string{e.Kind, e.Subject, e.Text}}
		switch e.Kind {
		case api.EventBackend, api.EventService:
			r.Ref = cmp.Or(refTo("services", e.Subject), r.Ref)
		case api.EventNode, api.EventWay:
			r.Ref = cmp.Or(refTo("nodes", e.Subject), r.Ref)
		}
		switch {
		case e.Failure:
			r.Level = failing
		case e.User == "":
			r.Level = well
		}
		at, layout := e.Time.Go().Local(), time.TimeOnly
		if time.Since(at) > 12*time.Hour {
			layout = "Jan 2 15:04"
		}
		r.Cells = []cell{{Text: at.Format(layout), order: float64(e.Time)}, prose(describe.Event(&e)),
			link("nodes", e.Node)}
		rows = append(rows, r)
	}
	return rows, err
}
