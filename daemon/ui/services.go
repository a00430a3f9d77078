package ui

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/daemon/diag/describe"
	"nodenet/daemon/diag/findings"
)

var serviceList = list{
	name: "services", title: "Services", kind: "Service", command: "service ls",
	columns: []string{"Service", "Address", "Ports", "Ready", "Connections", "Traffic", "Note"},
	empty:   "There is no service yet. `nodectl service add` creates one.",
	rows:    (*look).serviceRows, more: (*look).serviceDetail,
}

func (l *look) serviceRows() ([]row, error) {
	traffic, err := l.traffic.peek() // trafficNote has the error
	rows := make([]row, len(l.st.Services))
	for i := range l.st.Services {
		s := &l.st.Services[i]
		name := s.FullName()
		lv := severity(l.about(findings.PartServices, name))
		var ready, connections, bytes cell
		if s.External == "" {
			ready = readiness(s.Ready, s.Total, lv)
		}
		if r := traffic.of[name]; err == nil && traffic.known && s.External == "" && !s.Headless {
			connections, bytes = amount(r.connections, "/s"), amount(r.bytes, "B/s")
		}
		rows[i] = row{Ref: refTo("services", name), Level: lv, also: serviceWords(s),
			Cells: []cell{text(name), {Text: describe.VIP(s), Style: addressStyle}, prose(describe.Ports(s.Ports)), ready,
				connections, bytes, prose(describe.WhyNotReady(s))}}
	}
	return rows, nil
}

// serviceWords are the names and addresses of a service that its row does not show.
func serviceWords(s *api.Service) []string {
	words := []string{addresses(s.VIP6).Text, addresses(s.Addresses...).Text, describe.Labels(s.Selector)}
	for i := range s.Backends {
		words = append(words, s.Backends[i].Name, s.Backends[i].Addr.String())
	}
	return words
}

func (l *look) serviceDetail(name string, d *detail) {
	d.explains(l, "service", name)
	s, err := l.Client.Service(l.ctx, name) // only this request counts the connections of backends
	d.Facts = slices.DeleteFunc(d.Facts, func(f fact) bool { return f.Name == "Note" && s.Total > 0 })
	d.add("IPv6 address", addresses(s.VIP6))
	d.add("External addresses", addresses(s.Addresses...))
	for _, a := range s.Announced {
		d.add("Announced", text(sentences(a.Addr.String()+" by "+cmp.Or(a.Node, "no node"), a.Problem)))
	}
	d.add("Selects", text(describe.Labels(s.Selector)))
	if err == nil && s.Probe == nil && s.External == "" {
		d.add("Health check", prose("none; `"+l.command("doctor")+"` tries one connection"))
	}
	if traffic, err := l.traffic.peek(); err == nil && traffic.of[name].Packets > 0 {
		t := traffic.of[name]
		d.add("In total", text(amount(float64(t.Connections), " connections, ").Text+
			amount(float64(t.Packets), " packets, ").Text+amount(float64(t.Bytes), "B").Text))
	}
	if s.External == "" {
		d.Tables = append(d.Tables, l.backendTable(&s).failed(err))
	}
	d.addRelated(l, routeList, refTo("services", name))
	d.addRelated(l, eventList, refTo("services", name))
}

// backendKey is what `service drain` takes. Names need not be unique, but addresses are.
func backendKey(b *api.ServiceBackend) string {
	if b.Port != 0 {
		return netip.AddrPortFrom(b.Addr, b.Port).String()
	}
	return b.Addr.String()
}

// drainedByHand reports whether the backend itself is drained, and not only its node.
func drainedByHand(b *api.ServiceBackend) bool { return strings.HasPrefix(b.Why, "drain") }

func (l *look) backendTable(s *api.Service) table {
	var rows []row
	for i := range s.Backends {
		b := &s.Backends[i]
		key, state, lv, connections := backendKey(b), "ready", well, cell{}
		switch {
		case b.Draining:
			state, lv = cmp.Or(b.Why, "draining"), warning
		case !b.Ready:
			state, lv = cmp.Or(b.Why, "not ready"), failing
		case b.PathFault != "":
			state = "avoided, last resort: " + b.PathFault
			lv = warning
		case b.Ejected != "":
			state = "ejected from " + b.Ejected
			lv = warning
		}
		if b.Conns != nil {
			connections = count(*b.Conns)
		}
		name := cmp.Or(b.Name, key)
		rows = append(rows, row{Key: key, Ref: cmp.Or(refTo("workloads", b.Endpoint), refTo(anyAddress, b.Addr.String())),
			Level:  lv,
			Action: l.drainAction(change{Service: s.FullName(), Backend: key, Undo: drainedByHand(b)}, name),
			Cells: []cell{text(name), {Text: key, Style: addressStyle}, link("nodes", b.Node),
				{Text: state, Level: lv, Style: "prose"}, connections}})
	}
	t := table{Title: "Backends", Columns: []string{"Backend", "Address", "Node", "State", "Open"},
		Empty: "There is none.", Command: l.command("service", "show", s.FullName())}
	return t.fill(troubleFirst(rows), selection{size: 4 * pageRows})
}
