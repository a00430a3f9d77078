package ui

import (
	"cmp"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/spec/word"
)

var routeList = list{
	name: "web", title: "Ingress routes", kind: "Ingress route", command: "ingress ls",
	columns: []string{"Route", "Target", "Ready", "Requests, 1 h", "5xx errors, 1 h", "Open to", "Note"},
	empty:   "There is no ingress route yet. `nodectl ingress add` creates one.",
	rows:    (*look).routeRows,
	more: func(l *look, key string, d *detail) {
		d.explains(l, "route", key)
		host, _, _ := strings.Cut(key, "/")
		if c := find(l, l.certificates, func(c *api.Certificate) bool { return c.Host == host }); c != nil {
			d.add("Certificate", link("certificates", certificateName(c)))
		}
	},
}

func (l *look) routeRows() ([]row, error) {
	hour := l.lastHour()
	return rowsOf(l, l.routes, func(r *api.IngressRoute) row { return routeRow(r, l.routeProblems(r), hour) })
}

func routeRow(r *api.IngressRoute, problems []api.Problem, hour *history) row {
	to, ready, lv := cell{Text: r.To(), Ref: refTo("services", r.Service)}, cell{}, severity(problems)
	if r.OnlyRedirects() {
		to = text("redirect to " + r.Destination())
	}
	if r.Total > 0 {
		ready = readiness(r.Ready, r.Total, lv)
	}
	var limits []string
	if r.Access == api.AccessPrivate {
		limits = append(limits, "trusted clients")
	}
	if len(r.Clients) > 0 {
		limits = append(limits, addresses(r.Clients...).Text)
	}
	if slices.Contains(r.Restrictions, "source") {
		limits = append(limits, "the sources of its service")
	}
	if len(r.Users) > 0 {
		limits = append(limits, word.Count(len(r.Users), "user"))
	}
	if r.Authenticated() {
		limits = append(limits, "login at "+r.ForwardAuth.Route().To())
	}
	return row{Ref: refTo("web", r.Key()), Level: lv,
		Cells: []cell{text(r.Key()), to, ready,
			hour.cell(api.SeriesRequests, r.Key()), hour.cell(api.SeriesErrors, r.Key()),
			prose(cmp.Or(sentences(limits...), "everyone")), prose(cmp.Or(r.Problem, firstText(problems)))}}
}

var certificateList = list{
	name: "certificates", title: "Certificates", kind: "Certificate", command: "ingress ls",
	columns: []string{"Host name", "From", "Issuer", "Expires", "Note"},
	empty:   "Each host name of a route gets one.",
	rows:    func(l *look) ([]row, error) { return rowsOf(l, l.certificates, l.certificateRow) },
	more: func(l *look, name string, d *detail) {
		if c := find(l, l.certificates, func(c *api.Certificate) bool { return certificateName(c) == name }); c != nil {
			d.explains(l, "route", c.Route)
			d.add("Route", link("web", c.Route))
		}
	},
}

func certificateName(c *api.Certificate) string { return cmp.Or(c.Host, "any name") }

func (l *look) certificateRow(c *api.Certificate) row {
	name := c.Host
	if c.Source == "cluster" {
		name = "CA"
	}
	problems := l.about("certificates", name)
	lv, note := severity(problems), cmp.Or(c.Problem, firstText(problems))
	if lv == well && (c.Issuer == "" || c.Problem != "") { // no verdict yet
		lv, note = unknown, cmp.Or(note, "this node does not have it yet")
	}
	return row{Ref: refTo("certificates", certificateName(c)), Level: lv,
		Cells: []cell{text(certificateName(c)), prose(c.Source), prose(c.Issuer), when(c.Until), prose(note)}}
}
