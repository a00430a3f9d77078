package dns01

import (
	"cmp"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"nodenet/config"
	"nodenet/test/harness/cloudflare"
)

func cloudflareDomain(t *testing.T, api *cloudflare.API, block config.ACMEDNS) *Domain {
	block.Cloudflare = cmp.Or(block.Cloudflare, api.TokenFile)
	d := domainAt(t, api.DNS, block)
	d.Transport, d.Spread = api.Transport, 0
	return d
}

func TestCloudflareRecords(t *testing.T) {
	api := cloudflare.Start(t, "_acme-challenge.far.example.com")
	for _, tc := range []struct{ name, host, alias, record, err string }{
		{name: "wildcard", host: "*.example.com", record: "_acme-challenge.example.com"},
		{name: "below a name that is no zone", host: "*.a.vpn.example.com", record: "_acme-challenge.a.vpn.example.com"},
		{name: "alias", host: "example.net", alias: "net.auth.example.com", record: "net.auth.example.com"},
		{name: "CNAME without alias", host: "far.example.com", err: "target as `alias`"},
		{name: "another zone", host: "example.net", err: "the token has no zone"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			d, ctx := cloudflareDomain(t, api, config.ACMEDNS{Alias: tc.alias}), t.Context()
			if wantError(t, d.Add(ctx, tc.host, "-one"), tc.err); tc.err != "" {
				wantError(t, d.Remove(ctx, tc.host, "-one"), "")
				return
			}
			wantError(t, errors.Join(d.Add(ctx, tc.host, "-one"), d.Add(ctx, tc.host, "-one-more")), "")
			if seen, err := d.Await(ctx, tc.host, "-one"); err != nil || seen.TTL != cloudflareTTL {
				t.Errorf("seen %+v, %v", seen, err)
			}
			wantError(t, errors.Join(d.Remove(ctx, tc.host, "-one"), d.Remove(ctx, tc.host, "-one")), "")
			if got := api.DNS.TXT(t, tc.record); !slices.Equal(got, []string{"-one-more"}) {
				t.Errorf("values %q, want the other one alone", got)
			}
		})
	}
}

// TestCloudflareFailures: no failed request passes for a removed record.
func TestCloudflareFailures(t *testing.T) {
	api := cloudflare.Start(t)
	d := cloudflareDomain(t, api, config.ACMEDNS{})
	wantError(t, d.Add(t.Context(), "example.com", "v"), "")
	for want, fail := range map[string]func(http.ResponseWriter){
		"HTTP 429": func(w http.ResponseWriter) { cloudflare.Refuse(w, http.StatusTooManyRequests, 971, "Please wait") },
		"HTTP 502": func(w http.ResponseWriter) { http.Error(w, "<html>", http.StatusBadGateway) },
		"DNS:Edit": func(w http.ResponseWriter) { cloudflare.Refuse(w, http.StatusForbidden, 10000, "Authentication error") },
		"EOF":      func(http.ResponseWriter) { panic(http.ErrAbortHandler) },
	} {
		for _, step := range []string{"/zones?", "/dns_records?", "/dns_records/"} {
			api.Fail(func(w http.ResponseWriter, r *http.Request) bool {
				if !strings.Contains(r.RequestURI, step) {
					return false
				}
				fail(w)
				return true
			})
			wantError(t, d.Remove(t.Context(), "example.com", "v"), want)
		}
	}
}

func TestCloudflareToken(t *testing.T) {
	api := cloudflare.Start(t)
	for _, tc := range []struct{ name, text, err string }{
		{name: "from Windows", text: "\ufeff" + api.Token + " \r\n"},
		{name: "quoted", text: `"` + api.Token + `"`},
		{name: "variable", text: "CF_DNS_API_TOKEN=" + api.Token, err: "and nothing else"},
		{name: "empty", text: "\n", err: "and nothing else"},
		{name: "wrong", text: api.Token + "x", err: "needs an API token"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			d := cloudflareDomain(t, api, config.ACMEDNS{Cloudflare: filepath.Join(t.TempDir(), "token")})
			wantError(t, os.WriteFile(d.Cloudflare, []byte(tc.text), 0o600), "")
			err := d.Add(t.Context(), "example.com", "v")
			if wantError(t, err, tc.err); err != nil && strings.Contains(err.Error(), api.Token) {
				t.Errorf("the token is in %q", err)
			}
		})
	}
}
