package control

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"nodenet/api"
)

// named finds what a request is about in the beginning of its body.
var named = regexp.MustCompile(`(?i)"(?:name|service|host|node|id|addr)"\s*:\s*"([\w.:*-]{1,100})"`)

// change describes a request for the cluster's history. It has neither the body nor the text of an error, since both
// may repeat a secret.
func change(r *http.Request, body, user string, status int) api.Event {
	e := api.Event{Kind: api.EventChange, User: user, Subject: r.URL.Query().Get("key"), Failure: status >= 400}
	if slices.Contains(ofWorkloads, r.URL.Path) {
		e.Kind = api.EventWorkload
	}
	if m := named.FindStringSubmatch(body); m != nil {
		e.Subject = cmp.Or(e.Subject, m[1])
	}
	e.Command, _ = url.PathUnescape(r.Header.Get(api.CommandHeader)) // empty after an error
	e.Text = strings.TrimSpace(r.Method + " " + r.URL.Path + " " + e.Subject)
	if e.Failure {
		e.Text += fmt.Sprintf(" failed (%s)", strings.ToLower(http.StatusText(status)))
	}
	return e
}
