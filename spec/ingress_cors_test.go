package spec

import (
	"cmp"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// TestCORSAndBurstWords: each row is the text of a flag or label, and a part of its error.
func TestCORSAndBurstWords(t *testing.T) {
	for text, want := range map[string]string{
		"cors_origin https://a.test,http://localhost:3000 *": "",
		"cors_origin https://a.test/":                        "matches no origin",
		"cors_origin a.test":                                 "matches no origin",
		"cors_origin https://*.a.test":                       "matches no origin",
		"cors_origin https://a.test:443":                     "matches no origin",
		`cors_origin_regexp ^https://\w{1,9}\.a\.test$`:      "",
		"cors_origin_regexp (":                               "not a regular expression",
		"cors_method GET, PUT":                               "",
		"cors_header a:b":                                    "not a method or the name of a header",
		"cors_max_age 10m":                                   "",
		"cors_max_age 600":                                   "not a duration",
		"rate_limit 100/m burst 20":                          "",
		"rate_limit 100/m 20":                                "write burst and a number",
		"rate_limit 100/m burst":                             "write burst and a number",
		"rate_limit 100/m burst 0":                           "1 to 1000000",
	} {
		name, value, _ := strings.Cut(text, " ")
		s := IngressSettings[slices.IndexFunc(IngressSettings, func(s Setting[IngressRoute]) bool { return s.Name == name })]
		r := IngressRoute{Path: "/", Service: "web.default"}
		again := r
		err := s.SetText(&r, value)
		err = cmp.Or(err, r.Validate(), Typos(&r, IngressSettings))
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
		if err != nil {
			continue
		}
		label := PrintLabels(&r, "", IngressSettings)["-"+s.Flag()]
		if err := s.SetText(&again, label); err != nil || !reflect.DeepEqual(again, r) {
			t.Errorf("%s as the label %q: %+v, %v", text, label, again, err)
		}
	}
}
