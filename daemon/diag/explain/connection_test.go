package explain

import (
	"context"
	"net"
	"net/netip"
	"net/url"
	"strings"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/bubble"
	"nodenet/test/harness/fake"
)

// plain returns an Explainer of a node whose links are in order.
func plain(env *fake.Env) *Explainer {
	return New(Options{Env: env.Env, Links: links{},
		Attachment: func(*state.Endpoint) *spec.Attachment { return &spec.Attachment{Interfaces: make([]spec.Interface, 1)} },
		Owner: func(context.Context, url.Values) (*api.Explanation, error) {
			return &api.Explanation{Network: "pods", Summary: "network pods"}, nil
		},
		Health: func(*state.Snapshot) ([]api.SubsystemStatus, []api.Problem) { return nil, nil },
		Nodes:  func(*state.View) []api.Peer { return nil },
	})
}

// asking is another node, whose calls go to an Explainer.
type asking struct {
	fake.NoPeers
	x *Explainer
}

func (a asking) Call(ctx context.Context, _ state.NodeID, method string, req []byte) ([]byte, error) {
	return a.x.Handlers()[method](ctx, "other", req)
}

func TestLocalTargetsAreNotProbed(t *testing.T) {
	env := fake.New(t)
	env.Endpoint(state.Endpoint{ID: "a", Name: "client", Namespace: "default", Ready: true,
		Addrs: []netip.Addr{netip.MustParseAddr("10.244.0.2")}})
	refuses := func(from, host string, port uint16, protocol string) {
		t.Helper()
		got, err := controller.Ask[*api.Trail](t.Context(), asking{x: plain(env)}, env.Self, methodConnection, time.Hour,
			question{From: from, Host: host, Port: port, Protocol: protocol})
		if err != nil {
			t.Fatalf("%s: %v", host, err)
		}
		if last := got.Steps[len(got.Steps)-1]; !failed(last) || !strings.Contains(last.Detail, "is not tried") {
			t.Errorf("%s/%s: %+v", host, protocol, got.Steps)
		}
	}
	// This client has no namespace, so no socket is opened for these addresses even if the guard fails.
	for _, host := range []string{"127.0.0.1", "127.9.9.9", "::1", "::ffff:127.0.0.1", "0.0.0.0", "::", "169.254.7.7",
		"::ffff:169.254.7.7", "fe80::7", "fe80::7%eth0", "224.0.0.7", "255.255.255.255"} {
		for _, protocol := range []string{"tcp", "udp"} {
			refuses("client", host, 80, protocol)
			// A backend of a service may have such an address too.
			err := place{closed: "closed"}.connect(t.Context(), protocol, 0,
				netip.AddrPortFrom(netip.MustParseAddr(host), 80), firstLimit)
			if err == nil || !strings.HasPrefix(err.Error(), "not tried") {
				t.Errorf("connect to %s/%s: %v", host, protocol, err)
			}
		}
	}

	// The node itself could reach this socket. The first datagram there must be the test's own.
	server, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	refuses("", "127.0.0.1", server.LocalAddr().(*net.UDPAddr).AddrPort().Port(), "udp")
	if _, err := server.WriteTo([]byte("own"), server.LocalAddr()); err != nil {
		t.Fatal(err)
	}
	if n, err := server.Read(make([]byte, 8)); err != nil || n != len("own") {
		t.Errorf("a probe arrived: %d bytes, %v", n, err)
	}
}

func TestLease(t *testing.T) {
	env := fake.New(t)
	now := time.Date(2026, 1, 31, 12, 0, 0, 0, time.UTC)
	l := state.LeaseValue{Network: "pods", Addr: netip.MustParseAddr("10.244.0.9"), MAC: "02:00:00:00:00:0a",
		Hostname: "printer", Server: env.Self, Granted: now.Unix(), Expires: now.Add(time.Hour).Unix()}
	env.Put(state.Put(state.Lease, state.KindLease, l.Key(), l))
	x := plain(env)
	x.Now = func() time.Time { return now }
	first := func(name, status, detail string) {
		t.Helper()
		got, err := x.Trail(t.Context(), url.Values{"kind": {"lease"}, "to": {name}})
		if err != nil || got.Addr != l.Addr || len(got.Steps) < 2 || got.Steps[0].Status != status ||
			got.Steps[0].Detail != detail {
			t.Errorf("%s: %+v, %v; want %s: %s", name, got, err, status, detail)
		}
	}
	for _, name := range []string{"10.244.0.9", "pods/10.244.0.9", "02:00:00:00:00:0A", "printer"} {
		first(name, api.CheckOK, "node1 gave 10.244.0.9 to 02:00:00:00:00:0a until 2026-01-31T13:00:00Z")
	}
	now = now.Add(2 * time.Hour)
	first("printer", api.CheckWarn, "of 02:00:00:00:00:0a ended at 2026-01-31T13:00:00Z")
}

// A place that did not answer in time may have dropped the packets, so the way to it is not blamed.
func TestLossNeedsAWitness(t *testing.T) {
	env := fake.New(t)
	other := env.Other("node2")
	in := &inquiry{Explainer: plain(env), v: env.View()}
	for _, blind := range []bool{false, true} {
		way := []stop{{node: env.Self}, {node: other, blind: blind}, {node: other, workload: netip.MustParseAddr("10.244.1.2")}}
		if got := in.loss(way, []sighting{{Seen: true}, {}, {}}, context.DeadlineExceeded, replies); (got == nil) != blind {
			t.Errorf("node2 is blind: %t; fault %+v", blind, got)
		}
	}
}

func TestPatienceEndsInSilence(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		begin := time.Now()
		ctx, cancel := patiently(t.Context(), firstLimit)
		defer cancel()
		if <-ctx.Done(); time.Since(begin) != firstLimit || !isSilence(context.Cause(ctx)) {
			t.Errorf("after %s: %v", time.Since(begin), context.Cause(ctx))
		}
	})
}
