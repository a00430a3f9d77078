package ingress

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"nodenet/daemon/kubernetes/mirror"
	"nodenet/spec"
	"nodenet/spec/word"
)

// The defaults of ingress-nginx.
const (
	corsMethods = "GET PUT POST DELETE PATCH OPTIONS"
	corsHeaders = "DNT Keep-Alive User-Agent X-Requested-With If-Modified-Since Cache-Control " +
		"Content-Type Range Authorization"
	corsMaxAge = 20 * 24 * time.Hour
)

const longestMaxAge = 365 * 24 * time.Hour // of a route

// enableCORS reads enable-cors, and the annotations that count only with it. A mistake in them closes no route:
// without CORS headers, browsers allow less.
func enableCORS(s *settings, key, value string) {
	if !isOneOf(value, wordsTrue...) {
		return
	}
	cors := spec.CORS{
		Methods:     mirror.ListOf(cmp.Or(s.sibling(key, "cors-allow-methods"), corsMethods)),
		Headers:     mirror.ListOf(cmp.Or(s.sibling(key, "cors-allow-headers"), corsHeaders)),
		Credentials: !isOneOf(s.sibling(key, "cors-allow-credentials"), wordsFalse...),
		MaxAge:      spec.Duration(corsMaxAge),
	}
	cors.Expose = append(cors.Expose, mirror.ListOf(s.sibling(key, "cors-expose-headers"))...)
	if seconds, err := strconv.ParseInt(s.sibling(key, "cors-max-age"), 10, 32); err == nil {
		cors.MaxAge = spec.Duration(min(max(time.Duration(seconds)*time.Second, 0), longestMaxAge))
	}
	s.addOrigins(&cors, mirror.ListOf(cmp.Or(s.sibling(key, "cors-allow-origin"), "*")))
	sample := spec.IngressRoute{Path: "/", Service: "any.default", CORS: cors}
	if err := sample.Validate(); err != nil {
		s.found.Add(mirror.Notice, "is served without CORS headers: "+err.Error(), "correct its annotations for CORS")
		return
	}
	s.cors = cors
}

func (s *settings) addOrigins(cors *spec.CORS, origins []string) {
	if slices.Contains(origins, "*") {
		cors.Origins = []string{"*"}
		return
	}
	cors.Vary = true
	for _, origin := range origins {
		origin = strings.ToLower(origin)
		scheme, host, _ := strings.Cut(origin, "://")
		parent, isWildcard := strings.CutPrefix(host, "*.")
		switch {
		case origin != "null" && (parent == "" || strings.ContainsAny(scheme+parent, "*/$")):
			s.found.Add(mirror.Notice, "ignores the CORS origin "+word.Shown(origin),
				"write it like https://app.example.com or https://*.example.com")
		case isWildcard: // for one label
			cors.OriginRegexps = append(cors.OriginRegexps,
				"^"+regexp.QuoteMeta(scheme)+"://[a-z0-9-]+"+regexp.QuoteMeta("."+parent)+"$")
		default:
			cors.Origins = append(cors.Origins, origin)
		}
	}
}
