package names

import (
	"fmt"
	"net"
	"net/http"
	"sync/atomic"
	"syscall"
	"testing"

	"nodenet/internal/base/netns"
	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestBlocklist follows one subscription on two nodes: download, refresh, an error page, and an offline restart.
func TestBlocklist(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2})
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	var list atomic.Pointer[string]
	list.Store(new("www.example.com##.banner\n||ads.example.com^\n"))
	web := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, *list.Load())
	})}
	defer web.Close()
	must(netns.In(s.Lab.Node(1).Netns, func() error {
		l, err := net.Listen("tcp", "192.168.1.11:8080")
		if err == nil {
			go func() { _ = web.Serve(l) }()
		}
		return err
	}))
	const dig, blocked = "dig @192.168.1.12 www.example.com", `IN\s+A\s+0\.0\.0\.0`
	s.Run("node1", "nodectl dns blocklist add http://ann:secret@192.168.1.11:8080/?key=secret --name ads")
	s.Reject(s.Until("node2", "nodectl dns blocklist ls", `ads +block +- +1 +1 +\w+ +24h +ok`,
		`1 line skipped: cosmetic rule \(first at line 1\)`), "secret")
	s.Reject(s.Run("node1", dig), blocked)

	list.Store(new("ads.example.com\nexample.com\n"))
	s.Want(s.Run("node1", "nodectl dns blocklist refresh"), `node1 +ads +2 +0 +ok`, `node2 +ads +2 +0 +ok`)
	s.Want(s.Run("node1", dig), blocked, `EDE: 15 \(Blocked\): \(list ads\)`)
	s.Want(s.Fail("node1", "nodectl dns blocklist refresh adz"), `no blocklist "adz"`)

	// node1 has no lease, so only the neighbor table has its MAC.
	mac := s.Match(s.Run("node2", "ip neigh show 192.168.1.11"), `lladdr (\S+)`)
	s.Run("node2", "nodectl dns group add kids "+mac)
	s.Want(s.Run("node2", "nodectl dns trace www.example.com --from 192.168.1.11"),
		`blocked .*list ads, line 2: example\.com; client in kids`)

	list.Store(new("<html>Please log in</html>"))
	s.Want(s.Fail("node1", "nodectl dns blocklist refresh ads"), `node2 +ads +2 +0 +stale +it is an HTML page`)
	s.Want(s.Run("node2", "nodectl status"), "list ads: it is an HTML page")

	must(web.Close())
	s.Want(s.Run("node1", "nodectl dns blocklist add http://192.168.1.11:8080/ --name more"),
		"list more is not in force yet: download failed: .*refused")
	must(s.Lab.Kill(t.Context(), "node2", syscall.SIGKILL))
	must(s.Lab.Start(t.Context(), "node2"))
	s.Want(s.Until("node2", dig+" +timeout=1", "status: NOERROR"), blocked)
}
