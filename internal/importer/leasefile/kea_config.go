package leasefile

import (
	"cmp"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"nodenet/api"
)

// keaObject is a part of Kea's configuration, such as a subnet or a reservation.
type keaObject map[string]json.RawMessage

// text returns a string, number or boolean. For a list or an object, which may hold passwords, it returns "".
func (o keaObject) text(key string) (s string) {
	if raw := o[key]; json.Unmarshal(raw, &s) != nil && !strings.ContainsAny(string(raw), "[{") {
		return string(raw)
	}
	return s
}

// objects returns the elements of a list, or a single object as a list.
func (o keaObject) objects(source, key string) (list []keaObject, _ error) {
	raw := cmp.Or(string(o[key]), "[]")
	if raw[0] == '{' {
		raw = "[" + raw + "]"
	}
	if json.Unmarshal([]byte(raw), &list) != nil {
		return nil, fmt.Errorf("%s: %q is not a list of objects: correct it", source, key)
	}
	return list, nil
}

// each calls a function for all that objects returns.
func (o keaObject) each(source, key string, visit func(i int, inner keaObject) error) error {
	list, err := o.objects(source, key)
	for i := 0; err == nil && i < len(list); i++ {
		err = visit(i, list[i])
	}
	return err
}

// keaDaemons are the other programs of Kea, with the reason why their configurations are not imported.
var keaDaemons = map[string]string{"Dhcp6": skipIPv6, "DhcpDdns": "nodenet sends no dynamic DNS updates",
	"Control-agent": "it only controls Kea", "Netconf": "it only controls Kea"}

// keaConfig reads kea-dhcp4.conf.
func (r *reader) keaConfig(f *file) error {
	text, err := plainJSON(f)
	if err != nil {
		return err
	}
	text = lastComma().ReplaceAllString(moreCommas().ReplaceAllStringFunc(text, oneComma), "$1$2")
	var config keaObject
	if err := json.Unmarshal([]byte(text), &config); err != nil {
		where := f.name
		if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
			where = f.at(1 + strings.Count(text[:max(syntax.Offset-1, 0)], "\n"))
		}
		return fmt.Errorf("%s: not a configuration of Kea: %w", where, err)
	}
	before := len(r.Skipped)
	for _, key := range slices.Sorted(maps.Keys(keaDaemons)) {
		if config[key] != nil {
			r.skip(f.name, api.ImportSetting, key, keaDaemons[key])
		}
	}
	if config["Dhcp4"] == nil {
		err := fmt.Errorf(`%s: no "Dhcp4" in it: name Kea's kea-dhcp4.conf`, f.name)
		if len(r.Skipped) == before {
			return err
		}
		r.warnf("%v", err)
	}
	r.understood++
	return config.each(f.name, "Dhcp4", func(_ int, o keaObject) error { return r.keaScope(f, o) })
}

// keaScope reads a part that can have reservations: the whole server, a shared network or a subnet.
func (r *reader) keaScope(f *file, o keaObject) error {
	source := f.name + ": " + cmp.Or(o.text("subnet"), o.text("name"), "global")
	inner := func(_ int, o keaObject) error { return r.keaScope(f, o) }
	return cmp.Or(r.keaSettings(source, o, "id name reservations subnet4 shared-networks"),
		o.each(source, "reservations", func(i int, k keaObject) error {
			return r.keaReservation(fmt.Sprint(source, " reservation ", i+1), k)
		}),
		o.each(source, "subnet4", inner), o.each(source, "shared-networks", inner))
}

var keaUnset = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(""|"0\.0\.0\.0"|null|\[\s*\]|\{\s*\})$`)
})

// keaSettings reports the keys of an object that the caller does not use.
func (r *reader) keaSettings(source string, o keaObject, used patterns) error {
	for _, key := range slices.Sorted(maps.Keys(o)) {
		switch {
		case (used + " comment user-context").match(key) || keaUnset().Match(o[key]):
		case oneOf(key, "hosts-database", "hosts-databases"):
			r.warnf("%s: the reservations in its hosts-database are not imported: `nodectl reserve add` adds them", source)
		case oneOf(key, "pools", "option-data", "hooks-libraries", "lease-database"):
			err := o.each(source, key, func(_ int, e keaObject) error { return r.keaElement(source, key, e) })
			if err != nil {
				return err
			}
		default:
			r.setting(source, key, o.text(key))
		}
	}
	return nil
}

// keaElement reports a pool, an option, a hook or a database.
func (r *reader) keaElement(source, key string, e keaObject) error {
	switch {
	case key == "pools":
		r.setting(source, key, strings.ReplaceAll(e.text("pool"), " ", ""))
		return r.keaSettings(source, e, "pool pool-id")
	case key == "option-data":
		r.setting(source, "option "+cmp.Or(e.text("name"), e.text("code")), e.text("data"))
	case e.text("type") != "memfile":
		r.setting(source, key, e.text("type")+e.text("library"))
	}
	return nil
}

func (r *reader) keaReservation(source string, k keaObject) (err error) {
	e := api.ForeignEntry{Source: source, Hostname: k.text("hostname")}
	switch text, quoted := strings.CutPrefix(k.text("client-id"), "'"); {
	case k.text("hw-address") != "":
		err = setMAC(&e, k.text("hw-address"))
	case quoted:
		e.ClientID = hex.EncodeToString([]byte(strings.TrimSuffix(text, "'")))
	default:
		err = setClientID(&e, text)
	}
	if e.MAC+e.ClientID == "" {
		e.Skip = "it has neither hw-address nor client-id"
	}
	if addr := k.text("ip-address"); addr == "" || addr == "0.0.0.0" {
		e.Skip = skipNoAddr
	} else {
		err = cmp.Or(err, setAddr(&e, addr))
	}
	if err != nil {
		return fmt.Errorf("%s: %w", source, err)
	}
	r.Reservations = append(r.Reservations, e)
	defer r.forOneMachine(len(r.Skipped))
	return r.keaSettings(source, k, "hostname *-address *-id duid")
}

// Kea's JSON may have three kinds of comments, includes, numbers such as .5, and extra commas. The patterns match
// strings too, so that nothing is found inside of one.
const quotedString = `"(?:[^"\\\n]|\\.)*"`

var (
	extension = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(quotedString + `|(?:#|//).*|(?s:/\*.*?\*/)|<\?\s*include\s*"[^"]*"\s*\?>|` +
			`[-+]?\.?\d[\d.]*(?:[eE][-+]?\d+)?`)
	})
	moreCommas = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(quotedString + `|,[\s,]*,`) })
	lastComma  = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(` + quotedString + `)|,(\s*[]}])`)
	})
)

func oneComma(s string) string {
	if s[0] == '"' {
		return s
	}
	return "," + strings.ReplaceAll(s, ",", "")
}

// plainJSON returns a file without comments and with the files that it includes. Lines keep their numbers.
func plainJSON(f *file) (text string, err error) {
	text = extension().ReplaceAllStringFunc(f.text, func(s string) string {
		if n, notNumber := strconv.ParseFloat(s, 64); notNumber == nil {
			return strconv.FormatFloat(n, 'f', -1, 64)
		}
		if !strings.ContainsAny(s[:1], "#/<") || err != nil {
			return s
		}
		inner := ""
		if s[0] == '<' {
			var included *file
			if included, err = f.include(strings.Split(s, `"`)[1]); err == nil {
				inner, err = plainJSON(included)
			}
		}
		return strings.ReplaceAll(inner, "\n", " ") + strings.Repeat("\n", strings.Count(s, "\n"))
	})
	return text, err
}
