package process

import (
	"encoding/binary"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	"github.com/fxamacker/cbor/v2"
	"golang.org/x/sys/unix"

	"nodenet/ingress"
	"nodenet/spec"
)

// TestPlanOfLaterRelease pins the names on the wire. A route with an unknown setting is closed, and no other.
func TestPlanOfLaterRelease(t *testing.T) {
	type named = map[string]any
	backends := [][]named{{{"Addr": netip.MustParseAddrPort("10.0.0.1:80"), "Weight": 2}}}
	data, err := cbor.Marshal(named{"Later": 1, "Routes": []named{
		{"Declared": map[int]any{1: "a.test", 2: "/"}, "Backends": backends, "Later": 1},
		{"Declared": map[int]any{1: "b.test", 2: "/admin", 35: true, 37: true, 999: "restriction"}, "Backends": backends},
	}})
	must(t, err)
	p, err := decodePlan(data)
	must(t, err)
	if r := p.Routes[0]; r.Host != "a.test" || len(r.Backends) != 1 || r.Backends[0][0].Weight != 2 || r.Backends[0][0].Addr.Port() != 80 {
		t.Errorf("known route: %+v", r)
	}
	if r := p.Routes[1]; r.Key() != "b.test/admin" || len(r.Backends) != 0 || r.Why == "" || !r.Private || !r.StringPrefix {
		t.Errorf("route with a new setting: %+v", r)
	}
}

func TestOnlyCertificatesOfRoutes(t *testing.T) {
	is := newIssuer(ingress.Options{Certificates: &signer{}})
	own := []netip.Addr{netip.MustParseAddr("127.0.0.1")}
	plan := &ingress.Plan{Routes: []ingress.Route{{IngressRoute: &spec.IngressRoute{Host: "a.test"}}}}
	want(t, "at first", len(is.changes(t.Context(), plan, own)), 2)
	want(t, "again", len(is.changes(t.Context(), plan, own)), 0)
	for s, given := range map[subject]bool{
		{Host: "a.test"}:                        true,
		{At: netip.MustParseAddr("127.0.0.2")}:  true,
		{Host: "bank.test"}:                     false,
		{At: netip.MustParseAddr("192.0.2.77")}: false,
		{}:                                      false,
		{Host: "a.test", Certificate: "/etc/other.pem", CertificateKey: "/etc/other.key"}: false,
	} {
		if _, err := is.get(t.Context(), s); (err == nil) != given {
			t.Errorf("%+v: %v", s, err)
		}
	}
}

// TestBadFrames: they end the connection, and nothing else.
func TestBadFrames(t *testing.T) {
	framed := func(body []byte) []byte {
		return append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...)
	}
	noSocket, err := cbor.Marshal(frame{Ports: []uint16{80}})
	must(t, err)
	for name, data := range map[string][]byte{
		"too long": {0xff, 0xff, 0xff, 0xff}, "no CBOR": framed([]byte{0xff}), "a port without a socket": framed(noSocket),
	} {
		fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
		must(t, err)
		ours, theirs := os.NewFile(uintptr(fds[0]), name), os.NewFile(uintptr(fds[1]), name)
		conn, err := net.FileConn(ours)
		must(t, err)
		_, err = theirs.Write(data)
		must(t, err)
		w := newWire(conn.(*net.UnixConn), mostToDaemon, nil)
		w.run()
		if _, err := call[nothing](t.Context(), w, callMetrics, nothing{}, nil); err == nil {
			t.Errorf("%s: the wire goes on", name)
		}
		ours.Close()
		theirs.Close()
	}
}

func TestInstalledProgram(t *testing.T) {
	path := filepath.Join(t.TempDir(), "nodectl")
	install := func(program string) {
		must(t, os.Symlink(program, path+".new"))
		must(t, os.Rename(path+".new", path))
	}
	p, err := ThisProgram("-c", "exit 2")
	must(t, err)
	install(p.path)
	p.path = path
	state := func() [2]bool { return [2]bool{p.Replaced(), p.LacksEntry(t.Context())} }
	want(t, "the same", state(), [2]bool{false, false})
	install("/bin/true")
	want(t, "a later release", state(), [2]bool{true, false})
	install("/bin/sh")
	want(t, "an earlier release", state(), [2]bool{true, true})
	must(t, os.Remove(path))
	want(t, "none", state(), [2]bool{false, false})
}
