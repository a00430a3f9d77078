package webroutes

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"nodenet/internal/base/atomicfile"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec"
)

// A short name in the forward-auth label means the service in the default namespace or, without one, that in a
// namespace of the container. The choice is made once: the login service decides who gets in, so no other service may
// take its place because it appears later, or while the chosen one restarts. A route's record ends with its
// containers, and they may return on another node. So every node also keeps the choices of all routes in a file.

// loginLife is how long a choice outlasts its route, as the route's certificate does.
const loginLife = 7 * 24 * time.Hour

// login is the authentication service of a route from labels.
type login struct {
	Service string    `json:"service"`           // NAME.NAMESPACE
	Headers string    `json:"headers,omitempty"` // of auth_header, separated by blanks
	Ended   time.Time `json:"ended,omitzero"`    // since when the route is gone; zero: it exists
}

// logins are the choices by the keys of their routes. They belong to one goroutine.
type logins struct {
	known map[string]login // nil: the file has not been read
	saved map[string]login
}

// hasShortLogin reports whether a value of the forward-auth label names no namespace.
func hasShortLogin(label string) bool {
	service, _, _ := strings.Cut(label, "/")
	return service != "" && !strings.Contains(service, ".")
}

// load reads the file at the first call that succeeds. An empty path is no file.
func (l *logins) load(path string) error {
	if l.known != nil {
		return nil
	}
	var stored map[string]login
	data, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(data, &stored)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read %s: %w", path, err)
	}
	l.saved = stored
	l.known = make(map[string]login, len(stored))
	maps.Copy(l.known, stored)
	return nil
}

// save writes the file if a choice has changed.
func (l *logins) save(path string) error {
	if path == "" || l.known == nil || maps.Equal(l.known, l.saved) {
		return nil
	}
	data, err := json.Marshal(l.known)
	if err == nil {
		err = atomicfile.Write(path, data, 0o600)
	}
	if err != nil {
		return fmt.Errorf("save the login services of routes: %w", err)
	}
	l.saved = maps.Clone(l.known)
	return nil
}

// chosenLogin returns the authentication service that a route from labels has, or "" if it has none yet.
func chosenLogin(v *state.View, r *spec.IngressRoute) string {
	if r.Source != spec.FromLabel || r.AuthPending && v.Service(spec.KeyOf(r.ForwardAuth.Service)) == nil {
		return ""
	}
	return r.ForwardAuth.Service
}

// observe notes the choices of the routes that exist, those of earlier versions included.
func (l *logins) observe(sn *state.Snapshot, self state.NodeID, now time.Time) {
	if l.known == nil {
		return
	}
	var routes []*spec.IngressRoute
	for r := range state.Of[spec.IngressRoute](sn, self) { // also those that lose to another declaration
		routes = append(routes, r)
	}
	live := map[string]login{}
	for _, r := range append(routes, sn.View().Ingress...) {
		if service := chosenLogin(sn.View(), r); service != "" {
			live[r.Key()] = login{Service: service, Headers: strings.Join(r.AuthHeaders, " ")}
		} else if was, known := l.known[r.Key()]; known && r.Service == state.ClosedService {
			live[r.Key()] = login{Service: was.Service, Headers: was.Headers}
		}
	}
	for key, was := range l.known {
		if was.Ended.IsZero() {
			was.Ended = now
		}
		if _, exists := live[key]; !exists && now.Sub(was.Ended) < loginLife {
			live[key] = was
		}
	}
	l.known = live
}

// vouched returns the headers of auth_header that a route has had, as headers to remove. The record of a closed route
// carries them, so that the open routes to its containers go on removing them.
func (l *logins) vouched(key string) (headers []spec.Header) {
	for name := range strings.FieldsSeq(l.known[key].Headers) {
		headers = append(headers, spec.Header{Name: name})
	}
	return headers
}

// resolve gives a route the service that its short name means. own is this node's record of the route, or nil. It
// reports false if an earlier choice may be in the file that could not be read.
func (l *logins) resolve(sn *state.Snapshot, r *labelRoute, own *spec.IngressRoute) bool {
	name, _ := spec.SplitName(r.ForwardAuth.Service)
	meant := []string{r.ForwardAuth.Service}
	for _, namespace := range r.namespaces {
		meant = append(meant, name+"."+namespace)
	}
	earlier := []string{l.known[r.Key()].Service}
	if own != nil {
		earlier = slices.Insert(earlier, 0, chosenLogin(sn.View(), own))
	}
	if i := slices.IndexFunc(earlier, func(s string) bool { return slices.Contains(meant, s) }); i >= 0 {
		r.ForwardAuth.Service = earlier[i]
		return true
	}
	if l.known == nil {
		return false
	}
	i := slices.IndexFunc(meant, func(s string) bool { return sn.View().Service(spec.KeyOf(s)) != nil })
	r.AuthPending = i < 0
	r.ForwardAuth.Service = meant[max(i, 0)]
	return true
}

var loginsLost = health.Failure("route-logins")

// LoginsStatus reports a file of choices that cannot be read or written.
func (c *Routes) LoginsStatus() (st health.Report) {
	if err := c.loginsErr.Load(); err != nil && *err != nil {
		st.Add(loginsLost, "", (*err).Error(), "free disk space, or write the namespace into each forward-auth label "+
			"and remove the damaged file")
	}
	return st
}
