package webui

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"maps"
	"net/netip"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/bcrypt"
	"golang.org/x/time/rate"

	"nodenet/api"
	"nodenet/internal/control/uisocket"
	"nodenet/internal/state"
)

// sessionTime is how long a login lasts.
const sessionTime = 30 * 24 * time.Hour

// Attempts at the password. A client can change its address, so all clients of a node have a limit too.
const (
	clientBurst = 5
	clientEvery = time.Minute
	nodeBurst   = 20
	nodeEvery   = 15 * time.Second
)

// attempts limits wrong passwords. The zero value is ready.
type attempts struct {
	mu      sync.Mutex // held during the check, so that parallel attempts gain nothing
	node    *rate.Limiter
	clients map[netip.Addr]*rate.Limiter
}

// try calls check unless there were too many failures.
func (a *attempts) try(client netip.Addr, check func() bool) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.node == nil {
		a.node = rate.NewLimiter(rate.Every(nodeEvery), nodeBurst)
		a.clients = map[netip.Addr]*rate.Limiter{}
	}
	maps.DeleteFunc(a.clients, func(_ netip.Addr, l *rate.Limiter) bool { return l.Tokens() >= clientBurst })
	own := a.clients[client]
	if own == nil {
		own = rate.NewLimiter(rate.Every(clientEvery), clientBurst)
	}
	if own.Tokens() < 1 || a.node.Tokens() < 1 {
		return api.Errorf(api.CodeExhausted, "too many wrong passwords: try again in a minute")
	}
	if check() {
		return nil
	}
	own.Allow()
	a.node.Allow()
	a.clients[client] = own
	return api.Errorf(api.CodeForbidden, "the password is wrong")
}

func (u *WebUI) login(_ context.Context, client netip.Addr, q uisocket.Login) (*uisocket.Session, error) {
	sn := u.Store.Snapshot()
	setting := sn.WebUI()
	if setting == nil {
		return nil, errLoggedOut
	}
	err := u.attempts.try(client, func() bool {
		matches := len(q.Password) <= longestPassword &&
			bcrypt.CompareHashAndPassword([]byte(setting.Hash), []byte(q.Password)) == nil
		if !matches {
			u.Log.Warn("web UI: wrong password", "client", client)
			u.Record(api.Event{Kind: api.EventStatus, Subject: "ui", Text: "wrong password for the " + userOf(client)})
		}
		return matches
	})
	if err != nil {
		return nil, err
	}
	u.Record(api.Event{Kind: api.EventStatus, Subject: "ui", Text: "login to the " + userOf(client)})
	return &uisocket.Session{Token: u.sign(setting, u.newToken()), Seconds: int(sessionTime / time.Second)}, nil
}

func userOf(client netip.Addr) string { return "web UI from " + client.String() }

// token is the signed part of a login's token: UNTIL.NONCE.MAC.
type token struct {
	until int64  // when it expires, in Unix seconds
	nonce string // tells it from other logins of the same second
}

// newToken returns the token of a new login.
func (u *WebUI) newToken() token {
	return token{until: u.Now().Add(sessionTime).Unix(), nonce: rand.Text()}
}

func (t token) String() string {
	return fmt.Sprintf("%d.%s", t.until, t.nonce)
}

// parseToken does not check the MAC.
func parseToken(text string) (t token, ok bool) {
	parts := strings.Split(text, ".")
	if len(parts) != 3 {
		return t, false
	}
	t.nonce = parts[1]
	var err error
	t.until, err = strconv.ParseInt(parts[0], 10, 64)
	return t, err == nil
}

// sign returns a token as the browser has it. That depends on the hash with its salt, so that setting any password
// ends all logins, and on the cluster's secret, so that every node can check it and no snapshot can forge it.
func (u *WebUI) sign(setting *state.WebUI, t token) string {
	mac := hmac.New(sha256.New, u.Secret())
	fmt.Fprintf(mac, "nodenet web UI session\n%s\n%s", setting.Hash, t)
	return fmt.Sprintf("%s.%x", t, mac.Sum(nil))
}

var errLoggedOut = api.Errorf(api.CodeForbidden, "log in first")

func (u *WebUI) checkToken(text string) error {
	sn := u.Store.Snapshot()
	setting := sn.WebUI()
	t, ok := parseToken(text)
	if setting == nil || !ok || !hmac.Equal([]byte(text), []byte(u.sign(setting, t))) || loggedOut(sn, text, t.until) {
		return errLoggedOut
	}
	// One from a clock that was far ahead must not last that much longer.
	if left := time.Unix(t.until, 0).Sub(u.Now()); left <= 0 || left > 2*sessionTime {
		return errLoggedOut
	}
	return nil
}
