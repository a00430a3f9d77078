package net

import (
	"bytes"
	"crypto/ed25519"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/gossip/identity"
	"nodenet/internal/lab"
	"nodenet/internal/state"
	"nodenet/internal/state/disk"
	"nodenet/overlay/wireguard"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// TestIdlePeers: traffic and memory of an idle node in an encrypted cluster of eleven, and again with 990 more peers
// in its tables. Those do not run, so the node keeps looking for them.
func TestIdlePeers(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-net")
	}
	const running = 10
	s := scenario.Up(t, lab.Options{Nodes: running + 1, Encrypt: true})
	fewBytes, fewKB := idle(t, s)
	if err := s.Lab.Kill(t.Context(), "node1", unix.SIGTERM); err != nil {
		t.Fatal(err)
	}
	addPeers(t, filepath.Join(s.Lab.Node(1).Dir, "state"), peers-running)
	if err := s.Lab.Start(t.Context(), "node1"); err != nil {
		t.Fatal(err)
	}
	s.Until("node1", "nodectl status", `^encryption .* 9\d\d idle`)
	manyBytes, manyKB := idle(t, s)
	t.Logf("| idle node, bytes a second with %d and %d peers | %.0f | %.0f | %.2f × |", running, peers, fewBytes, manyBytes,
		manyBytes/fewBytes)
	t.Logf("| idle node, MB of daemon and WireGuard | %.0f | %.0f | %.2f × |", fewKB/1000, manyKB/1000, manyKB/fewKB)
}

// idle returns the bytes a second on node1's network card, and the resident memory of its processes in kB.
func idle(t *testing.T, s *scenario.Scenario) (rate, kB float64) {
	const settle, measure = 40 * time.Second, 30 * time.Second
	sum := func(script string) float64 {
		n, err := strconv.ParseFloat(strings.TrimSpace(s.Shell("node1", script)), 64)
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	const traffic = `awk '$1 == "eth0:" { print $2 + $10 }' /proc/net/dev`
	time.Sleep(settle)
	before, began := sum(traffic), time.Now()
	time.Sleep(measure)
	rate = (sum(traffic) - before) / time.Since(began).Seconds()
	own, err := os.Stat(s.Lab.Node(1).Netns)
	if err != nil {
		t.Fatal(err)
	}
	all, _ := filepath.Glob("/proc/[0-9]*")
	for _, dir := range all {
		if ns, err := os.Stat(dir + "/ns/net"); err == nil && os.SameFile(ns, own) {
			status, _ := os.ReadFile(dir + "/status")
			if _, rest, ok := bytes.Cut(status, []byte("VmRSS:")); ok {
				n, _ := strconv.ParseFloat(strings.Fields(string(rest))[0], 64)
				kB += n
			}
		}
	}
	return rate, kB
}

// addPeers writes the signed records of nodes behind the lab's router into a state directory.
func addPeers(t *testing.T, dir string, count int) {
	cluster, err := identity.LoadCluster(dir)
	if err != nil {
		t.Fatal(err)
	}
	db, err := disk.Open(filepath.Join(dir, "state.db"), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	for i := range count {
		key := ed25519.NewKeyFromSeed(fmt.Appendf(nil, "%32d", i))
		signer, public := key.Public().(ed25519.PublicKey), wireguard.PrivateKey(key).PublicKey()
		id, addr := state.NodeIDFromKey(signer), netip.AddrFrom4([4]byte{172, 16, byte(i / 250), byte(2 + i%250)})
		store, err := state.NewStore(state.Options{Self: id, Key: key, Epoch: 1, Cluster: cluster.ID, Log: db})
		if err != nil {
			t.Fatal(err)
		}
		_, err = store.Write(t.Context(), func(*state.Snapshot) ([]state.Op, error) {
			return []state.Op{
				state.Put(state.Owner, state.KindNode, "self", state.Node{Name: fmt.Sprint("far", i), Advertise: addr,
					PublicKey: signer, VTEPMAC: id.VTEPMAC(), Features: state.Features()}),
				state.Put(state.Owner, state.KindWireGuard, "self", state.WireGuard{PublicKey: public[:], Port: 7947,
					Local: []netip.Addr{addr}, Addr: state.TunnelAddrs(id, state.DefaultTunnelRange)[0]}),
			}, nil
		})
		if store.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
