package ui

import (
	"context"
	"errors"
	"slices"
	"time"

	"nodenet/api"
	"nodenet/spec/word"
)

// rates is the traffic of services, with its growth since the answer before.
type rates struct {
	api.Traffic
	at    time.Time
	known bool            // there was an answer before, from the same nodes
	of    map[string]rate // by service
}

type rate struct {
	api.ServiceTraffic
	connections, bytes float64 // per second
}

// askRates returns a function that must not be called concurrently.
func askRates(d *api.Client) func(context.Context) (rates, error) {
	var last rates
	return func(ctx context.Context) (rates, error) {
		t, err := d.Traffic(ctx, true)
		if err == nil {
			last = last.next(t, time.Now())
		}
		return last, err
	}
}

func (r rates) next(t api.Traffic, now time.Time) rates {
	elapsed := now.Sub(r.at)
	// A node that joins the sum brings all that it has ever counted.
	out := rates{Traffic: t, at: now, of: make(map[string]rate, len(t.Services)),
		known: elapsed > 0 && elapsed < 5*time.Minute && t.Nodes == r.Nodes && slices.Equal(t.Missing, r.Missing)}
	growth := func(before, after uint64) float64 {
		if !out.known || after < before { // a node has begun at 0 again
			return 0
		}
		return float64(after-before) / elapsed.Seconds()
	}
	for _, s := range t.Services {
		old := r.of[s.Service]
		out.of[s.Service] = rate{s, growth(old.Connections, s.Connections), growth(old.Bytes, s.Bytes)}
	}
	return out
}

// trafficNote says why the traffic is missing or incomplete.
func (l *look) trafficNote() string {
	switch t, err := l.traffic.peek(); {
	case errors.Is(err, errPending):
	case err != nil:
		return "The traffic is not known: " + errorText(err)
	case len(t.Missing) > 0:
		return "The traffic lacks that of " + word.List(t.Missing, 3) + "."
	}
	return ""
}

func (l *look) trafficTile() tile {
	t, err := l.traffic.peek()
	out := tile{Label: "Traffic", Value: "–", Note: "measuring", View: serviceList.name}
	if err != nil && !errors.Is(err, errPending) {
		out.Note = "not known"
	} else if t.known {
		var sum rate
		for _, r := range t.of {
			sum.connections, sum.bytes = sum.connections+r.connections, sum.bytes+r.bytes
		}
		out.Value, out.Note = amount(sum.bytes, "B/s").Text, amount(sum.connections, " connections/s").Text
	}
	return out
}
