package node

import (
	"bytes"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"nodenet/config"
	"nodenet/internal/state"
	"nodenet/spec"
)

// TestBadPolicyOfPeer: policies that one member should not have written stop
// nobody, and status names them with that member.
func TestBadPolicyOfPeer(t *testing.T) {
	n, log := newFakedNode(t)
	defer n.runFaked(t)()
	peer := otherNode(1)
	all := netip.MustParsePrefix("0.0.0.0/0")
	var recs []state.Record
	put := func(kind state.Kind, key string, v any) {
		value, err := state.Encode(v)
		if err != nil {
			t.Fatal(err)
		}
		id := state.ID{Class: state.Owner, Kind: kind, Owner: peer, Key: key}
		recs = append(recs, state.Record{ID: id, Version: state.Version{Epoch: 1, Seq: uint64(len(recs) + 1)}, Value: value})
	}
	put(state.KindNode, "self", state.Node{Name: "node2"})
	for name, except := range map[string]netip.Prefix{"invalid": netip.PrefixFrom(netip.MustParseAddr("10.0.0.0"), 99), "other-version": netip.MustParsePrefix("::/0")} {
		put(state.KindPolicy, "default/"+name, spec.Policy{Namespace: "default", Name: name, Ingress: []spec.PolicyRule{{
			Peers: []spec.PolicyPeer{{Prefix: all, Except: []netip.Prefix{except}}},
		}}})
	}
	put(state.KindEndpoint, "e", state.Endpoint{ID: "e", Network: "pods", Namespace: "default", Name: "web", Addrs: []netip.Addr{netip.MustParseAddr("10.244.0.2")}, Ready: true})
	if _, err := n.Store.MergeDelta(state.Delta{Owner: peer, To: state.Mark{Epoch: 1, Seq: uint64(len(recs))}, Records: recs}); err != nil {
		t.Fatal(err)
	}
	own := state.Endpoint{ID: "own", Network: "pods", Namespace: "default", Addrs: []netip.Addr{netip.MustParseAddr("10.244.1.2")}, Ready: true}
	if _, err := n.Store.Write(t.Context(), func(*state.Snapshot) ([]state.Op, error) {
		return []state.Op{state.Put(state.Owner, state.KindEndpoint, own.ID, own)}, nil
	}); err != nil {
		t.Fatal(err)
	}
	n.lookAtAll(t, log)
	st, err := n.status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if len(st.Invalid) != 2 {
		t.Fatalf("invalid records %+v, want two", st.Invalid)
	}
	for _, r := range st.Invalid {
		if r.Kind != "policy" || r.Node != "node2" || !strings.Contains(r.Reason, "except") || !strings.Contains(r.Fix, "node2") {
			t.Errorf("shown as %+v", r)
		}
	}
}

// TestPanicOfOneComponent: one that panics is red, and the others go on.
func TestPanicOfOneComponent(t *testing.T) {
	n, _ := newFakedNode(t)
	defer n.runFaked(t)()
	n.parts.of("overlay").Do(func() { panic("oops") })
	n.parts.of("drains").Do(func() { panic("oops") })
	n.sync.apply(n.Store.Snapshot())
	red := map[string]bool{}
	lines, _ := n.verdict(n.Store.Snapshot())
	for _, s := range lines {
		if strings.Contains(s.Error, "oops") && !s.OK && s.Fix != "" {
			red[s.Name] = true
		}
	}
	if len(red) != 2 || !red["overlay"] || !red["drains"] {
		t.Errorf("red: %v, want overlay and drains", red)
	}
}

// TestNodefilesAreValid: what a Nodefile may say, a record may hold.
func TestNodefilesAreValid(t *testing.T) {
	files, err := filepath.Glob("../../config/testdata/*.nodefile")
	if err != nil || len(files) == 0 {
		t.Fatalf("no Nodefiles: %v", err)
	}
	n := newTestNode(t)
	tried := 0
	for _, name := range files {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		cfg, err := config.Parse(name, bytes.NewReader(text), config.Env{Hostname: "node1"})
		if err != nil {
			continue // an example of faults, or one that wants a certain host
		}
		tried++
		if err := n.declarer.Declare(t.Context(), cfg); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	if tried < 5 {
		t.Errorf("only %d of %d Nodefiles parse", tried, len(files))
	}
}
