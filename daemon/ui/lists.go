package ui

import (
	"context"
	"errors"
	"slices"
	"strings"

	"nodenet/api"
)

// A look is one request of a browser, with the status that it is answered from.
type look struct {
	*cluster
	ctx context.Context
	st  *api.Status

	registry func() *registry
}

// A list is one kind of row. It has a page of its own, and the search covers it.
type list struct {
	name, title string
	columns     []string
	command     string // that prints it, after nodectl
	empty       string
	rows        func(*look) ([]row, error)

	add func(*look) *action // the button for a new row; nil: none

	// kind is what one row is called. Without it, the rows have no details of their own.
	kind string
	// more completes the details of a row, which begin with its cells. It sets what `explain` is asked.
	more func(l *look, key string, d *detail)
}

// lists returns all lists, in the order in which a search shows them.
func lists() []list {
	return []list{nodeList, serviceList, workloadList, networkList, leaseList, reservationList, routeList,
		certificateList, nameList, policyList, eventList}
}

func listNamed(name string) (list, bool) {
	all := append(lists(), problemList)
	i := slices.IndexFunc(all, func(x list) bool { return x.name == name })
	if i < 0 {
		return list{}, false
	}
	return all[i], true
}

// table returns the selected rows of a list that keep accepts. A nil keep accepts all.
func (l *look) table(x list, s selection, keep func(*row) bool) table {
	rows, err := x.rows(l)
	if keep != nil {
		rows = slices.DeleteFunc(rows, func(r row) bool { return !keep(&r) })
	}
	if x.kind != "" {
		rows = troubleFirst(rows)
	}
	t := table{Title: x.title, Columns: x.columns, Empty: x.empty, View: x.name,
		Command: l.command(strings.Fields(x.command)...)}
	if x.add != nil && s.query == "" && keep == nil {
		t.Toolbar = buttons(x.add(l))
	}
	return t.fill(rows, s).failed(err)
}

// failed returns the table with the error of its source, which may be nil.
func (t table) failed(err error) table {
	if errors.Is(err, errPending) {
		t.Empty = "Loading…"
	} else {
		t.Error = errorText(err)
	}
	return t
}

// rowsOf turns the values of a source into rows.
func rowsOf[T any](l *look, s *source[[]T], one func(*T) row) ([]row, error) {
	values, err := s.get(l.ctx)
	rows := make([]row, len(values))
	for i := range values {
		rows[i] = one(&values[i])
	}
	return rows, err
}

// find returns the first value of a source that is accepted; nil: there is none.
func find[T any](l *look, s *source[[]T], accept func(*T) bool) *T {
	values, _ := s.get(l.ctx) // the details have the error already
	for i := range values {
		if accept(&values[i]) {
			return &values[i]
		}
	}
	return nil
}

// linksTo accepts the rows that lead to r.
func linksTo(r ref) func(*row) bool {
	return func(x *row) bool {
		return x.Ref == r || slices.ContainsFunc(x.Cells, func(c cell) bool { return c.Ref == r })
	}
}
