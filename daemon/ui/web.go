package ui

import (
	"cmp"
	"strings"

	"nodenet/api"
	"nodenet/spec/word"
)

var routeList = list{
	name: "web", title: "Web routes", kind: "Web route", command: "ingress ls",
	columns: []string{"Route", "Leads to", "Ready", "Open to", "Note"},
	empty:   "There is no web route yet. `nodectl ingress add` makes one.",
	rows:    func(l *look) ([]row, error) { return rowsOf(l, l.routes, routeRow) },
	more: func(l *look, key string, d *detail) {
		d.explains(l, "route", key)
		host, _, _ := strings.Cut(key, "/")
		if c := find(l, l.certificates, func(c *api.Certificate) bool { return c.Host == host }); c != nil {
			d.add("Certificate", link("certificates", certificateName(c)))
		}
	},
}

func routeRow(r *api.IngressRoute) row {
	to, ready, lv := cell{Text: r.To(), Ref: refTo("services", r.Service)}, cell{}, well
	switch {
	case r.Redirect != "":
		to = text("redirect to " + r.Redirect)
	case r.Problem != "" || r.Ready == 0:
		lv = failing
	case r.Ready < r.Total:
		lv = warning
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
	if len(r.Users) > 0 {
		limits = append(limits, word.Count(len(r.Users), "user"))
	}
	if r.Authenticated() {
		limits = append(limits, "login at "+r.ForwardAuth.Route().To())
	}
	return row{Ref: refTo("web", r.Key()), Level: lv,
		Cells: []cell{text(r.Key()), to, ready, prose(cmp.Or(sentences(limits...), "everyone")), prose(r.Problem)}}
}

var certificateList = list{
	name: "certificates", title: "Certificates", kind: "Certificate", command: "ingress ls",
	columns: []string{"Host name", "From", "Issuer", "Expires", "Note"},
	empty:   "Each host name of a route gets one.",
	rows:    func(l *look) ([]row, error) { return rowsOf(l, l.certificates, certificateRow) },
	more: func(l *look, name string, d *detail) {
		if c := find(l, l.certificates, func(c *api.Certificate) bool { return certificateName(c) == name }); c != nil {
			d.explains(l, "route", c.Route)
			d.add("Route", link("web", c.Route))
		}
	},
}

func certificateName(c *api.Certificate) string { return cmp.Or(c.Host, "any name") }

func certificateRow(c *api.Certificate) row {
	lv, note := well, c.Problem
	switch {
	case c.Problem != "":
		lv = failing
	case c.Issuer == "":
		lv, note = warning, "this node does not have it yet"
	}
	return row{Ref: refTo("certificates", certificateName(c)), Level: lv,
		Cells: []cell{text(certificateName(c)), prose(c.Source), prose(c.Issuer), when(c.Until), prose(note)}}
}
