package dns01

import (
	"cmp"
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"nodenet/config"
	"nodenet/config/usertext/tsigkey"
	"nodenet/spec"
	"nodenet/test/harness/knot"
)

// domainAt returns a domain whose resolver and name servers are all one test server.
func domainAt(t *testing.T, s *knot.Server, block config.ACMEDNS) *Domain {
	d := New([]config.ACMEDNS{block}, t.TempDir())[0]
	_, d.port, _ = net.SplitHostPort(s.Addr)
	d.every = 10 * time.Millisecond
	d.resolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, s.Addr)
	}}
	return d
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if (err == nil) != (text == "") || err != nil && !strings.Contains(err.Error(), text) {
		t.Errorf("error %v, want %q", err, text)
	}
}

func TestUpdates(t *testing.T) {
	s := knot.Start(t, "*.apps CNAME lb.example.net.", "_acme-challenge.far CNAME _far.auth")
	wrong := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(wrong, []byte("hmac-sha256:acme:c2VjcmV0"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct{ name, host, alias, key, record, err string }{
		{name: "wildcard", host: "*.example.com", record: "_acme-challenge.example.com"},
		{name: "below a wildcard CNAME", host: "a.apps.example.com", record: "_acme-challenge.a.apps.example.com"},
		{name: "alias", host: "far.example.com", alias: "_far.auth.example.com", record: "_acme-challenge.far.example.com"},
		{name: "CNAME without alias", host: "far.example.com", err: "write its target as `alias`"},
		{name: "another zone", host: "example.net", err: "must be the zone's primary"},
		{name: "wrong secret", host: "example.com", key: wrong, err: "BADSIG"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			d := domainAt(t, s, config.ACMEDNS{Server: "ns.example.com.", Key: cmp.Or(tc.key, s.KeyFile), Alias: tc.alias})
			if wantError(t, d.Add(t.Context(), tc.host, "-one"), tc.err); tc.err != "" {
				return
			}
			wantError(t, d.Add(t.Context(), tc.host, "two"), "")
			wantError(t, await(t, d, tc.host, "-one"), "")
			wantError(t, d.Remove(t.Context(), tc.host, "-one"), "")
			if got := s.TXT(t, tc.record); !slices.Equal(got, []string{"two"}) {
				t.Errorf("values %q, want the other one alone", got)
			}
		})
	}
}

// TestAwait: an order waits for every name server, and names those that stay behind.
func TestAwait(t *testing.T) {
	primary, behind := knot.Start(t, "_acme-challenge.a.b TXT value"), knot.Start(t)
	d := domainAt(t, primary, config.ACMEDNS{Program: "/unused"})
	wantError(t, await(t, d, "a.b.example.com", "value"), "")
	d.Wait = spec.Duration(100 * time.Millisecond)
	wantError(t, await(t, d, "example.net", "value"), "no name servers were found")
	d.Check = []string{behind.Addr, primary.Addr}
	wantError(t, await(t, d, "a.b.example.com", "value"), "not seen at "+behind.Addr)
}

func TestFiles(t *testing.T) {
	const secret = "c2VjcmV0"
	for _, tc := range []struct {
		name, text, err string
		mode            os.FileMode
		program         bool
	}{
		{name: "tsig-keygen", mode: 0o640, text: "key \"acme\" {\n\talgorithm hmac-sha256;\n\tsecret \"" + secret + "\";\n};\n"},
		{name: "keymgr", mode: 0o600, text: "# hmac-sha256:acme:" + secret + "\nkey:\n  - id: acme\n"},
		{name: "line from Windows", mode: 0o600, text: "HMAC-SHA256:Acme.:" + secret + "\r\n"},
		{name: "secret alone", mode: 0o600, text: secret, err: "has no TSIG key"},
		{name: "MD5", mode: 0o600, text: "hmac-md5:acme:" + secret, err: "not supported"},
		{name: "open key", mode: 0o644, text: "hmac-sha256:acme:" + secret, err: "chmod 600"},
		{name: "program", program: true, mode: 0o755},
		{name: "no program", program: true, mode: 0o600, err: "not an executable file"},
		{name: "open program", program: true, mode: 0o775, err: "can be changed by other users"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "file")
			wantError(t, errors.Join(os.WriteFile(file, []byte(tc.text), 0o600), os.Chmod(file, tc.mode)), "")
			d := &Domain{ACMEDNS: config.ACMEDNS{Key: file}}
			if tc.program {
				d.Program = file
			}
			err := d.CheckFiles()
			if wantError(t, err, tc.err); err != nil && strings.Contains(err.Error(), secret) {
				t.Errorf("the secret is in %q", err)
			}
			want, _ := tsigkey.New("acme.", secret, "hmac-sha256.")
			if key, _ := readKey(file); err == nil && !tc.program && key != want {
				t.Errorf("key %v", key)
			}
		})
	}
}

// TestProgram: it gets its arguments and nothing of the daemon's environment.
func TestProgram(t *testing.T) {
	t.Setenv("NOMAD_TOKEN", "secret")
	dir := t.TempDir()
	d := New([]config.ACMEDNS{{Domain: "example.com", Program: filepath.Join(dir, "hook")}}, dir)[0]
	wantError(t, os.WriteFile(d.Program, []byte("#!/bin/sh\necho \"$@\" $NOMAD_TOKEN\n"), 0o700), "")
	wantError(t, errors.Join(d.Add(t.Context(), "*.example.com", "v"), d.Remove(t.Context(), "*.example.com", "v")), "")
	got, _ := os.ReadFile(d.output)
	if want := "present _acme-challenge.example.com. v\ncleanup _acme-challenge.example.com. v\n"; string(got) != want {
		t.Errorf("output %q, want %q", got, want)
	}
	if st, err := os.Stat(d.output); err != nil || st.Mode() != 0o600 {
		t.Errorf("the output's file: %v, %v", st, err)
	}
}
