package dnsproxy

import (
	"context"
	"net"
	"testing"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin/plugintest"
)

// With live-restore, Docker's resolver has another port after each restart.
func TestSocketIsReusedUntilItFails(t *testing.T) {
	start := func() net.PacketConn {
		conn, err := net.ListenPacket("udp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		plugintest.Start(t, &wire.Server{PacketConn: conn, Handler: wire.HandlerFunc(func(w wire.ResponseWriter, q *wire.Msg) {
			_ = w.WriteMsg(reply(q, ofDocker)) // the client reports a lost response
		})})
		return conn
	}
	docker := start()
	dials := 0
	r := &resolver{Proxies: New(Node{}, nil, nil), dial: func(context.Context, bool) (net.Conn, error) {
		dials++
		return net.Dial("udp", docker.LocalAddr().String())
	}}
	r.idle.expires = true // no timer starts
	defer r.idle.closeAll()
	ask := func(wantDials int) {
		t.Helper()
		m := r.ask(t.Context(), new(wire.Msg).SetQuestion("db.", wire.TypeA), false)
		if m == nil || dials != wantDials {
			t.Fatalf("response %v after %d dials, want one after %d", m, dials, wantDials)
		}
	}
	ask(1)
	ask(1)
	former := docker
	docker = start()
	former.Close()
	ask(2)
}
