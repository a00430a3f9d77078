package webui

import (
	"strings"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/internal/control/uisocket"
	"nodenet/internal/state"
)

func (b *bed) mustLogin() string {
	b.t.Helper()
	token, err := b.login(20, password)
	if err != nil {
		b.t.Fatal(err)
	}
	return token
}

func (b *bed) valid(token string) bool {
	return strings.HasPrefix(b.send(token, "GET "+api.PathStatus), "done")
}

func (b *bed) logOut(token string) {
	b.t.Helper()
	if got := b.send(token, "POST "+uisocket.PathLogout+" {}"); !strings.HasPrefix(got, "200") {
		b.t.Fatalf("logout: %s", got)
	}
}

func (b *bed) logouts() (n int) {
	for range state.All[state.WebUILogout](b.Store.Snapshot()) {
		n++
	}
	return n
}

func TestLogout(t *testing.T) {
	b := newBed(t)
	ended, kept := b.mustLogin(), b.mustLogin() // in the same second, from the same address
	b.logOut(ended)
	b.WebUI = New(b.Options) // a restart, or another node
	if b.valid(ended) || !b.valid(kept) {
		t.Errorf("valid after a logout: that login %t, another %t", b.valid(ended), b.valid(kept))
	}
	parts := strings.Split(ended, ".")
	for _, respelled := range []string{"0" + ended, "+" + ended, ended + ".", parts[0] + "." + parts[2],
		parts[0] + "." + parts[1] + "." + strings.ToUpper(parts[2])} {
		if b.valid(respelled) {
			t.Errorf("%s revives the login", respelled)
		}
	}
	if got := b.send("1.forged", "POST "+uisocket.PathLogout+" {}"); !strings.HasPrefix(got, "403") || b.logouts() != 1 {
		t.Errorf("a logout without a login: %s, %d records", got, b.logouts())
	}
	if b.enable(password); b.logouts() != 0 || b.valid(ended) {
		t.Errorf("after a new password: %d records, valid %t", b.logouts(), b.valid(ended))
	}
	b.logOut(b.mustLogin())
	if err := b.Disable(t.Context(), ""); err != nil || b.logouts() != 0 {
		t.Errorf("disabled: %v, %d records", err, b.logouts())
	}
}

func TestLogoutsAreBounded(t *testing.T) {
	b := newBed(t)
	next := func() string {
		b.now = b.now.Add(time.Second)
		sn := b.Store.Snapshot()
		return b.sign(sn.WebUI(), b.newToken())
	}
	var ended []string
	var kept string
	for i := range mostLogouts + 20 {
		if i == 30 {
			kept = next()
		}
		ended = append(ended, next())
		b.logOut(ended[i])
	}
	if b.logouts() != mostLogouts || !b.valid(kept) {
		t.Errorf("%d records, and another login is valid: %t", b.logouts(), b.valid(kept))
	}
	for i, token := range ended {
		if b.valid(token) {
			t.Errorf("login %d is valid again", i)
		}
	}
}
