package spec

import (
	"reflect"
	"strings"
	"testing"
)

// TestParseIngress: what people write, and the one form in which it is kept.
func TestParseIngress(t *testing.T) {
	for _, tc := range []struct{ route, service, key, to string }{ // an empty key: it is refused
		{"Photos.Example.com", "photos", "photos.example.com", "photos.default"},
		{"photos.example.com/", "photos.apps:80", "photos.example.com", "photos.apps:80"},
		{"photos.example.com./album/", "photos:http", "photos.example.com/album", "photos.default:http"},
		{"photos.example.com/album$", "photos", "photos.example.com/album$", "photos.default"},
		{"photos.example.com/album/$", "photos", "photos.example.com/album/$", "photos.default"},
		{"photos.example.com/$", "photos", "photos.example.com/$", "photos.default"},
		{"*.example.com", "photos", "*.example.com", "photos.default"},
		{"*", "photos", "/", "photos.default"},
		{"/", "photos", "/", "photos.default"},
		{"/$", "photos", "/$", "photos.default"},
		{"*/tomcat", "photos", "/tomcat", "photos.default"},
		{"", "photos", "", ""},
		{"a.*.com", "photos", "", ""},
		{"under_score.com", "photos", "", ""},
		{"example.com:80", "photos", "", ""},
		{"http://example.com", "photos", "", ""},
		{"/a/../b", "photos", "", ""},
		{"//a", "photos", "", ""},
		{"/a?b", "photos", "", ""},
		{"/a%20b", "photos", "", ""},
		{"/", "", "", ""},
		{"/", "a.b.c", "", ""},
		{"/", "photos:", "", ""},
		{"/", "photos:0", "", ""},
		{"/", "photos:a_b", "", ""},
	} {
		r, err := ParseIngress(tc.route, tc.service)
		if tc.key == "" {
			if err == nil {
				t.Errorf("%q %q: %+v, want an error", tc.route, tc.service, r)
			}
			continue
		}
		if err != nil || r.Key() != tc.key || r.To() != tc.to {
			t.Errorf("%q %q: %q %q, %v, want %q %q", tc.route, tc.service, r.Key(), r.To(), err, tc.key, tc.to)
		}
		if again, err := ParseIngress(r.Key(), r.To()); err != nil || !reflect.DeepEqual(again, r) {
			t.Errorf("%q again: %+v, %v, want %+v", r.Key(), again, err, r)
		}
	}
}

// TestIngressSettings: what would have no effect, or break every answer, is refused.
func TestIngressSettings(t *testing.T) {
	for want, change := range map[string]func(*IngressRoute){
		"":                            func(r *IngressRoute) { r.ResponseHeaders = []Header{{"Server", ""}} },
		"Content-Length: is about":    func(r *IngressRoute) { r.ResponseHeaders = []Header{{"Content-Length", "5"}} },
		"transfer-encoding: is about": func(r *IngressRoute) { r.RequestHeaders = []Header{{"transfer-encoding", "chunked"}} },
		"pass_through and max_upload": func(r *IngressRoute) { r.PassThrough, r.MaxUploadMB = true, 1 },
		"pass_through and cert":       func(r *IngressRoute) { r.PassThrough, r.Certificate = true, CertificateACME },
		"strip_prefix and":            func(r *IngressRoute) { r.StripPrefix, r.ReplacePrefix = true, "/" },
	} {
		r := IngressRoute{Host: "a.example.com", Path: "/", Service: "web.default"}
		change(&r)
		if err := r.Validate(); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}
