// Package redact hides secrets in output. A secret is marked once, on its setting (spec.Setting.WithSecret).
//
// The control socket, the daemon's logger, nodectl's tables and the page pass all their values through this package.
// So a new route, command or log line that hands over an object, and not a string made of it, needs to do nothing.
package redact

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net/url"
	"reflect"
	"strings"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Value returns a copy of v that Anyone may read: without secrets, at any depth. Outside of objects, it takes each
// unnamed map[string]string for labels. v must have no cycles.
func Value[T any](v T) T { return walked(v, walker{audience: Anyone, mask: spec.Hide}) }

// ForAdmin is Value for text that only an Admin gets.
func ForAdmin[T any](v T) T { return With(v, spec.Hide) }

// With is ForAdmin with another mask.
func With[T any](v T, mask spec.Mask) T { return walked(v, walker{audience: Admin, mask: mask}) }

func walked[T any](v T, w walker) T {
	w.walk(reflect.ValueOf(&v).Elem())
	return v
}

// Attr is for slog.HandlerOptions.ReplaceAttr.
func Attr(_ []string, a slog.Attr) slog.Attr {
	if a.Value.Kind() == slog.KindString {
		return slog.String(a.Key, Text(a.Value.String(), spec.Hide))
	}
	if a.Value.Kind() != slog.KindAny {
		return a
	}
	switch v := a.Value.Any().(type) {
	case slog.Level:
	case error, fmt.Stringer:
		text := fmt.Sprint(v)
		if hidden := Text(text, spec.Hide); hidden != text {
			return slog.String(a.Key, hidden)
		}
	default:
		return slog.Any(a.Key, Value(v))
	}
	return a
}

// objects are the types that have a table of settings.
var objects = map[reflect.Type]func(reflect.Value, spec.Mask){
	reflect.TypeFor[spec.IngressRoute](): bySettings(spec.IngressSettings),
	reflect.TypeFor[spec.Service]():      bySettings(spec.ServiceSettings),
	reflect.TypeFor[spec.Network]():      bySettings(spec.NetworkSettings),
	reflect.TypeFor[spec.Policy]():       bySettings(spec.PolicySettings),
	reflect.TypeFor[spec.Link]():         bySettings(spec.LinkSettings),
	reflect.TypeFor[spec.DNSUpstream]():  bySettings(spec.DNSUpstreamSettings),
	reflect.TypeFor[spec.Blocklist]():    bySettings(spec.BlocklistSettings),

	reflect.TypeFor[spec.TraefikMapping](): bySettings(spec.TraefikMappingSettings),
}

func bySettings[T any](settings []spec.Setting[T]) func(reflect.Value, spec.Mask) {
	return func(v reflect.Value, mask spec.Mask) { spec.HideSecrets(v.Addr().Interface().(*T), settings, mask) }
}

type walker struct {
	audience Audience
	mask     spec.Mask
	inObject bool // its maps are selectors, not labels
}

// walk changes v in place, and copies what v refers to before it descends.
func (w walker) walk(v reflect.Value) {
	if v.Kind() == reflect.Struct {
		w.fields(v)
		return
	}
	if !v.CanSet() || v.IsZero() {
		return
	}
	switch v.Kind() {
	case reflect.String:
		v.SetString(Text(v.String(), w.mask))
	case reflect.Pointer:
		v.Set(w.copy(v.Elem()).Addr())
	case reflect.Interface:
		v.Set(w.copy(v.Elem()))
	case reflect.Slice, reflect.Array:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return
		}
		if v.Kind() == reflect.Slice {
			v.Set(reflect.AppendSlice(reflect.MakeSlice(v.Type(), 0, v.Len()), v))
		}
		for i := range v.Len() {
			w.walk(v.Index(i))
		}
	case reflect.Map:
		if m, ok := v.Interface().(map[string]string); ok && !w.inObject {
			v.Set(reflect.ValueOf(w.audience.labels(m, w.mask)))
			return
		}
		m := reflect.MakeMapWithSize(v.Type(), v.Len())
		for key, value := range v.Seq2() {
			m.SetMapIndex(key, w.copy(value))
		}
		v.Set(m)
	}
}

func (w walker) copy(v reflect.Value) reflect.Value {
	c := reflect.New(v.Type()).Elem()
	c.Set(v)
	w.walk(c)
	return c
}

func (w walker) fields(v reflect.Value) {
	if v.CanSet() { // an unexported struct is not, but if it is embedded its fields are
		if hide := objects[v.Type()]; hide != nil {
			hide(v, w.mask)
			w.inObject = true
		}
		switch x := v.Addr().Interface().(type) {
		case *api.Conflict:
			x.WinnerValue, x.LoserValue = w.record(x.WinnerValue), w.record(x.LoserValue)
		case *api.WebUIRequest:
			x.Password = spec.Hidden
		case *api.IngressTrace:
			w.trace(x)
		}
	}
	for i := range v.NumField() {
		w.walk(v.Field(i))
	}
}

// record hides the secrets in a record's JSON, which does not name its kind. Each type that can have secrets replaces
// the keys in which it finds one.
func (w walker) record(value json.RawMessage) json.RawMessage {
	keys, changed := keysOf(value), false
	types := []reflect.Type{reflect.TypeFor[state.Device]()}
	for t := range objects {
		types = append(types, t)
	}
	for _, t := range types {
		v := reflect.New(t)
		_ = json.Unmarshal(value, v.Interface()) // keys of other kinds may not fit
		plain := keysOf(v.Interface())
		for key, hidden := range keysOf(w.copy(v).Interface()) {
			if string(hidden) != string(plain[key]) {
				keys[key], changed = hidden, true
			}
		}
	}
	if changed {
		value, _ = json.Marshal(keys) // nil after an error
	}
	return value
}

// keysOf returns the JSON of an object by key; nil: it is none.
func keysOf[T any](object T) (keys map[string]json.RawMessage) {
	b, _ := json.Marshal(object)
	_ = json.Unmarshal(b, &keys)
	return keys
}

// trace hides what a trace has from its route's settings.
func (w walker) trace(t *api.IngressTrace) {
	r := With(spec.IngressRoute{ReplacePrefix: t.Path, ForwardAuth: spec.AuthService{Path: t.Auth}}, w.mask)
	t.Auth = r.ForwardAuth.Path
	u, err := url.Parse(t.URL)
	if stripped := t.Path == "/" || err == nil && strings.HasSuffix(u.EscapedPath(), t.Path); !stripped {
		t.Path = r.ReplacePrefix
	}
}
