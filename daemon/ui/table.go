package ui

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
)

// level is how well something is. The page has a colour and a shape for each.
type level string

const (
	well    level = "ok"
	warning level = "warn"
	failing level = "fail"
	unknown level = "idle"
)

func (l level) rank() int { return slices.Index([]level{unknown, warning, failing}, l) }

func worse(a, b level) level {
	if b.rank() > a.rank() {
		return b
	}
	return a
}

// A ref names a thing that has details: the name of its list, a slash, and its key there.
type ref string

func refTo(list, key string) ref {
	if key == "" {
		return ""
	}
	return ref(list + "/" + key)
}

type cell struct {
	Text  string   `json:"text"`
	Style string   `json:"style,omitempty"` // addressStyle, timeStyle, or "prose" for text that may be wrapped
	Level level    `json:"level,omitempty"`
	Ref   ref      `json:"ref,omitempty"`
	Place string   `json:"place,omitempty"` // another page that it leads to, with parameters
	Title string   `json:"title,omitempty"` // its tooltip
	Share *float64 `json:"share,omitempty"` // of a bar, 0 to 1
	Graph *graph   `json:"graph,omitempty"`

	order float64 // sorts before Text does
}

type row struct {
	Key    string    `json:"key,omitempty"` // unique in its table; empty: Ref is
	Ref    ref       `json:"ref,omitempty"`
	Level  level     `json:"level,omitempty"`
	Cells  []cell    `json:"cells"`
	Action *action   `json:"action,omitempty"`
	More   []*action `json:"more,omitempty"` // further buttons; each may be nil

	also []string // what else a search finds it by
}

type table struct {
	Title   string   `json:"title"`
	Columns []string `json:"columns"`
	Rows    []row    `json:"rows"`
	Command string   `json:"command,omitempty"` // that prints it
	Empty   string   `json:"empty"`             // shown without rows
	Error   string   `json:"error,omitempty"`
	Style   string   `json:"style,omitempty"` // a CSS class
	Toolbar *toolbar `json:"toolbar,omitempty"`

	Total   int    `json:"total"`
	Matches int    `json:"matches"` // of Query
	Query   string `json:"query,omitempty"`
	View    string `json:"view,omitempty"`  // the page that has all rows
	Paged   bool   `json:"paged,omitempty"` // this is that page
	Offset  int    `json:"offset"`
	Size    int    `json:"size"`
}

// selection is the part of a table that a page shows.
type selection struct {
	query        string // words that a row must all contain
	sort         int    // a column, counted from 1; negative: backwards; 0: as the rows are
	offset, size int
}

// fill puts the selected rows into the table. It reorders rows.
func (t table) fill(rows []row, s selection) table {
	t.Total, t.Query, t.Size = len(rows), s.query, s.size
	if words := strings.Fields(strings.ToLower(s.query)); len(words) > 0 {
		rows = slices.DeleteFunc(rows, func(r row) bool { return !r.hasAll(words) })
		rows = moveFirst(rows, func(r *row) bool { return r.has(words[0], isWord) }) // 10.0.0.1 before 10.0.0.12
		rows = moveFirst(rows, func(r *row) bool { return r.isCalled(words[0]) })
	}
	if column := max(s.sort, -s.sort) - 1; column >= 0 && column < len(t.Columns) {
		slices.SortStableFunc(rows, func(a, b row) int {
			return cmp.Compare(s.sort, 0) * compareCells(&a.Cells[column], &b.Cells[column])
		})
	}
	t.Matches = len(rows)
	t.Offset = max(0, min(s.offset, (len(rows)-1)/s.size*s.size))
	t.Rows = rows[t.Offset:min(len(rows), t.Offset+s.size)]
	return t
}

// moveFirst returns the rows with some of them at the beginning. Both parts keep their order.
func moveFirst(rows []row, first func(*row) bool) []row {
	var front []row
	rest := rows[:0]
	for i := range rows {
		if first(&rows[i]) {
			front = append(front, rows[i])
		} else {
			rest = append(rest, rows[i])
		}
	}
	if len(front) == 0 {
		return rest
	}
	return append(front, rest...)
}

// troubleFirst returns failing rows, then those with warnings, then the others.
func troubleFirst(rows []row) []row {
	rows = moveFirst(rows, func(r *row) bool { return r.Level == warning })
	return moveFirst(rows, func(r *row) bool { return r.Level == failing })
}

func (r *row) hasAll(words []string) bool {
	return !slices.ContainsFunc(words, func(w string) bool { return !r.has(w, strings.Contains) })
}

func (r *row) has(word string, in func(text, word string) bool) bool {
	found := func(text string) bool { return in(strings.ToLower(text), word) }
	return slices.ContainsFunc(r.Cells, func(c cell) bool { return found(c.Text) }) || slices.ContainsFunc(r.also, found)
}

func isWord(text, word string) bool {
	for w := range strings.FieldsSeq(text) {
		if w == word {
			return true
		}
	}
	return false
}

func compareCells(a, b *cell) int {
	if c := cmp.Compare(a.order, b.order); c != 0 {
		return c
	}
	if a.Style == addressStyle {
		if c := firstAddr(a.Text).Compare(firstAddr(b.Text)); c != 0 {
			return c
		}
	}
	return compareNames(a.Text, b.Text)
}

func firstAddr(text string) netip.Addr {
	if i := strings.IndexAny(text, " /"); i >= 0 {
		text = text[:i]
	}
	a, _ := netip.ParseAddr(text) // other text sorts first
	return a
}

// compareNames puts node2 before node10.
func compareNames(a, b string) int {
	const digits = "0123456789"
	if stem := strings.TrimRight(a, digits); stem == strings.TrimRight(b, digits) {
		return cmp.Or(cmp.Compare(len(a), len(b)), strings.Compare(a, b))
	}
	return strings.Compare(strings.TrimRight(a, digits), strings.TrimRight(b, digits))
}

// isCalled reports whether a name is the row's own, with or without its namespace, or one of its addresses.
func (r *row) isCalled(name string) bool {
	name = strings.ToLower(name)
	return strings.HasPrefix(strings.ToLower(r.Cells[0].Text)+".", name+".") ||
		slices.ContainsFunc(r.Cells, func(c cell) bool { return c.Style == addressStyle && isWord(c.Text, name) })
}
