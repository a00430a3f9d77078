package web

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// loadEnv makes this program clients, who ask these URLs until they are stopped.
const loadEnv = "NODENET_WEB_LOAD"

// pauseEnv is how long each of them waits between two requests.
const pauseEnv = "NODENET_WEB_PAUSE"

// oneRequest at the end of a URL makes them open a new connection each time.
const oneRequest = "once"

// TestNothingIsLost: clients ask two nodes without a pause. None of their requests fails while
// Nodefiles are read again, routes change, and a backend drains, ends and comes back.
func TestNothingIsLost(t *testing.T) {
	const pods, route = "network pods 10.244.0.0/16 {\n    masquerade\n}\n", "ingress / web\n"
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: pods + route})
	reload := func(blocks, want string) {
		t.Helper()
		for i := range 2 {
			node := s.Lab.Node(i + 1)
			file := filepath.Join(node.Dir, "Nodefile")
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			rest, _, _ := strings.Cut(string(text), "ingress ")
			if err := os.WriteFile(file, []byte(rest+blocks), 0o644); err != nil {
				t.Fatal(err)
			}
			if err := unix.Kill(node.Proc.PID, unix.SIGHUP); err != nil {
				t.Fatal(err)
			}
		}
		for _, node := range []string{"node1", "node2"} {
			s.Until(node, "nodectl ingress ls", want)
		}
	}
	web := "--label nodenet.io/service=web:8080"
	a, b := s.Workload(1, "a", web), s.Workload(2, "b", web)
	server := a.Serve(8080)
	b.Serve(8080)
	for _, node := range []string{"node1", "node2"} {
		s.Until(node, "nodectl ingress ls", `^/ +web\.default +2/2`)
	}
	load := s.Start("outside", "env '"+loadEnv+"=http://192.168.1.11/ http://192.168.1.12/x' "+os.Args[0])
	s.Eventually("answers", time.Minute, func() error { return contains(load.Output(), "saw") })

	reload(route+"ingress /x web {\n    response_header X-New yes\n}\n", `^/x +web`)
	s.Run("node1", "nodectl ingress add /x/y web")
	reload("ingress / web {\n    strip_prefix\n}\ningress photos.example.com web\n", `^photos\.example\.com +web`)
	s.Gone("node2", "nodectl ingress ls", `^/x `)
	s.Run("node2", "nodectl ingress rm /x/y")

	s.Want(s.Run("node2", "nodectl service drain web a"), `^no connections left`)
	server.Stop()
	a.Serve(8080)
	s.Want(s.Run("node2", "nodectl service drain web a --undo"), `web`)
	s.Until("node2", "nodectl ingress ls", `^/ +web\.default +2/2`)

	out := load.Stop()
	s.Want(out, `^[1-9]\d* requests, 0 failed$`)
}

// TestVanishedBackend: a backend's machine loses its network. GETs that it has are answered by another backend.
func TestVanishedBackend(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: "network pods 10.244.0.0/16 {\n    masquerade\n}\ningress / web\n"})
	web := "--label nodenet.io/service=web:8080"
	a, b := s.Workload(1, "a", web), s.Workload(2, "b", web)
	a.Serve(8080)
	b.Serve(8080)
	s.Until("node1", "nodectl ingress ls", `^/ +web\.default +2/2`)
	load := s.Start("outside", "env '"+loadEnv+"=http://192.168.1.11/' "+os.Args[0]+" GET")
	s.Eventually("answers", time.Minute, func() error { return contains(load.Output(), "saw") })
	b.Run("ip link set eth0 down")
	s.Want(load.Stop(), `^[1-9]\d* requests, 0 failed$`)
}

// TestVanishedUpload: a request that cannot be sent twice gets an error when its backend's machine has lost its
// network, and does not wait for Linux to give up.
func TestVanishedUpload(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1, Nodefile: "network pods 10.244.0.0/16 {\n    masquerade\n}\ningress / web\n"})
	a := s.Workload(1, "a", "--label nodenet.io/service=web:8080")
	a.Serve(8080)
	const post = "curl -sS -m 120 -d hello http://192.168.1.11/"
	s.Until("outside", post, `^a saw`) // its connection to the backend stays
	a.Run("nft add table inet cut ; add chain inet cut in { type filter hook input priority 0 ; policy drop ; }")
	s.Want(s.Run("outside", post), `^Bad Gateway`)
}

func contains(text, part string) error {
	if !strings.Contains(text, part) {
		return fmt.Errorf("no %q in %q", part, text)
	}
	return nil
}

// ask is what the clients do. They print the first answer, and each that is wrong.
func ask(urls []string) {
	ctx, stop := signal.NotifyContext(context.Background(), unix.SIGTERM)
	defer stop()
	var all, failed atomic.Int64
	var clients sync.WaitGroup
	pause, _ := time.ParseDuration(os.Getenv(pauseEnv)) // none if it is not set
	for i := range 8 {
		method := "GET"
		if i >= 4 && len(os.Args) == 1 { // those may not be sent twice
			method = "POST"
		}
		clients.Go(func() {
			client := &http.Client{Transport: &http.Transport{}}
			for ; ctx.Err() == nil; time.Sleep(pause) {
				text, err := once(client, method, urls[i%len(urls)])
				if err != nil {
					failed.Add(1)
					fmt.Println(time.Now().Format("05.000"), method, urls[i%len(urls)], err)
				} else if all.Add(1) == 1 {
					fmt.Print(text)
				}
			}
		})
	}
	clients.Wait()
	fmt.Printf("%d requests, %d failed\n", all.Load()+failed.Load(), failed.Load())
	os.Exit(0)
}

func once(client *http.Client, method, url string) (string, error) {
	var body io.Reader
	if method == http.MethodPost {
		body = strings.NewReader("hello")
	}
	r, err := http.NewRequest(method, url, body)
	if err != nil {
		return "", err
	}
	r.Close = strings.HasSuffix(url, oneRequest)
	answer, err := client.Do(r)
	if err != nil {
		return "", err
	}
	defer answer.Body.Close()
	b, err := io.ReadAll(answer.Body)
	if err == nil && answer.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s %s", answer.Status, b)
	}
	return string(b), err
}
