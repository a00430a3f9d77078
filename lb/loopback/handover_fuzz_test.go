package loopback

import (
	"math/rand/v2"
	"net/netip"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/base/fdstore"
	"nodenet/test/harness/memstore"
)

// FuzzHandover: whatever the previous process left as its list of connections,
// the next one serves its port, closes what it cannot use and keeps nothing of it.
func FuzzHandover(f *testing.F) {
	for _, s := range []string{
		`{"Version":1,"Conns":[{"ID":0,"At":"127.0.0.1:80","To":"127.0.0.1:81","Up":"aGVsbG8="}]}`,
		`{"Version":1,"Conns":[{"ID":0,"New":true},{"ID":0},{"ID":-1,"At":"[::1]:0"}]}`,
		`{"Version":2}`, `{"Version":1,"Conns":null}`, `[]`, ``,
	} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, list []byte) {
		k := memstore.New(t)
		left := k.Next("lb-")
		fd, err := unix.MemfdCreate(connsName, unix.MFD_CLOEXEC)
		if err != nil {
			t.Fatal(err)
		}
		file := os.NewFile(uintptr(fd), connsName)
		defer file.Close()
		if _, err := file.Write(list); err != nil {
			t.Fatal(err)
		}
		ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			t.Fatal(err)
		}
		far, near := os.NewFile(uintptr(ends[0]), "far"), os.NewFile(uintptr(ends[1]), "near")
		defer far.Close()
		for name, f := range map[string]*os.File{connsName: file, "conn-0-client": near, "conn-0-target": near} {
			if err := left.Keep(name, f); err != nil {
				t.Fatal(err)
			}
		}
		near.Close()

		// An address of its own: other workers look for free ports too.
		at := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, byte(rand.Int()), byte(rand.Int()), byte(rand.Int())}), 8080)
		l := begin(t, k, nil, published("tcp", at, echoServer(t)))
		ask(t, dial(t, "tcp4", at), "hello")
		l.Tend(time.Now())
		l.Tend(time.Now().Add(fdstore.Grace))
		if names := k.Names(); len(names) != 1 {
			t.Errorf("kept: %q, want the port alone", names)
		}
	})
}
