package service

import (
	"testing"
	"time"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/test/harness/fake"
)

var webID = state.ID{Class: state.Cluster, Kind: state.KindService, Key: "apps/web"}

// TestUnreadableIsNotGone: the drain and the VIP of a service stay, whichever record cannot be read.
func TestUnreadableIsNotGone(t *testing.T) {
	for name, spoil := range map[string]func(*fake.Env){
		"service":  func(e *fake.Env) { e.Newer(webID, 13) },
		"endpoint": func(e *fake.Env) { e.Newer(e.Own(state.KindEndpoint, "apps.web-1"), 16) },
		"node":     func(e *fake.Env) { e.Newer(state.SelfID(e.Self), 2) },
	} {
		t.Run(name, func(t *testing.T) {
			env, ss := withBackends(t)
			if _, err := ss.Administer(t.Context(), api.AdminRequest{Service: "web.apps", Backend: "web-1", Drain: new(true)}); err != nil {
				t.Fatal(err)
			}
			spoil(env)
			for _, after := range []time.Duration{0, 24 * time.Hour} {
				if ops := ss.orphanOps(env.Store.Snapshot(), time.Now().Add(after), true); len(ops) != 0 {
					t.Errorf("after %s: %+v", after, ops)
				}
			}
		})
	}
}

func TestUnreadableVIPStaysTaken(t *testing.T) {
	env, ss := withBackends(t)
	taken := env.View().Service("apps/web").VIP
	env.Newer(state.ID{Class: state.Cluster, Kind: state.KindVIP, Key: "apps/web"}, 2)
	ss = New(Options{Env: env.Env, Space: env.Store, Ports: ss.Ports})
	sn := env.Store.Snapshot()
	if ops, err := ss.vipOps(sn, ss.picker(sn), env.View().Service("apps/web").Service); err == nil {
		t.Errorf("the service gets another address: %+v", ops)
	}
	other := fake.Web("")
	other.Name = "other"
	if got, err := ss.Add(t.Context(), other); err != nil || got.VIP == taken {
		t.Errorf("another service: %+v, %v; %s is taken", got, err, taken)
	}
}
