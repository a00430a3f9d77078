package node

import (
	"bytes"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/config"
	"nodenet/daemon/statedir"
	"nodenet/dhcp"
	"nodenet/gossip/identity"
	"nodenet/internal/state"
	"nodenet/internal/state/disk"
	"nodenet/spec"
)

func (n *Node) put(t *testing.T, ops ...state.Op) {
	t.Helper()
	if _, err := n.Store.Write(t.Context(), func(*state.Snapshot) ([]state.Op, error) { return ops, nil }); err != nil {
		t.Fatal(err)
	}
}

// DHCP tells "none left" from a failed write by its own error.
func TestFullNetworkIsExhaustedForDHCP(t *testing.T) {
	n := newTestNode(t)
	n.put(t, state.Put(state.Owner, state.KindNetwork, "tiny",
		spec.Network{Name: "tiny", Prefix: netip.MustParsePrefix("192.0.2.0/30"), Overlay: spec.OverlayNone, DHCP: true}))
	offer := func(last byte) error {
		_, err := n.leases.Offer(t.Context(), "tiny", dhcp.Client{MAC: []byte{2, 0, 0, 0, 0, last}})
		return err
	}
	if err := offer(1); err != nil {
		t.Fatal(err)
	}
	if err := offer(2); !errors.Is(err, dhcp.ErrExhausted) {
		t.Errorf("got %v, want ErrExhausted", err)
	}
}

func TestChangesNeedCredentials(t *testing.T) {
	n := newTestNode(t)
	w := httptest.NewRecorder()
	n.routes().Mux().ServeHTTP(w, httptest.NewRequest(http.MethodPost, api.PathDetach, strings.NewReader(`{"id":"c1"}`)))
	if w.Code != http.StatusForbidden {
		t.Errorf("status %d for a caller whom the kernel did not name, want 403", w.Code)
	}
}

// What concerns the secret, or makes a node ask all others, is not for everybody.
func TestSecretNeedsCredentials(t *testing.T) {
	n := newTestNode(t)
	for _, r := range []*http.Request{
		httptest.NewRequest(http.MethodGet, api.PathSecret, nil),
		httptest.NewRequest(http.MethodPost, api.PathRotate, strings.NewReader(`{}`)),
		httptest.NewRequest(http.MethodGet, api.PathWait+"?converged=true&timeout=1s", nil),
		httptest.NewRequest(http.MethodPost, api.PathToken, strings.NewReader(`{}`)),
		httptest.NewRequest(http.MethodPost, api.PathSnapshot, strings.NewReader(`{"secret":true}`)),
	} {
		w := httptest.NewRecorder()
		n.routes().Mux().ServeHTTP(w, r)
		if w.Code != http.StatusForbidden {
			t.Errorf("%s %s: status %d for a caller whom the kernel did not name, want 403", r.Method, r.URL, w.Code)
		}
	}
}

func TestJoiningAgainAfterALeave(t *testing.T) {
	dir := t.TempDir()
	conf := filepath.Join(dir, "Nodefile")
	if err := os.WriteFile(conf, []byte("node {\n    name node1\n}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	o := Options{ConfigFile: conf, StateDir: filepath.Join(dir, "state")}
	first, err := Init(o, "", false)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Init(o, "", false); err == nil {
		t.Fatal("a second cluster was made over the first")
	}
	secret, err := os.ReadFile(first.SecretFile)
	if err != nil {
		t.Fatal(err)
	}
	if err := statedir.NoteLeaving(o.StateDir); err != nil {
		t.Fatal(err)
	}
	again, err := Init(o, "", false)
	if err != nil {
		t.Fatalf("after a leave: %v", err)
	}
	now, err := os.ReadFile(again.SecretFile)
	if err != nil {
		t.Fatal(err)
	}
	if again.ClusterID == first.ClusterID || again.NodeID != first.NodeID || bytes.Equal(now, secret) {
		t.Errorf("after a leave: cluster %s node %s, before %s %s; secret kept: %v",
			again.ClusterID, again.NodeID, first.ClusterID, first.NodeID, bytes.Equal(now, secret))
	}
}

// TestAnotherClusterAfterTheInstallation: a package starts the daemon, which creates a
// cluster. It gives way to another one until something uses it.
func TestAnotherClusterAfterTheInstallation(t *testing.T) {
	installed := func() (Options, *config.Config, *identity.Cluster, []byte) {
		t.Helper()
		o := Options{ConfigFile: filepath.Join(t.TempDir(), "Nodefile"), StateDir: t.TempDir()}
		secret := identity.NewSecret()
		err := errors.Join(os.WriteFile(o.ConfigFile, nil, 0o600),
			identity.WriteSecret(filepath.Join(o.StateDir, "cluster.secret"), secret))
		cfg, err1 := prepare(o)
		if err = errors.Join(err, err1); err != nil {
			t.Fatal(err)
		}
		c, err := openCluster(cfg, o.log())
		if err = errors.Join(err, identity.Keyring{Cluster: c.ID, Primary: secret}.Save(o.StateDir)); err != nil {
			t.Fatal(err)
		}
		return o, cfg, c, secret
	}

	o, _, first, _ := installed()
	if made, err := Init(o, "prod", false); err != nil || made.ClusterID == first.ID {
		t.Errorf("init: %+v, %v", made, err)
	}

	_, cfg, _, old := installed()
	cfg.Cluster.Join = []string{"192.0.2.77"}
	if _, err := openCluster(cfg, o.log()); err == nil || !strings.Contains(err.Error(), "copy it from a member") {
		t.Errorf("join list without the cluster's secret: %v", err)
	}
	_, cfg, _, _ = installed()
	cfg.Cluster.Join = []string{"192.0.2.77"}
	if err := identity.WriteSecret(cfg.Cluster.Secret, old); err != nil {
		t.Fatal(err)
	}
	c, err := openCluster(cfg, o.log())
	if now, _ := identity.ReadSecret(cfg.Cluster.Secret); err != nil || c.ID != "" || !bytes.Equal(now, old) {
		t.Errorf("join list: %+v, %v; secret kept: %v", c, err, bytes.Equal(now, old))
	}

	for _, id := range []state.ID{
		{Class: state.Owner, Kind: state.KindEndpoint, Owner: "self", Key: "web"},
		state.SelfID("another"),
		{Class: state.Cluster, Kind: state.KindService, Key: "web.default"},
	} {
		o, cfg, first, _ := installed()
		if self, err := identity.Load(o.StateDir); err != nil {
			t.Fatal(err)
		} else if id.Owner == "self" {
			id.Owner = self.ID
		}
		db, err := disk.Open(filepath.Join(o.StateDir, "state.db"), o.log())
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(db.Commit([]state.Record{{ID: id}}, nil, nil), db.Close()); err != nil {
			t.Fatal(err)
		}
		if _, err := Init(o, "prod", false); err == nil {
			t.Errorf("init replaced a cluster with %s", id)
		}
		cfg.Cluster.Join = []string{"192.0.2.77"}
		if c, err := openCluster(cfg, o.log()); err != nil || c.ID != first.ID {
			t.Errorf("a join list replaced a cluster with %s: %+v, %v", id, c, err)
		}
	}
}
