package control

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"sync"

	"nodenet/api"
)

// named finds what a request is about in the beginning of its body.
var named = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?i)"(?:name|service|host|node|id|addr)"\s*:\s*"([\w.:*-]{1,100})"`)
})

// maxNamed bounds how many objects of a file an event names.
const maxNamed = 8

// outcome is what a request has changed, where its command does not tell. The zero value says nothing.
type outcome struct{ subject, text string }

// outcomeOf reads the answer to a request. It takes names only, since the blocks of a file may hold secrets.
func outcomeOf(answer any) (o outcome) {
	switch a := answer.(type) {
	case *api.NodeDrain:
		if a.Drained == 0 {
			return outcome{a.Node, a.Node + " is in service"}
		}
		return outcome{a.Node, a.Node + " is drained"}
	case *api.LeasesImported:
		what := "leases and reservations"
		if len(a.Settings) > 0 {
			what = "leases, reservations and DNS settings"
		}
		o.text = fmt.Sprintf("%d %s added, %d changed", a.Count(api.ActionAdd), what, a.Count(api.ActionChange))
	case *api.Applied:
		var parts []string
		for _, c := range a.Changes[:min(len(a.Changes), maxNamed)] {
			parts = append(parts, c.Action+" "+c.Kind+" "+c.Name)
		}
		o.text = cmp.Or(strings.Join(parts, ", "), "nothing changed")
		if n := len(a.Changes); n > maxNamed {
			o.text = fmt.Sprintf("%d changes: %s, …", n, o.text)
		} else if n == 1 {
			o.subject = a.Changes[0].Name
		}
	}
	return o
}

// change describes a request for the cluster's history. It has neither the body nor the text of an error, since both
// may repeat a secret.
func change(r *http.Request, body, user string, status int, o outcome) api.Event {
	e := api.Event{Kind: api.EventChange, User: user, Subject: r.URL.Query().Get("key"), Failure: status >= 400}
	if routeOf(r).Is(OfWorkloads) {
		e.Kind = api.EventWorkload
	}
	if m := named().FindStringSubmatch(body); m != nil && !routeOf(r).Is(WithFile) { // a file has many names
		e.Subject = cmp.Or(e.Subject, m[1])
	}
	e.Command, _ = url.PathUnescape(r.Header.Get(api.CommandHeader)) // empty after an error
	e.Text = strings.TrimSpace(r.Method + " " + r.URL.Path + " " + e.Subject)
	if o.text != "" {
		e.Subject, e.Text = o.subject, r.Method+" "+r.URL.Path+": "+o.text
	}
	if e.Failure {
		e.Text += fmt.Sprintf(" failed (%s)", strings.ToLower(http.StatusText(status)))
	}
	return e
}
