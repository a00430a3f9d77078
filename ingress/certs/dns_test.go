package certs

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"nodenet/config"
	"nodenet/ingress/certs/dns01"
	"nodenet/internal/state"
	"nodenet/test/harness/knot"
	"nodenet/test/harness/pebble"
)

// TestDNS01: a wildcard, its bare name and a host that the authority cannot reach get certificates, by updates and by
// a program. No record stays in the zone, and the credential shows nowhere.
func TestDNS01(t *testing.T) {
	for _, by := range []string{"updates", "program"} {
		t.Run(by, func(t *testing.T) {
			t.Parallel()
			server, dir := knot.Start(t, "_acme-challenge TXT other"), t.TempDir()
			block := config.ACMEDNS{Domain: "example.com", Server: server.Addr, Key: server.KeyFile, Check: []string{server.Addr}}
			if by == "program" {
				block.Server, block.Key, block.Program = "", "", hook(t, server, 30*time.Second, "")
			}
			o := newOrders(t, pebble.Options{NameServer: server.Addr})
			var seen bytes.Buffer
			o.c.Log = slog.New(slog.NewTextHandler(&seen, nil))
			o.wrong.Store(true)
			wildcard := o.route(t, "*.example.com")
			o.pass(t, 0)
			wantFault(t, o.other, "write `acme_dns example.com { … }`")

			o.c.DNS = dns01.New([]config.ACMEDNS{block}, dir)
			o.route(t, "example.com")
			o.route(t, "nas.home.example.com")
			o.pass(t, 0)
			o.pass(t, time.Minute) // the first two share a record
			o.wantIssued(t, 3)
			wantFault(t, o.other, "")
			cert, err := o.other.Get(t.Context(), wildcard, netip.Addr{})
			if err != nil || cert.Leaf.VerifyHostname("x.example.com") != nil || !strings.HasPrefix(cert.Leaf.Issuer.CommonName, "Pebble") {
				t.Errorf("the wildcard's certificate: %v, %v", cert, err)
			}

			// The daemon ends during a check.
			o.route(t, "cut.example.com")
			ctx, end := context.WithCancel(t.Context())
			defer end()
			o.answer("/chalZ/", func(http.ResponseWriter, *http.Request) { end() })
			_ = o.c.order(ctx)
			if left := server.TXT(t, "_acme-challenge.cut.example.com"); len(left) != 1 {
				t.Fatalf("during the check: %v", left)
			}
			o.env.Put(state.Del(state.Cluster, state.KindIngress, "cut.example.com"))
			o.restart()
			o.pass(t, 0)
			for name, want := range map[string][]string{"example.com": {"other"}, "nas.home.example.com": nil, "cut.example.com": nil} {
				if got := server.TXT(t, "_acme-challenge."+name); !slices.Equal(got, want) {
					t.Errorf("left for %s: %q, want %q", name, got, want)
				}
			}

			// The provider fails.
			if by == "program" {
				writeProgram(t, block.Program, "#!/bin/sh\necho token "+server.Secret+" >&2; exit 3\n")
			} else if err := os.WriteFile(block.Key, []byte("hmac-sha256:other:"+server.Secret), 0o600); err != nil {
				t.Fatal(err)
			}
			o.route(t, "late.example.com")
			checks := o.checks.Load()
			if o.pass(t, time.Minute); o.checks.Load() != checks {
				t.Error("the authority checks a record that was never written")
			}
			wantFault(t, o.other, map[string]string{"program": "exit status 3: its output is in", "updates": "BADKEY"}[by])
			fmt.Fprint(&seen, o.other.Faults())
			for _, value := range o.c.vault.read() {
				seen.Write(value)
			}
			if strings.Contains(seen.String(), server.Secret) {
				t.Error("the credential is in the log, the status or the tables")
			}
		})
	}
}

// writeProgram lets another process write the file. A child of a parallel test would inherit a descriptor that is
// open for writing, and the program could not start while it has that (golang/go#22315).
func writeProgram(t *testing.T, file, text string) {
	t.Helper()
	cmd := exec.Command("sh", "-c", `cat >"$0" && chmod 700 "$0"`, file)
	cmd.Stdin = strings.NewReader(text)
	if err := cmd.Run(); err != nil {
		t.Fatal(err)
	}
}

// TestOrderers: the names of a domain are ordered by a node that has its credentials, and by no other.
func TestOrderers(t *testing.T) {
	o := newOrders(t, pebble.Options{})
	node2 := o.env.Other("node2")
	o.store(t, map[string][]byte{domainsPrefix + string(node2): encode([]string{"example.com"})})
	o.route(t, "a.example.com")
	o.route(t, "notexample.com")
	o.pass(t, 0)
	o.wantIssued(t, 1)
	wantFault(t, o.c, "certificate for a.example.com: no node with `acme_dns` for it is up: start node2")
	o.env.Store.SetLiveness(map[state.NodeID]state.Live{node2: {State: state.Alive}})
	if got := orderersOf(o.env.View(), o.c.vault.read()).of("*.example.com"); got != node2 {
		t.Errorf("ordered by %s, want %s", got, node2)
	}
}
