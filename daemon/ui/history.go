package ui

import (
	"context"
	"errors"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/spec/word"
)

// history is the last hour of the cluster.
type history struct {
	api.History
	counts map[[2]string][]uint64 // by name and route
}

func (c *cluster) askHistory(ctx context.Context) (history, error) {
	got, err := api.Get[api.History](ctx, c.Client, api.PathHistory)
	h := history{got, map[[2]string][]uint64{}}
	for _, s := range got.Series {
		if len(s.Counts) == api.HistoryMinutes {
			h.counts[[2]string{s.Name, s.Route}] = s.Counts
		}
	}
	return h, err
}

// A graph has a bar for each minute, oldest first.
type graph struct {
	Counts []uint64 `json:"counts"`
	Peak   string   `json:"peak"`
	Level  level    `json:"level,omitempty"` // its colour
}

var noCounts = make([]uint64, api.HistoryMinutes)

// cell returns the sum and the graph of a series. It is empty if the series is not known.
func (h *history) cell(name, route string) cell {
	counts := h.counts[[2]string{name, route}]
	if counts == nil {
		if h.Time == 0 || h.Truncated && route != "" {
			return cell{}
		}
		counts = noCounts
	}
	sum, unit := 0.0, ""
	for _, n := range counts {
		sum += float64(n)
	}
	if name == api.SeriesBytes {
		unit = "B"
	}
	c := amount(sum, unit)
	c.Graph = &graph{Counts: counts, Peak: "peak " + amount(float64(slices.Max(counts)), unit+"/min").Text}
	if name == api.SeriesErrors {
		c.Graph.Level = failing
	}
	return c
}

// lastHour is empty after an error, which historyNote has.
func (l *look) lastHour() *history {
	h, err := l.history.peek()
	if err != nil {
		return &history{}
	}
	return &h
}

func (l *look) hourTiles() (tiles []tile) {
	h := l.lastHour()
	for _, s := range []struct{ name, label, view string }{
		{api.SeriesRequests, "Requests", routeList.name},
		{api.SeriesErrors, "5xx errors", routeList.name},
		{api.SeriesQueries, "DNS queries", nameList.name},
		{api.SeriesConnections, "Connections", serviceList.name},
		{api.SeriesBytes, "Transferred", serviceList.name},
	} {
		if c := h.cell(s.name, ""); c.Graph != nil {
			tiles = append(tiles,
				tile{Label: s.label + ", 1 h", Value: c.Text, Note: c.Graph.Peak, Graph: c.Graph, View: s.view})
		}
	}
	return tiles
}

// historyNote says why the last hour is missing or incomplete.
func (l *look) historyNote() string {
	h, err := l.history.peek()
	if err != nil && !errors.Is(err, errPending) {
		return "The last hour is not known: " + errorText(err)
	}
	var notes []string
	if len(h.Missing) > 0 {
		notes = append(notes, "The graphs lack "+word.List(h.Missing, 3)+" (no response).")
	}
	if len(h.Partial) > 0 {
		notes = append(notes, "The counts of "+word.List(h.Partial, 3)+" began with a daemon start within the hour.")
	}
	if h.Truncated {
		notes = append(notes, "There are too many routes to count each one.")
	}
	return strings.Join(notes, " ")
}
