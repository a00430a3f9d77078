package spec

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestRegexpSettings(t *testing.T) {
	for _, tc := range []struct{ key, setting, text, want string }{
		{"a.test@x/y$", "match_path", `not \.png$`, "<nil>"},
		{"@x", "match_host", `^a{1,2}\.`, "<nil>"},
		{"a.test", "match_path", "a", "write a.test@NAME"},
		{"a.test@x", "log", "true", "needs match_host or match_path"},
		{"a.test@x", "match_path", "a b", "one regular expression on each line"},
		{"a.test@x", "match_path", "(a", "missing closing )"},
		{"a.test@x", "match_path", "(?!a)", "RE2"},
		{"a.test@x", "match_path", "(a{30}b{30}c{30}){30}", "too complex"},
		{"a.test@x", "match_path", "`^/a`", "the quotes are a part"},
		{"a.test@x", "match_path", strings.Repeat("a\n", MaxRegexps+1), "write at most 64"},
		{"a.test", "rewrite", "^/(a) /$1x", "write ${1}"},
		{"a.test", "rewrite", "^/(?P<x>a) /${x}$$$1", "<nil>"},
		{"a.test", "redirect_regexp", "a b 200", "301"},
		{"a.test", "redirect_regexp", "^/a /b", "write ^https?://[^/]+/a"},
		{"a.test", "redirect_as_http", "true", "needs redirect_regexp"},
	} {
		r, err := ParseIngress(tc.key, "web")
		if err != nil || r.Key() != tc.key {
			t.Fatalf("%s: %s, %v", tc.key, r.Key(), err)
		}
		i := slices.IndexFunc(IngressSettings, func(s Setting[IngressRoute]) bool { return s.Name == tc.setting })
		err = cmp.Or(IngressSettings[i].SetText(&r, tc.text), r.Validate(), Typos(&r, IngressSettings))
		if !strings.Contains(fmt.Sprint(err), tc.want) {
			t.Errorf("%s %s %s: %v, want %s", tc.key, tc.setting, tc.text, err, tc.want)
		}
	}
}

func TestConditionForLocalUse(t *testing.T) {
	for m, want := range map[Match]bool{
		{Regexp: `^.+\.lan$`}:            true,
		{Regexp: `.+\.home\.arpa`}:       true,
		{Regexp: `^.+\.lan$`, Not: true}: false,
		{Regexp: `^.+\.example\.com$`}:   false,
		{Regexp: `plan$`}:                false,
	} {
		if r := (IngressRoute{Name: "x", MatchHost: []Match{m}}); r.LocalUse() != want {
			t.Errorf("%+v: local use is not %t", m, want)
		}
	}
}
