package spec

import (
	"strings"
	"testing"
)

func TestRuleNames(t *testing.T) {
	for name, want := range map[string]string{
		"|WWW.Example.com.^": "|www.example.com^", "||Example.com^": "example.com", "my_nas.lan": "my_nas.lan",
		`/^Ad\d+\./$dnstype=~a|~AAAA,invert`: `/^Ad\d+\./$dnstype=~a|~AAAA,invert`,

		"|*.example.com^": "not a domain name", `^ads\.`: "between slashes", "//": "between two slashes",
		"/(/": "missing closing )", `/(a)\1/`: "RE2", "/a b/": "spaces", "/a/i": "after the last slash",
		"/^a;querytype=AAAA/": "$dnstype=TYPE", "/a/$dnstype=X": "not a type", "/(abcdefgh|x){1000}/": "too complex",
	} {
		r := DNSRule{Name: name}
		r.Complete()
		got := r.Name
		if err := r.Validate(); err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
	long := DNSRule{Name: "/" + strings.Repeat("ab|", 300) + "c/"}
	if key := long.Key(); len(key) > 100 || (&DNSRule{Name: key}).Key() != key {
		t.Errorf("`rule rm` cannot take the key %s", key)
	}
}
