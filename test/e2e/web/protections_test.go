package web

import (
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestProtectionsStay changes a route and its service in each way, and asks as a client that they keep out.
func TestProtectionsStay(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1})
	s.Workload(1, "wiki", "--label app=wiki").Serve(80)
	client := s.Host("client", "192.168.1.2")
	gets := func(status string) {
		t.Helper()
		s.Until(scenario.Machine, "ip netns exec "+client.Name+
			" curl -s -m 3 -o /dev/null -w %{http_code} -H 'Host: wiki.example.com' http://192.168.1.11/", "^"+status+"$")
	}
	const (
		addService = "nodectl service add wiki --port 80 --select app=wiki --node-port 30080"
		addRoute   = "nodectl ingress add wiki.example.com wiki --allow-http"
	)
	s.Run("node1", addService+" --source 192.0.2.0/24")
	s.Run("node1", addRoute)
	gets("403")
	s.Want(s.Fail("node1", addService+" --check tcp"), "--drop source")
	s.Run("node1", "nodectl service set wiki --check tcp --check-interval 5s")
	s.Want(s.Run("node1", "nodectl service show wiki"), `check +tcp, interval 5s`, `source +192\.0\.2\.0/24`)
	s.Want(s.Run("node1", "nodectl ingress ls"), `restricted by source$`)
	gets("403")
	s.Run("node1", addService+" --drop source")
	gets("200")

	t.Log("a file that is older than a command")
	s.File("wiki.conf", "owner wiki\ningress wiki.example.com wiki {\nallow_http\ncompress\n}\n")
	s.Run("node1", "nodectl apply -f wiki.conf")
	s.Run("node1", "nodectl ingress set wiki.example.com --client 192.0.2.0/24")
	s.Want(s.Fail("node1", "nodectl diff -f wiki.conf"), `^- +client 192\.0\.2\.0/24 +# drops protection: client$`)
	s.Want(s.Fail("node1", "nodectl apply -f wiki.conf"), "--drop client")
	gets("403")
	s.Want(s.Run("node1", "nodectl apply -f wiki.conf --drop client"), `^changed .* # drops protection: client$`)
	gets("200")
	s.Until("node1", "nodectl events --kind protection", "service wiki.default: no longer protected by source",
		"ingress wiki.example.com: no longer protected by client")
}
