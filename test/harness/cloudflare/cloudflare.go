// Package cloudflare is a mock of the part of Cloudflare's API v4 that DNS-01 needs. Paths, fields and the range of
// TTLs follow the published API (cloudflare/cloudflare-go, package dns). Its zone is example.com, which Knot serves.
package cloudflare

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"

	"nodenet/config/usertext/tsigkey"
	"nodenet/test/harness/knot"
)

const (
	zoneName = "example.com"
	zoneID   = "023e105f4ecef8ad9ca31a8372d0c353"
)

// API runs until the test ends.
type API struct {
	DNS       *knot.Server
	Token     string
	TokenFile string
	Transport http.RoundTripper // connects to the mock, whatever the URL

	t       *testing.T
	mu      sync.Mutex
	records []record
	fail    func(http.ResponseWriter, *http.Request) bool
}

// record is also a zone, which has only the first two fields.
type record struct {
	ID      string `json:"id"`
	Name    string `json:"name,omitempty"`
	Type    string `json:"type,omitempty"`
	Content string `json:"content,omitempty"`
	TTL     uint32 `json:"ttl,omitempty"`
}

// Start starts a mock whose zone has a CNAME at each of the full names.
func Start(t *testing.T, cnames ...string) *API {
	t.Helper()
	a := &API{t: t, DNS: knot.Start(t), Token: rand.Text(), TokenFile: filepath.Join(t.TempDir(), "token")}
	if err := os.WriteFile(a.TokenFile, []byte(a.Token+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, name := range cnames {
		a.records = append(a.records, record{ID: rand.Text(), Name: name, Type: "CNAME"})
	}
	const zones = "api.cloudflare.com/client/v4/zones"
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+zones, a.listZones)
	mux.HandleFunc("GET "+zones+"/"+zoneID+"/dns_records", a.list)
	mux.HandleFunc("POST "+zones+"/"+zoneID+"/dns_records", a.create)
	mux.HandleFunc("DELETE "+zones+"/"+zoneID+"/dns_records/{id}", a.remove)
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		a.mu.Lock()
		defer a.mu.Unlock()
		switch {
		case a.fail != nil && a.fail(w, r):
		case r.Header.Get("Authorization") != "Bearer "+a.Token:
			Refuse(w, http.StatusForbidden, 9109, "Invalid access token")
		default:
			mux.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(server.Close)
	transport := server.Client().Transport.(*http.Transport)
	transport.TLSClientConfig.ServerName = "example.com" // of httptest's certificate
	transport.DialContext = func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, server.Listener.Addr().String())
	}
	a.Transport = transport
	return a
}

// Fail lets a function see each request first, and report whether it has responded. Nil ends that.
func (a *API) Fail(f func(http.ResponseWriter, *http.Request) bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.fail = f
}

// Refuse responds with an error of the API.
func Refuse(w http.ResponseWriter, status, code int, message string) {
	w.WriteHeader(status)
	_, _ = fmt.Fprintf(w, `{"success":false,"errors":[{"code":%d,"message":%q}],"messages":[],"result":null}`, code, message)
}

func respond[T record | []record](w http.ResponseWriter, result T) {
	text, _ := json.Marshal(result)
	_, _ = fmt.Fprintf(w, `{"success":true,"errors":[],"messages":[],"result":%s}`, text)
}

func (a *API) listZones(w http.ResponseWriter, r *http.Request) {
	zones := []record{}
	if cmp.Or(r.FormValue("name"), zoneName) == zoneName {
		zones = append(zones, record{ID: zoneID, Name: zoneName})
	}
	respond(w, zones)
}

func (a *API) list(w http.ResponseWriter, r *http.Request) {
	respond(w, slices.DeleteFunc(append([]record{}, a.records...), func(rec record) bool {
		return cmp.Or(r.FormValue("type"), rec.Type) != rec.Type || cmp.Or(r.FormValue("name"), rec.Name) != rec.Name ||
			!strings.Contains(rec.Content, r.FormValue("content.contains"))
	}))
}

func (a *API) create(w http.ResponseWriter, r *http.Request) {
	var rec record
	if err := json.NewDecoder(r.Body).Decode(&rec); err != nil || rec.Type != "TXT" {
		Refuse(w, http.StatusBadRequest, 9207, "Request body is invalid.")
		return
	}
	if rec.ID = rand.Text(); !strings.HasSuffix(rec.Name, "."+zoneName) {
		rec.Name += "." + zoneName
	}
	if rec.TTL <= 1 { // automatic
		rec.TTL = 300
	}
	has := func(kind, content string) bool {
		return slices.ContainsFunc(a.records, func(o record) bool {
			return o.Name == rec.Name && o.Type == kind && o.Content == content
		})
	}
	switch {
	case rec.TTL < 60 || rec.TTL > 86400:
		Refuse(w, http.StatusBadRequest, 9021, "TTL must be between 60 and 86400 seconds, or 1 for Automatic.")
	case has("CNAME", ""):
		Refuse(w, http.StatusBadRequest, 81054, "A CNAME record with that host already exists.")
	case has("TXT", rec.Content):
		Refuse(w, http.StatusBadRequest, 81058, "An identical record already exists.")
	default:
		a.records = append(a.records, rec)
		a.publish((*dns.Msg).Insert, rec)
		respond(w, rec)
	}
}

func (a *API) remove(w http.ResponseWriter, r *http.Request) {
	i := slices.IndexFunc(a.records, func(rec record) bool { return rec.ID == r.PathValue("id") })
	if i < 0 {
		Refuse(w, http.StatusNotFound, 81044, "Record does not exist.")
		return
	}
	a.publish((*dns.Msg).Remove, a.records[i])
	a.records = slices.Delete(a.records, i, i+1)
	respond(w, record{ID: r.PathValue("id")})
}

// publish changes a TXT record at the name server.
func (a *API) publish(change func(*dns.Msg, []dns.RR), rec record) {
	m := new(dns.Msg).SetUpdate(zoneName + ".")
	change(m, []dns.RR{&dns.TXT{Txt: []string{strings.Trim(rec.Content, `"`)},
		Hdr: dns.RR_Header{Name: rec.Name + ".", Rrtype: dns.TypeTXT, Class: dns.ClassINET, Ttl: rec.TTL}}})
	key, err := tsigkey.New("acme", a.DNS.Secret, "")
	if err == nil {
		client := dns.Client{Net: "tcp", TsigProvider: key, Timeout: time.Minute}
		m, _, err = client.Exchange(key.Prepare(m), a.DNS.Addr)
	}
	if err != nil || m.Rcode != dns.RcodeSuccess {
		a.t.Errorf("update %s: %v, %v", rec.Name, m, err)
	}
}
