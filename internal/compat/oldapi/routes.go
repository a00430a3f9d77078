//lint:file-ignore SA1019 The deprecated names are the subject of this file.

// Package oldapi lets the control socket take the requests of release 91ffd3da.
//
// Every answer has the old keys next to today's. A request that has an old key is translated, and
// gets its answer in the old form, with the old types too. Other requests look the same in both
// releases, so they get today's types.
package oldapi

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"strings"

	"nodenet/api"
	"nodenet/internal/compat/oldjson"
	"nodenet/internal/control"
	"nodenet/internal/controller"
)

// Extend returns a route that also takes the old forms. It uses env only in requests.
func Extend(env *controller.Env, route control.Route) control.Route {
	next := route.Serve
	if key := oldKeys[route.Path()]; key != nil && route.Method == http.MethodDelete {
		next = withKey(key, next)
	}
	route.Serve = func(w http.ResponseWriter, r *http.Request) { next(encoder{w, oldjson.Marshal}, r) }
	if translate, ok := oldBodies(env)[route.Key()]; ok {
		route.Serve = withBody(translate, next)
	}
	return route
}

// oldKeys finds the key of the record to delete in a query, by path.
var oldKeys = map[string]func(url.Values) string{
	api.PathServices:  keyOrName,
	api.PathPolicies:  keyOrName,
	api.PathPublishes: publishKey,
}

func keyOrName(q url.Values) string { return cmp.Or(q.Get("key"), q.Get("name")) }

// publishKey returns today's form of the key of a published port. An old key has * for all
// addresses, and no brackets around an IPv6 address.
func publishKey(q url.Values) string {
	key := q.Get("key")
	i := strings.LastIndexByte(key, ':')
	if i < 0 {
		return key
	}
	host, ports := key[:i], key[i+1:]
	if host == "*" || host == "0.0.0.0" {
		return ports
	}
	if a, err := netip.ParseAddr(host); err == nil && a.Is6() {
		return "[" + host + "]:" + ports
	}
	return key
}

func withKey(key func(url.Values) string, next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		q.Set("key", key(q))
		r = r.Clone(r.Context())
		r.URL.RawQuery = q.Encode()
		next(w, r)
	}
}

// A translation returns today's form of the body of a request, or nil to leave it as it is.
type translation func(body []byte) ([]byte, error)

// errNothingToDo ends a request successfully without its handler.
var errNothingToDo = errors.New("nothing to do")

// translate makes a translation from a function on requests. Old has all keys of the old request.
// If the answer has a key with another type, the function must return nil for a request that is
// valid today.
func translate[Old, New any](convert func(Old) (*New, error)) translation {
	return func(body []byte) ([]byte, error) {
		var old Old
		dec := json.NewDecoder(bytes.NewReader(body))
		dec.DisallowUnknownFields()
		if dec.Decode(&old) != nil {
			return nil, nil // today's handler takes it, or names the mistake
		}
		q, err := convert(old)
		if q == nil || err != nil {
			return nil, err
		}
		return json.Marshal(q)
	}
}

func withBody(translate translation, next http.HandlerFunc) http.HandlerFunc {
	return control.Guard("change things", func(w http.ResponseWriter, r *http.Request) {
		var body json.RawMessage
		if err := control.Decode(w, r, &body); err != nil {
			control.Fail(w, err)
			return
		}
		marshal := oldjson.Marshal
		switch translated, err := translate(body); {
		case errors.Is(err, errNothingToDo):
			control.Get(nothing)(w, r)
			return
		case err != nil:
			control.Fail(w, err)
			return
		case translated == nil:
		case r.UserAgent() == api.UserAgent:
			body = translated
		default:
			body, marshal = translated, oldjson.MarshalOld
		}
		r = r.Clone(r.Context())
		r.Body = io.NopCloser(bytes.NewReader(body))
		next(encoder{w, marshal}, r)
	})
}

func nothing(context.Context) (api.Empty, error) { return api.Empty{}, nil }

// encoder is a control.Encoder.
type encoder struct {
	http.ResponseWriter
	marshal func(any) (json.RawMessage, error)
}

func (e encoder) Encode(answer any) (json.RawMessage, error) { return e.marshal(answer) }

// Unwrap is for http.ResponseController.
func (e encoder) Unwrap() http.ResponseWriter { return e.ResponseWriter }
