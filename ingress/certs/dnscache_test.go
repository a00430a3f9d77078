package certs

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"nodenet/config"
	"nodenet/ingress/certs/dns01"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/cloudflare"
	"nodenet/test/harness/knot"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/pebble"
)

// cachingOrders is a cluster whose CA has a caching resolver. The clock of both stands still between passes.
type cachingOrders struct {
	*orders
	elapsed atomic.Int64
}

func newCachingOrders(t *testing.T, server *knot.Server, block config.ACMEDNS) *cachingOrders {
	o, start := new(cachingOrders), time.Now()
	now := func() time.Time { return start.Add(time.Duration(o.elapsed.Load())) }
	o.orders = newOrders(t, pebble.Options{NameServer: server.Addr, Clock: now})
	o.c.Now, o.other.Now = now, now
	block.Domain, block.Check = "example.com", []string{server.Addr}
	o.c.DNS = dns01.New([]config.ACMEDNS{block}, t.TempDir())
	return o
}

// after lets time pass, and a node that has only the cluster state look for work.
func (o *cachingOrders) after(t *testing.T, d time.Duration, issued int) {
	t.Helper()
	o.elapsed.Add(int64(d))
	o.restart()
	o.pass(t, 0)
	o.wantIssued(t, issued)
}

// hook returns a program that writes to a server with a TTL of its own, at a fixed name or the one that it is given.
func hook(t *testing.T, server *knot.Server, ttl time.Duration, name string) string {
	file := filepath.Join(t.TempDir(), "hook")
	writeProgram(t, file, fmt.Sprintf(`#!/bin/sh
[ "$1" = present ] && verb=add || verb=delete
printf 'server %s\nzone example.com.\nupdate %%s %%s %.0f TXT "%%s"\nsend\n' $verb "%s" "$3" | %s -y hmac-sha256:acme:%s
`, strings.Replace(server.Addr, ":", " ", 1), ttl.Seconds(), cmp.Or(name, "$2"), needs.Program(t, "knsupdate"), server.Secret))
	return file
}

// TestSharedRecord: names with one TXT record get their certificates without a failed check, one TTL after the other.
func TestSharedRecord(t *testing.T) {
	pair, delegated := []string{"example.com", "*.example.com"}, []string{"a.example.com", "b.example.com", "c.example.com"}
	for _, tc := range []struct {
		name, alias, target string
		hosts               []string
		program             bool
		ttl                 time.Duration
	}{
		{name: "name and wildcard", hosts: pair, ttl: 5 * time.Second},
		{name: "alias", hosts: delegated, alias: "_all.example.com", ttl: 5 * time.Second},
		{name: "provider with a minimum TTL", hosts: pair, program: true, ttl: 5 * time.Minute},
		{name: "program that follows CNAMEs", hosts: delegated, program: true, target: "_all.example.com.", ttl: time.Minute},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			server := knot.Start(t, "_acme-challenge.a CNAME _all", "_acme-challenge.b CNAME _all", "_acme-challenge.c CNAME _all")
			block := config.ACMEDNS{Server: server.Addr, Key: server.KeyFile, Alias: tc.alias}
			if tc.program {
				block = config.ACMEDNS{Program: hook(t, server, tc.ttl, tc.target)}
			}
			o := newCachingOrders(t, server, block)
			for _, host := range tc.hosts {
				o.route(t, host)
			}
			issued := 0
			for _, start := range []time.Duration{0, 61 * day} { // the renewals are due together
				// Pebble reuses an account's authorizations at random, and would then check nothing.
				o.store(t, map[string][]byte{o.c.accountName() + ".key": nil})
				for i := range tc.hosts {
					if issued++; i == 0 {
						o.after(t, start, issued)
					} else {
						o.after(t, tc.ttl-time.Second, issued-1)
						wantFault(t, o.other, "")
						o.after(t, time.Second+cacheSlack, issued)
					}
				}
				wantFault(t, o.other, "")
			}
			o.after(t, 2*time.Hour, issued)
			for name := range o.c.vault.read() {
				if strings.HasPrefix(name, cachePrefix) || strings.HasPrefix(name, "txt/") || strings.HasPrefix(name, failedPrefix) {
					t.Errorf("%s stays", name)
				}
			}
		})
	}
}

// TestLongTTL: a long wait is explained, and outlasts the route that caused it. Let's Encrypt needs none.
func TestLongTTL(t *testing.T) {
	t.Parallel()
	server := knot.Start(t)
	o := newCachingOrders(t, server, config.ACMEDNS{Program: hook(t, server, time.Hour, "")})
	o.route(t, "example.com")
	o.after(t, 0, 1)
	o.env.Put(state.Del(state.Cluster, state.KindIngress, "example.com"))
	o.after(t, time.Minute, 1)
	o.route(t, "*.example.com")
	o.after(t, time.Minute, 1)
	wantFault(t, o.other, "")
	o.after(t, overdue, 1)
	wantFault(t, o.other, "a lower TTL shortens this wait")
	o.after(t, time.Hour, 2)
	if got := New(Options{}).cacheLife(time.Hour); got != time.Minute+cacheSlack {
		t.Errorf("the wait for Let's Encrypt is %s", got)
	}
}

// TestNegativeCache: a retry waits until the CA has forgotten that the record was missing.
func TestNegativeCache(t *testing.T) {
	t.Parallel()
	server, idle := knot.Start(t), filepath.Join(t.TempDir(), "idle")
	writeProgram(t, idle, "#!/bin/sh\n")
	o := newCachingOrders(t, server, config.ACMEDNS{Program: idle, Wait: spec.Duration(time.Second)})
	o.route(t, "example.com")
	o.after(t, 0, 0)
	wantFault(t, o.other, "was not seen at "+server.Addr)

	o.c.DNS[0].Program, o.c.DNS[0].Wait = hook(t, server, time.Second, ""), 0 // other settings end the backoff
	if err := o.c.Retry(t.Context(), "example.com"); err != nil {
		t.Fatal(err)
	}
	o.after(t, 59*time.Second, 0)
	o.after(t, time.Second+cacheSlack, 1)
	if got := o.checks.Load(); got != 2 {
		t.Errorf("%d checks, want 2", got)
	}
}

// TestRetryShortensWait: the operator can try again within a minute, whatever the zone's negative TTL.
func TestRetryShortensWait(t *testing.T) {
	o := newOrders(t, pebble.Options{})
	h := o.c.historyOf(nil, "example.com")
	h.fail("no record", checkRetries, nil, o.c.Now())
	o.store(t, map[string][]byte{historyPrefix + "example.com": encode(h),
		cachePrefix + "_acme-challenge.example.com.": encode(o.c.Now().Add(time.Hour))})
	if err := o.c.Retry(t.Context(), "example.com"); err != nil {
		t.Fatal(err)
	}
	if h = o.c.historyOf(o.c.vault.read(), "example.com"); h.next().Sub(o.c.Now()) > time.Minute+cacheSlack {
		t.Errorf("next try at %s", h.next())
	}
}

// TestInterruptedCheck: a node ends while the CA checks. Its peers were told before, and wait for the cache.
func TestInterruptedCheck(t *testing.T) {
	t.Parallel()
	server := knot.Start(t)
	o := newCachingOrders(t, server, config.ACMEDNS{Server: server.Addr, Key: server.KeyFile})
	o.store(t, map[string][]byte{domainsPrefix + string(o.env.Other("node2")): encode([]string{"example.net"})})
	told := false
	o.c.SettlePeers = func(context.Context, time.Duration) {
		told = told || o.checks.Load() == 0 && o.c.vault.read()[cachePrefix+"_acme-challenge.example.com."] != nil
	}
	ctx, end := context.WithCancel(t.Context())
	defer end()
	o.answer("/chalZ/", func(http.ResponseWriter, *http.Request) { end() })
	o.route(t, "example.com")
	if _ = o.c.order(ctx); !told {
		t.Error("the check began before the peers had the cache entry")
	}
	o.answer("", nil)
	o.after(t, checkTime, 0)
	o.after(t, time.Minute, 1)
}

// TestCloudflare: a name and its wildcard get certificates by the mock of the API, and the token shows nowhere.
func TestCloudflare(t *testing.T) {
	t.Parallel()
	api := cloudflare.Start(t)
	o := newCachingOrders(t, api.DNS, config.ACMEDNS{Cloudflare: api.TokenFile})
	var seen bytes.Buffer
	o.c.Log = slog.New(slog.NewTextHandler(&seen, &slog.HandlerOptions{Level: slog.LevelDebug}))
	o.c.DNS[0].Transport, o.c.DNS[0].Spread = api.Transport, 0
	for _, host := range []string{"example.com", "*.example.com", "nas.home.example.com"} {
		o.route(t, host)
	}
	o.after(t, 0, 2)
	o.after(t, time.Minute+cacheSlack, 3)
	wantFault(t, o.other, "")
	if left := api.DNS.TXT(t, "_acme-challenge.example.com"); len(left) > 0 {
		t.Errorf("left in the zone: %q", left)
	}

	api.Fail(func(w http.ResponseWriter, r *http.Request) bool {
		cloudflare.Refuse(w, http.StatusForbidden, 9109, "Invalid: "+r.Header.Get("Authorization"))
		return true
	})
	o.route(t, "late.example.com")
	o.after(t, 0, 3)
	wantFault(t, o.c, "Zone:Read and DNS:Edit")
	for _, value := range o.c.vault.read() {
		seen.Write(value)
	}
	if strings.Contains(seen.String(), api.Token) {
		t.Error("the token is in the log or the cluster state")
	}

	api.Fail(nil)
	o.after(t, time.Minute, 4)
	if err := os.Chmod(api.TokenFile, 0o644); err != nil {
		t.Fatal(err)
	}
	wantFault(t, o.c, "chmod 600")
}
