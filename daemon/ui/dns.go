package ui

import (
	"cmp"
	"errors"
	"net/url"
	"slices"
	"strings"
	"time"

	"nodenet/api"
	"nodenet/spec"
	"nodenet/spec/word"
)

// The tabs of the DNS page, besides that of nameList.
const (
	logView      = "queries"
	blockingView = "blocking"
)

const privateNote = "A read-only page does not show queried names or clients."

var nameList = list{
	name: "dns", title: "DNS records", kind: "DNS record", command: "name ls",
	columns: []string{"Name", "Type", "Target"},
	empty:   "Workloads and services have names by themselves. `nodectl name add` adds others.",
	rows: func(l *look) ([]row, error) {
		return rowsOf(l, l.names, func(n *spec.Name) row {
			return row{Ref: refTo("dns", n.Key()), Action: l.removeName(n),
				Cells: []cell{text(n.Name), text(n.Type), {Text: n.Target, Style: addressStyle}}}
		})
	},
	more: func(l *look, key string, d *detail) { d.explains(l, "name", d.Title) },
	add:  (*look).addName,
}

// domains returns those in which the page on the LAN may change names. Any other page may change all.
func (l *look) domains() []string {
	if !l.onLAN {
		return nil
	}
	ui, _ := l.webUI.get(l.ctx) // the daemon decides anyway
	return ui.Domains
}

func (l *look) addName() *action {
	domain := cmp.Or(l.domains()...)
	return l.ask(nameForm, map[string]string{"domain": domain}, action{Label: "Add name", Question: "A local name",
		Fields: []field{{Name: "name", Label: "Name", Hint: "Like nas." + cmp.Or(domain, "home.arpa") + "."},
			{Name: "target", Label: "Address", Hint: "Or another name, for an alias."}}})
}

func (l *look) removeName(n *spec.Name) *action {
	inDomain := func(domain string) bool { return strings.HasSuffix(n.Name, "."+domain) }
	if l.onLAN && (n.Wildcard() || !slices.ContainsFunc(l.domains(), inDomain)) {
		return nil
	}
	return l.offer(change{Name: n, Undo: true}, "Remove", "Remove "+n.Name+"?", "It no longer resolves to "+n.Target+".")
}

// dnsHead adds what all tabs have.
func (l *look) dnsHead(p *page) {
	p.Title, p.Parent, p.Blocking = "DNS", nameList.name, l.blockingState()
	p.Tabs = []navItem{{View: nameList.name, Title: "Last 24 hours"}, {View: logView, Title: "Query log"},
		{View: blockingView, Title: "Lists and rules"}, {View: machinesView, Title: "Machines"}}
}

// dayChart has a bar for each interval.
type dayChart struct {
	Since     spec.Time       `json:"since"`
	Seconds   float64         `json:"seconds"` // of an interval
	Intervals []api.DNSTotals `json:"intervals"`
	Command   string          `json:"command"`
}

// dnsDay adds the last day of the cluster.
func (l *look) dnsDay(p *page) {
	l.dnsHead(p)
	s, err := l.dnsStats.get(l.ctx)
	if err != nil {
		p.Tiles, p.Error = []tile{l.rateTile()}, "The last day is not known: "+errorText(err)
		return
	}
	p.Error = missingQueries(s.Missing)
	p.Tiles = append(dayTiles(&s), l.rateTile())
	p.Day = &dayChart{s.Since, time.Duration(s.Step).Seconds(), s.Intervals, l.command("dns", "stats")}
	tables := []table{upstreamTable(s.Upstreams)}
	if l.ReadOnly {
		p.Note = privateNote
	} else {
		tables = append([]table{l.topNames("Top names", s.Names, l.blockAction),
			l.topNames("Top blocked names", s.BlockedNames, l.allowAction), topClients(s.Clients)}, tables...)
		if s.Estimated {
			p.Note = "The counts of names and clients are estimates."
		}
	}
	p.Tables = append(tables, p.Tables...)
}

func missingQueries(nodes []string) string {
	if len(nodes) == 0 {
		return ""
	}
	return "The queries of " + word.List(nodes, 3) + " are missing (no response)."
}

func shareOf(part, all uint64) float64 { return float64(part) / float64(max(all, 1)) }

func dayTiles(s *api.DNSStats) []tile {
	part := func(label string, n uint64) tile {
		return tile{Label: label, Value: grouped(int(n)), Note: percent(shareOf(n, s.Total.Queries)) + " of the queries"}
	}
	failed := part("Failed", s.Total.Failed)
	if shareOf(s.Total.Failed, s.Total.Queries) >= 0.01 {
		failed.Level = warning
	}
	return []tile{{Label: "Queries, 24 h", Value: grouped(int(s.Total.Queries)), Note: "on " + word.Count(s.Nodes, "node")},
		part("Blocked", s.Total.Blocked), part("From the cache", s.Total.Cached), failed}
}

// rateTile has what this node's server does now.
func (l *look) rateTile() tile {
	t := tile{Label: "Queries", Value: "–", Note: "now, on " + l.st.Node}
	switch top, err := l.dns.peek(); {
	case err == nil:
		t.Value = amount(top.QPS, "/s").Text
	case !errors.Is(err, errPending):
		t.Note = errorText(err)
	}
	return t
}

// topTable is a table that shares its line with another.
func topTable(title string, columns []string, rows []row) table {
	t := table{Title: title, Columns: columns, Style: "top", Empty: "None in the last 24 hours."}
	t = t.fill(rows, selection{size: pageRows})
	t.Total = 0 // the length of a top list says nothing
	return t
}

func (l *look) topNames(title string, list []api.DNSCount, act func(string, asker) *action) table {
	var rows []row
	for _, c := range list {
		rows = append(rows, row{Ref: refTo(anyName, c.What), Action: act(c.What, asker{}),
			Cells: []cell{text(c.What), bar(grouped(int(c.Count)), shareOf(c.Count, list[0].Count), "")}})
	}
	return topTable(title, []string{"Name", "Queries"}, rows)
}

// clientCell leads to the queries of a client.
func clientCell(name, addrs string) cell {
	name = cmp.Or(name, addrs)
	return cell{Text: name, Title: addrs, Place: logView + "?" + url.Values{"client": {name}}.Encode()}
}

func topClients(list []api.DNSClient) table {
	var rows []row
	for _, c := range list {
		client := clientCell(c.Name, addresses(c.Addrs...).Text)
		rows = append(rows, row{Key: client.Text, Cells: []cell{client, addresses(c.Addrs[:min(1, len(c.Addrs))]...),
			bar(grouped(int(c.Queries)), shareOf(c.Queries, list[0].Queries), ""),
			{Text: percent(shareOf(c.Blocked, c.Queries)), Place: client.Place + "&only=" + onlyBlocked}}})
	}
	return topTable("Busiest clients", []string{"Client", "Address", "Queries", "Blocked"}, rows)
}

func upstreamTable(list []api.DNSUpstreamHealth) table {
	var rows []row
	for _, u := range list {
		state := cell{Text: roundTrip(u.RTT).Text, Level: well}
		switch {
		case len(u.Down) == u.Nodes:
			state = cell{Text: "down", Level: failing}
		case len(u.Down) > 0:
			state = cell{Text: "down on " + word.List(u.Down, 2), Level: warning}
		case u.RTT == 0:
			state = cell{Text: "not queried yet", Level: unknown}
		}
		rows = append(rows, row{Key: u.Server, Level: state.Level, Cells: []cell{text(u.Server), state}})
	}
	t := topTable("Upstreams", []string{"Server", "Response"}, rows)
	t.Empty = "No node forwards queries. `nodectl dns upstream set` names the servers."
	return t
}
