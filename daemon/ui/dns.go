package ui

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/spec"
)

var nameList = list{
	name: "dns", title: "DNS records", kind: "DNS record", command: "name ls",
	columns: []string{"Name", "Type", "Target"},
	empty:   "Workloads and services have names by themselves. `nodectl name add` adds others.",
	rows: func(l *look) ([]row, error) {
		return rowsOf(l, l.names, func(n *spec.Name) row {
			return row{Ref: refTo("dns", n.Key()),
				Cells: []cell{text(n.Name), text(n.Type), {Text: n.Target, Style: addressStyle}}}
		})
	},
	more: func(l *look, key string, d *detail) { d.explains(l, "name", d.Title) },
}

// dnsRates adds what the node's DNS server does now.
func (l *look) dnsRates(p *page) {
	p.Title = "DNS on " + l.st.Node
	top, err := l.dns.peek()
	if errors.Is(err, errPending) {
		p.Tiles = []tile{{Label: "Queries", Value: "–", Note: "measuring"}}
		return
	}
	if err != nil {
		p.Error = "The rates are not known: " + errorText(err)
		return
	}
	p.Tiles = dnsTiles(&top)
	counts := func(title, column string, list []api.DNSCount, to func(string) ref) table {
		var rows []row
		for _, c := range list {
			share := float64(c.Count) / float64(max(top.Queries, 1))
			rows = append(rows, row{Key: c.What, Ref: to(c.What),
				Cells: []cell{text(c.What), count(int(c.Count)), bar(percent(share), share, "")}})
		}
		t := table{Title: title, Columns: []string{column, "Queries", "Share"}, Command: l.command("dns", "top"),
			Empty: "There was no query in the measured second."}
		return t.fill(rows, selection{size: pageRows})
	}
	p.Tables = append([]table{
		counts("Most asked names", "Name", top.Names, func(name string) ref {
			name, _, _ = strings.Cut(name, " ")
			return refTo(anyName, strings.TrimSuffix(name, "."))
		}),
		counts("Busiest clients", "Client", top.Clients, func(client string) ref {
			if _, err := netip.ParseAddr(client); err != nil {
				return ""
			}
			return refTo(anyAddress, client)
		}),
	}, p.Tables...)
}

func dnsTiles(top *api.DNSTop) []tile {
	share := func(rcodes ...string) float64 {
		var n uint64
		for _, c := range top.Rcodes {
			if slices.Contains(rcodes, c.What) {
				n += c.Count
			}
		}
		return float64(n) / float64(max(top.Queries, 1))
	}
	failed := tile{Label: "Failed", Value: percent(share("SERVFAIL", "REFUSED")), Note: "SERVFAIL or REFUSED"}
	if share("SERVFAIL", "REFUSED") > 0 {
		failed.Level = warning
	}
	cache := tile{Label: "Cache hits", Value: "–", Note: "of the queries that it saw"}
	if top.CacheHitPercent >= 0 {
		cache.Value = percent(top.CacheHitPercent / 100)
	}
	latency := tile{Label: "Median time", Value: "–", Note: "outside the fast path"}
	if top.Latency.Count > 0 {
		latency.Value = roundTrip(top.Latency.P50).Text
		latency.Note = fmt.Sprintf("99 %% within %s", roundTrip(top.Latency.P99).Text)
	}
	return []tile{{Label: "Queries", Value: amount(top.QPS, "/s").Text, Note: "measured for one second"},
		{Label: "No such name", Value: percent(share("NXDOMAIN")), Note: "NXDOMAIN"}, failed, cache, latency}
}
