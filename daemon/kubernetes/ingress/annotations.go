package ingress

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"go4.org/netipx"

	"nodenet/daemon/kubernetes/mirror"
	"nodenet/spec"
	"nodenet/spec/word"
)

// settings are what the annotations and the class of an Ingress ask of its routes. None names a file, an address of a
// backend, or an object outside the Ingress's namespace. The zero value asks for nothing.
type settings struct {
	pathRules
	namespace   string            // of the Ingress
	annotations map[string]string // those that are being read

	clients     *netipx.IPSet // nil: all
	private     bool
	httpsOnly   bool
	allowsHTTP  bool // although the host has TLS
	passThrough bool
	backendTLS  bool
	ofTraefik   bool // the Ingress was written for Traefik, which infers HTTPS from the Service's port
	cors        spec.CORS

	publicEntryPoints []string // of the class
	acceptsUnverified bool     // where Traefik used HTTPS

	closures []closure
	extras   []extra

	closed  bool
	canary  bool     // the Ingress has no routes
	ignored []string // the annotations without effect
	found   mirror.Problems

	awaitsConsent bool // challenges are closed too
}

// reader applies the value of an annotation, without blanks at its ends.
type reader func(s *settings, key, value string)

// readers has each annotation that is known. A key that ends in a dot stands for all that begin with it.
var readers = sync.OnceValue(func() map[string]reader {
	all := map[string]reader{}
	for _, row := range slices.Concat(nginxAnnotations(), traefikAnnotations(), otherAnnotations()) {
		for _, prefix := range row.prefixes {
			for name := range strings.FieldsSeq(row.names) {
				all[prefix+name] = row.read
			}
		}
	}
	return all
})

// annotationRow gives a reader to some names below some prefixes.
type annotationRow struct {
	prefixes []string
	names    string // separated by blanks
	read     reader
}

func readerOf(key string) reader {
	if strings.HasPrefix(key, traefik) {
		key = strings.ToLower(key) // as Traefik does
	}
	if read := readers()[key]; read != nil {
		return read
	}
	for i := range key {
		if key[i] == '.' && readers()[key[:i+1]] != nil {
			return readers()[key[:i+1]]
		}
	}
	switch {
	case !isOfController(key):
		return handled
	case soundsProtective(key):
		return func(s *settings, key, _ string) { s.close(key, "that may restrict access", fixProtection) }
	}
	return noEffect
}

// read applies the annotations of an Ingress.
func (s *settings) read(annotations map[string]string) {
	s.annotations = annotations
	for _, key := range slices.Sorted(maps.Keys(annotations)) {
		s.ofTraefik = s.ofTraefik || strings.HasPrefix(key, traefik) && !s.dialect.ignores(key)
		if value := strings.TrimSpace(annotations[key]); s.dialect.ignores(key) {
			s.readForeign(readerOf(key), key, value)
		} else {
			readerOf(key)(s, key, value)
		}
	}
	s.found.AddAll(closureProblems(s.closures))
	if len(s.ignored) > 0 {
		s.found.Add(mirror.Notice, "has an annotation without effect: "+word.List(s.ignored, 5),
			"remove it if the application works without it")
	}
}

// restricts reports whether some clients are kept out.
func (s *settings) restricts() bool { return s.closed || s.private || s.clientPrefixes() != nil }

// sibling returns the value of another annotation with the prefix of a key.
func (s *settings) sibling(key, name string) string {
	prefix, _, _ := strings.Cut(key, "/")
	return strings.TrimSpace(s.annotations[prefix+"/"+name])
}

// handled is for an annotation that is read elsewhere, or that asks for nothing.
func handled(*settings, string, string) {}

// noEffect is for an annotation that nodenet does not apply, and that keeps no client out.
func noEffect(s *settings, key, _ string) { s.ignored = append(s.ignored, key) }

// closes returns the reader of a protection that nodenet cannot apply. It is off if it is empty, or has one of some values.
func closes(what, fix string, off ...string) reader {
	return func(s *settings, key, value string) {
		if value != "" && !isOneOf(value, off...) {
			s.close(key, "nodenet cannot apply "+what, fix)
		}
	}
}

func isOneOf(value string, words ...string) bool {
	return slices.ContainsFunc(words, func(w string) bool { return strings.EqualFold(w, value) })
}

// The words of strconv.ParseBool, which the controllers use.
var (
	wordsTrue  = []string{"true", "t", "1"}
	wordsFalse = []string{"false", "f", "0"}
)

// flag returns the reader of an annotation that is true or false.
func flag(field func(*settings) *bool) reader {
	return func(s *settings, key, value string) {
		switch {
		case isOneOf(value, wordsTrue...):
			*field(s) = true
		case value != "" && !isOneOf(value, wordsFalse...):
			s.found.Add(mirror.Notice, fmt.Sprintf("has the annotation %s with the value %s", key, word.Shown(value)),
				"write true or false")
		}
	}
}

func httpsOnly(s *settings) *bool   { return &s.httpsOnly }
func passThrough(s *settings) *bool { return &s.passThrough }
func backendTLS(s *settings) *bool  { return &s.backendTLS }
func useRegexp(s *settings) *bool   { return &s.useRegexp }

func rewriteTarget(s *settings, _, value string) { s.rewrite = value }
func sslRedirect(s *settings, _, value string)   { s.allowsHTTP = value == "false" }
func allowHTTP(s *settings, _, value string)     { s.httpsOnly = s.httpsOnly || value == "false" }

// backendProtocol reads the protocol of the backends. The ingress recognizes gRPC by itself.
func backendProtocol(s *settings, key, value string) {
	switch {
	case isOneOf(value, "https", "grpcs", "wss", "h1-ssl", "h2-ssl"):
		s.backendTLS = true
	case isOneOf(value, "fcgi", "ajp", "scgi", "uwsgi"):
		s.close(key, "nodenet cannot forward requests in "+value, "put a web server into the pod, or "+orOldController)
	case value != "" && !isOneOf(value, "http", "grpc", "ws", "h1", "h2", "h2c"):
		noEffect(s, key, value)
	}
}
