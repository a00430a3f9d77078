package ingress

import (
	"crypto/sha256"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"golang.org/x/crypto/bcrypt"
)

// refused answers a request that its route does not take, and reports whether it did.
func (x *exchange) refused(w http.ResponseWriter, r *http.Request) bool {
	limit := int64(x.route.MaxUploadMB) << 20
	switch {
	case !x.route.allows(r.RemoteAddr):
		x.status = http.StatusForbidden
	case x.route.PassThrough: // on a connection for another name: the client opens a new one (RFC 9110 section 15.5.20)
		x.status = http.StatusMisdirectedRequest
	case len(x.route.Users) > 0 && !x.loggedIn(r):
		w.Header().Set("WWW-Authenticate", `Basic realm="`+x.host+`", charset="UTF-8"`)
		x.status = http.StatusUnauthorized
	case limit > 0 && r.ContentLength > limit:
		x.status = http.StatusRequestEntityTooLarge
	default:
		if limit > 0 {
			r.Body = http.MaxBytesReader(w, r.Body, limit)
		}
		return false
	}
	http.Error(w, http.StatusText(x.status), x.status)
	return true
}

// allows reports whether a client, given by address and port, may use the route.
func (r *route) allows(client string) bool {
	if len(r.Clients) == 0 {
		return true
	}
	at, err := netip.ParseAddrPort(client)
	return err == nil && slices.ContainsFunc(r.Clients, func(p netip.Prefix) bool { return p.Contains(at.Addr().Unmap()) })
}

// logins remembers passwords that were right: checking one costs as much time as
// makes guessing hopeless. The zero value is ready for use.
type logins struct {
	mu    sync.Mutex // held while a password is checked, so that guessing takes one core at most
	right sync.Map   // of hashes
}

func (x *exchange) loggedIn(r *http.Request) bool {
	name, password, ok := r.BasicAuth()
	i := slices.IndexFunc(x.route.Users, func(u string) bool { return strings.HasPrefix(u, name+":") })
	if !ok || name == "" || i < 0 {
		return false
	}
	key := sha256.Sum256([]byte(x.route.Users[i] + " " + password))
	if _, known := x.logins.right.Load(key); known {
		return true
	}
	x.logins.mu.Lock()
	defer x.logins.mu.Unlock()
	if bcrypt.CompareHashAndPassword([]byte(x.route.Users[i][len(name)+1:]), []byte(password)) != nil {
		return false
	}
	x.logins.right.Store(key, true)
	return true
}
