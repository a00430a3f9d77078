package attach

import (
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
	"nodenet/test/harness/needs"
)

// TestEveryModeTakesEveryOption: name, aliases, namespace, labels and ports
// reach the endpoint, whichever way it gets its address.
func TestEveryModeTakesEveryOption(t *testing.T) {
	for _, kind := range []string{state.EndpointAttach, state.EndpointCNI} {
		for mode, addrs := range map[string]string{
			spec.ModeBridge: "10.244.0.9 fd00:10:244::9", spec.ModeIPAM: "10.244.0.9 fd00:10:244::9", spec.ModeDHCP: "10.244.0.9", spec.ModeHost: "192.0.2.11", spec.ModeNone: "",
		} {
			t.Run(kind+" "+mode, func(t *testing.T) {
				n := newNode(t)
				r := request("c1", "pods", mode)
				if mode == spec.ModeBridge || mode == spec.ModeIPAM {
					r = request("c1", "pods", mode, "10.244.0.9")
				}
				r.Kind, r.Name, r.Aliases, r.Namespace = kind, "db", []string{"mysql"}, "apps"
				r.Labels, r.Ports = map[string]string{"app": "db"}, []spec.Port{{Name: "sql", Port: 3306}}
				ep, err := n.reserved(t, r)
				if err != nil {
					t.Fatal(err)
				}
				if mode == spec.ModeDHCP {
					n.lease(t, ep.MAC, addrs, 1)
				}
				got := n.workload(t, "db")
				want := []any{addrs, "apps", []string{"mysql"}, map[string]string{"app": "db"}, []spec.Port{{Name: "sql", Protocol: "tcp", Port: 3306}}}
				if d := cmp.Diff(want, []any{strings.Join(texts(got.Addrs), " "), got.Namespace, got.Aliases, got.Labels, got.Ports}); d != "" {
					t.Errorf("(-want +got)\n%s", d)
				}
				if all := n.Store.Snapshot().View().NumEndpoints(); all != 1 {
					t.Errorf("%d endpoints for one workload", all)
				}
			})
		}
	}
}

// TestOptionsThatAModeHasNoUseFor are refused and not dropped in silence.
func TestOptionsThatAModeHasNoUseFor(t *testing.T) {
	for mode, refused := range map[string][]string{
		spec.ModeDHCP: {"address", "IPv6 address"},
		spec.ModeHost: {"address", "IPv6 address", "MAC"},
		spec.ModeNone: {"address", "IPv6 address", "MAC", "published port"},
	} {
		for _, option := range refused {
			t.Run(mode+" "+option, func(t *testing.T) {
				r := request("x", "pods", mode)
				r.Netns = "/proc/self/ns/net"
				switch i := &r.Interfaces[0]; option {
				case "address":
					i.Addrs = []spec.InterfaceAddr{spec.Wanted(netip.MustParseAddr("10.244.0.9"))}
				case "IPv6 address":
					i.Addrs = []spec.InterfaceAddr{spec.Wanted(netip.MustParseAddr("fd00:10:244::9"))}
				case "MAC":
					i.MAC = "02:00:00:00:00:01"
				default:
					r.Publish = []spec.Publish{{HostPort: 8080, Port: 80}}
				}
				if _, err := newNode(t).Attach(t.Context(), r); fake.Code(err) != api.CodeInvalid {
					t.Errorf("got %v, want code %s", err, api.CodeInvalid)
				}
			})
		}
	}
}

// TestLeaseOfAnAttachment: the lease is the attachment's address, and ends with it.
func TestLeaseOfAnAttachment(t *testing.T) {
	n := newNode(t)
	r := request("vm", "pods", spec.ModeDHCP)
	r.Name, r.Publish = "vm", []spec.Publish{{HostPort: 8080, Port: 80}}
	ep, err := n.reserved(t, r)
	if err != nil {
		t.Fatal(err)
	}
	ops, err := n.Ports.For(n.Store.Snapshot(), &ep, []spec.Publish{{HostPort: 8080, Port: 80}})
	if err != nil {
		t.Fatal(err)
	}
	n.env.Put(ops...)
	if e := n.workload(t, "vm"); e.Serving || len(n.Store.Snapshot().View().Publishes) != 0 {
		t.Errorf("in use without an address: %+v", e)
	}
	for i, addr := range []string{"10.244.0.9", "10.244.0.10"} { // a newer lease counts first
		n.lease(t, ep.MAC, addr, int64(i))
		p := n.Store.Snapshot().View().Publishes
		if e := n.workload(t, "vm"); !e.Serving || e.Addrs[0].String() != addr || len(p) != 1 || !contains(e.Addrs, p[0].Target) {
			t.Errorf("leased %s: %+v, published %+v", addr, e, p)
		}
	}
	n.lease(t, "02:00:00:00:00:99", "10.244.0.11", 1)
	if _, err := n.release(t.Context(), "vm/eth0"); err != nil {
		t.Fatal(err)
	}
	for e := range n.Store.Snapshot().View().Endpoints() {
		if e.MAC != "02:00:00:00:00:99" {
			t.Errorf("left behind: %+v", e)
		}
	}
}

func contains(list []netip.Addr, a netip.Addr) bool {
	return strings.Contains(fmt.Sprint(list), a.String())
}

// TestAttachmentsEndWithTheBoot: in every mode, and before anything is written.
func TestAttachmentsEndWithTheBoot(t *testing.T) {
	n := newNode(t)
	for _, mode := range []string{spec.ModeHost, spec.ModeIPAM, spec.ModeNone, spec.ModeDHCP} {
		n.env.Put(state.Put(state.Owner, state.KindEndpoint, mode, state.Endpoint{ID: mode, Name: mode, Network: "pods", Namespace: "default", Mode: mode, Boot: "before", Ready: true}))
	}
	if all := n.Store.Snapshot().View().NumEndpoints(); all != 0 {
		t.Errorf("%d endpoints of the boot before are shown", all)
	}
	r := request(spec.ModeIPAM, "pods", spec.ModeIPAM)
	r.Name = spec.ModeHost
	for range 2 {
		_, err := n.Attach(t.Context(), r)
		if err != nil && fake.Code(err) != api.CodeExists {
			t.Fatal(err)
		}
		if !n.attached(spec.ModeIPAM+"/eth0") || n.attached(spec.ModeHost) {
			t.Errorf("attached %v, what had its name %v", n.attached(spec.ModeIPAM+"/eth0"), n.attached(spec.ModeHost))
		}
	}
	if _, err := n.Attach(t.Context(), r); fake.Code(err) != api.CodeExists || !strings.Contains(err.Error(), "attached already") {
		t.Errorf("a live attachment was replaced: %v", err)
	}
	n.Reclaim(t.Context())
	if n.attached(spec.ModeNone) || n.attached(spec.ModeDHCP) || !n.attached(spec.ModeIPAM+"/eth0") {
		t.Error("want the attachment of this boot, and no other")
	}
}

// TestAttachmentsEndWithTheNamespace: another program makes the link of these modes, so
// that no link of ours tells when a workload has ended without a detach.
func TestAttachmentsEndWithTheNamespace(t *testing.T) {
	needs.Root(t, "makes a network namespace")
	for _, mode := range []string{spec.ModeIPAM, spec.ModeNone} {
		t.Run(mode, func(t *testing.T) {
			process := exec.Command("sleep", "60")
			process.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
			if err := process.Start(); err != nil {
				t.Fatal(err)
			}
			end := func() { process.Process.Kill(); process.Wait() }
			defer end()
			n := newNode(t)
			r := request("box", "pods", mode)
			r.Netns = filepath.Join(t.TempDir(), "box")
			if err := os.Symlink(fmt.Sprintf("/proc/%d/ns/net", process.Process.Pid), r.Netns); err != nil {
				t.Fatal(err)
			}
			if _, err := n.Attach(t.Context(), r); err != nil {
				t.Fatal(err)
			}
			// Or the kernel may give its inode to a namespace of another test, whose processes would count.
			held, err := os.Open(r.Netns)
			if err != nil {
				t.Fatal(err)
			}
			defer held.Close()
			want := func(attached bool, when string) {
				t.Helper()
				n.Reclaim(t.Context())
				if got := n.Store.Snapshot().View().NumEndpoints() == 1; got != attached {
					t.Errorf("%s: attached %t, want %t", when, got, attached)
				}
			}
			want(true, "at first")
			if err := os.Remove(r.Netns); err != nil {
				t.Fatal(err)
			}
			want(true, "with a process that is left")
			end()
			want(false, "after the last process")
		})
	}
}
