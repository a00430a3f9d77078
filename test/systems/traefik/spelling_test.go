package traefik

import (
	"maps"
	"slices"
	"strconv"
	"strings"
)

// This file has the spellings that Traefik's parser of labels, github.com/traefik/paerser, accepts. It ignores the case
// of keys, and so of names within a container. Of two labels with one meaning, the later one in byte order counts.

// set adds a label of an object.
func (l *labelSet) set(c, section, name, option, value string) {
	if l.percent(l.odd / 4) {
		name = strings.ToUpper(name[:1]) + name[1:]
	}
	key := func() string { return "traefik." + l.spellKey("http."+section) + "." + name + "." + l.spellKey(option) }
	isList := slices.Contains([]string{"entryPoints", "middlewares", "users", "sourceRange", "prefixes", "authResponseHeaders"},
		option[strings.LastIndexByte(option, '.')+1:])
	switch {
	case isList && value != "" && option != "basicAuth.users" && l.percent(l.odd/8):
		// Traefik ignores the items, and crashes if that leaves no user.
		for i, item := range strings.Split(value, ",") {
			l.labels[c][key()+"["+strconv.Itoa(i)+"]"] = item
		}
		return
	case isList && value != "" && l.percent(l.odd):
		value = l.pick("", " ") + strings.ReplaceAll(value, ",", l.pick(", ", " , ")) + l.pick("", " ")
	case option == "rule" && l.percent(l.odd): // spaces count for the priority
		value = l.pick("", " ") + value + l.pick("\n", strings.Repeat(" ", 30))
	case option != "tls":
		value = l.spellValue(value)
	}
	if (option == "middlewares" || option == "entryPoints") && l.percent(l.odd/4) {
		l.labels[c][key()] = ""
	}
	l.labels[c][key()] = value
}

func (l *labelSet) spellKey(key string) string {
	if !l.percent(l.odd) {
		return strings.ToLower(key)
	}
	return l.pick(key, strings.ToUpper(key), strings.ToUpper(key[:1])+key[1:])
}

func (l *labelSet) spellValue(value string) string {
	switch {
	case !l.percent(l.odd):
		return value
	case value == "true":
		return l.pick("True", "TRUE", "1", "t")
	case value == "false":
		return l.pick("False", "0", "F")
	}
	return value
}

// reference returns the name of a service or middleware as a router may write it.
func (l *labelSet) reference(name string) string {
	if l.percent(20) {
		return name + "@docker"
	}
	return name
}

func (l *labelSet) matcher(name string, args ...string) string {
	if l.percent(l.odd) {
		name = l.pick(strings.ToLower(name), strings.ToUpper(name), name[:1]+strings.ToLower(name[1:]))
	}
	quoted := slices.Clone(args)
	for i, arg := range args {
		quoted[i] = "`" + arg + "`"
		if l.percent(l.odd) {
			quoted[i] = strconv.Quote(arg)
		}
	}
	return name + "(" + strings.Join(quoted, l.pick(",", ", ")) + ")"
}

// spoil gives a container a label for which Traefik ignores a router, or the whole container.
func (l *labelSet) spoil(c string) {
	labels := l.labels[c]
	label := l.pick(slices.Sorted(maps.Keys(labels))...)
	value := labels[label]
	switch l.IntN(6) {
	case 0:
		delete(labels, label)
		labels["T"+label[1:]] = value
	case 1:
		labels[label+"s"] = value
	case 2:
		if !strings.Contains(strings.ToLower(label), ".middlewares.") { // those would take the space for a part of a URL
			labels[label] = value + " "
		}
	case 3:
		if strings.HasSuffix(strings.ToLower(label), "middlewares") {
			labels[label] = value + ","
		}
	case 4:
		labels["traefik.http.middlewares.unused."+l.pick("retry.attempts", "basicauth.user", "redirectscheme.permanent")] = "yes"
	default:
		labels["traefik.docker.networks"] = "pods"
	}
}
