package certs

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"nodenet/config"
	"nodenet/test/harness/pebble"
)

// macKey has both characters in which base64url differs from base64, and needs padding.
var macKey = append(bytes.Repeat([]byte{0xfb, 0xff, 0xbf}, 11), 1)

// boundOrders is a cluster whose CA needs a binding.
type boundOrders struct {
	*orders
	bindings atomic.Int32 // that the CA has received
}

func newBoundOrders(t *testing.T) *boundOrders {
	key := base64.RawURLEncoding.EncodeToString(macKey)
	o := &boundOrders{orders: newOrders(t, pebble.Options{EAB: map[string]string{"kid-1": key, "kid-2": key}})}
	o.front.Store(new(func(_ http.ResponseWriter, r *http.Request) bool {
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		var jws struct{ Payload string }
		_ = json.Unmarshal(body, &jws) // most requests have none
		if payload, _ := base64.RawURLEncoding.DecodeString(jws.Payload); bytes.Contains(payload, []byte("Binding")) {
			o.bindings.Add(1)
			if !bytes.Contains(payload, []byte(`"mailto:ann@example.com"`)) {
				t.Errorf("no contact in %s", payload)
			}
		}
		return false
	}))
	o.route(t, "a.example.com")
	return o
}

func (o *boundOrders) bind(t *testing.T, id, key string) {
	t.Helper()
	o.c.EAB = config.ACMEEAB{KeyID: id, Key: filepath.Join(t.TempDir(), "key"), Email: "ann@example.com"}
	if err := os.WriteFile(o.c.EAB.Key, []byte(key), 0o600); err != nil {
		t.Fatal(err)
	}
}

// want orders a certificate for a name, and checks the totals.
func (o *boundOrders) want(t *testing.T, host string, issued int, bindings int32) {
	t.Helper()
	o.route(t, host)
	o.pass(t, 0)
	o.wantIssued(t, issued)
	if got := o.bindings.Load(); got != bindings {
		t.Errorf("%s: %d bindings were sent, want %d", host, got, bindings)
	}
}

// TestEAB: a binding is sent once for each key ID, and its account serves nodes without the setting too.
func TestEAB(t *testing.T) {
	t.Parallel()
	o, key := newBoundOrders(t), base64.RawURLEncoding.EncodeToString(macKey)
	o.pass(t, 0)
	wantFault(t, o.other, "write `acme_eab KEY-ID FILE EMAIL` in the cluster block of node1")

	o.bind(t, "kid-1", key+"\n")
	o.want(t, "a.example.com", 1, 1)
	o.restart()
	o.want(t, "b.example.com", 2, 1)
	o.c.EAB = config.ACMEEAB{}
	o.want(t, "c.example.com", 3, 1)
	o.bind(t, "kid-2", "\ufeff"+base64.StdEncoding.EncodeToString(macKey)+"\r\n")
	o.want(t, "d.example.com", 4, 2)
	o.bind(t, "kid-1", key)
	o.want(t, "e.example.com", 5, 2)
	wantFault(t, o.c, "")
	for name, value := range o.c.vault.read() {
		if bytes.Contains(value, []byte(key)) {
			t.Errorf("the MAC key is in %s", name)
		}
	}
}

// TestEABLostResponse: the CA has created the account, but the node has not heard of it. The binding is spent.
func TestEABLostResponse(t *testing.T) {
	t.Parallel()
	o := newBoundOrders(t)
	o.bind(t, "kid-1", base64.RawURLEncoding.EncodeToString(macKey))
	counting := o.front.Load()
	o.answer("/sign-me-up", func(w http.ResponseWriter, r *http.Request) {
		o.front.Store(counting)
		o.authority.Config.Handler.ServeHTTP(httptest.NewRecorder(), r)
		refuse(http.StatusServiceUnavailable, "about:blank", "30")(w, r)
	})
	o.want(t, "a.example.com", 0, 1)
	o.restart()
	o.pass(t, 2*time.Minute)
	o.want(t, "a.example.com", 1, 1)
}

func TestEABMistakes(t *testing.T) {
	right := base64.RawURLEncoding.EncodeToString(macKey)
	for _, tc := range []struct{ name, id, key, fault string }{
		{name: "unknown ID", id: "kid-3", key: right, fault: "check the key and its ID"},
		{name: "wrong key", id: "kid-1", key: "AAAA" + right, fault: "check the key and its ID"},
		{name: "variable", id: "kid-1", key: "EAB_HMAC=" + right, fault: "not in base64"},
		{name: "empty", id: "kid-1", fault: "not in base64"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			o := newBoundOrders(t)
			o.bind(t, tc.id, tc.key)
			o.pass(t, 0)
			if wantFault(t, o.other, tc.fault); strings.Contains(strings.Join(o.other.Faults(), ""), right) {
				t.Error("the key is in the status")
			}
			o.bind(t, "kid-1", right)
			o.pass(t, time.Minute)
			o.wantIssued(t, 1)
		})
	}
}
