// Package ingress measures the way of web requests beside nginx, haproxy and Caddy.
package ingress

import (
	"bufio"
	"bytes"
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/ingress"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/needs"
	"nodenet/test/scenario"
)

var (
	figures = flag.Bool("figures", false, "measure")
	debian  = flag.Bool("debian", false, "measure in a virtual machine, where root may open enough files")
)

const (
	each    = 2 * time.Second // of load on one proxy in one round
	clients = 32
)

// sockets is how many idle WebSockets there are: 10000, or what the limit for open files leaves
// to a proxy, which needs two for each. Not everywhere may root raise it.
var sockets = func() int {
	files := syscall.Rlimit{Cur: 1 << 15, Max: 1 << 15}
	if syscall.Setrlimit(syscall.RLIMIT_NOFILE, &files) != nil {
		syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files)
	}
	return int(min(10000, files.Cur*3/8))
}()

// role makes this program one of the servers: backend, or the ingress in front of it.
const role = "NODENET_BENCH_ROLE"

func TestMain(m *testing.M) {
	port := func(name string) uint16 { n, _ := strconv.Atoi(os.Getenv(name)); return uint16(n) }
	switch os.Getenv(role) {
	case "backend":
		ln, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port("PORT")))
		for err == nil {
			var c net.Conn
			if c, err = ln.Accept(); err == nil {
				go answer(c)
			}
		}
		log.Fatal(err)
	case "ours":
		s := ingress.New(ingress.Options{HTTP: port("PORT")})
		s.Set(viewOf(1, port("BACKEND")))
		s.Run(context.Background())
	default:
		if flag.Parse(); *debian {
			os.Setenv("NODENET_VM_MEMORY", "6G")
			scenario.MainVM(m)
		}
		os.Exit(m.Run())
	}
}

// viewOf has a route for all requests to backends at ports of this host.
func viewOf(rev uint64, ports ...uint16) *state.View {
	web := &state.ServiceView{Service: spec.Service{Name: "web", Namespace: "default", Ports: []spec.ServicePort{{Protocol: "tcp", Port: 80}}}}
	for _, p := range ports {
		web.Backends = append(web.Backends, state.BackendOf{Addr: netip.MustParseAddr("127.0.0.1"), Targets: []uint16{p}, Ready: true})
	}
	return state.NewView(state.View{Rev: rev, Ingress: []*spec.IngressRoute{{Path: "/", Service: "web.default"}}}, nil, []*state.ServiceView{web})
}

const small = "hello, this is a small answer"

// answer gives small answers, or begins a WebSocket. It makes no garbage, whose collection would delay requests.
func answer(c net.Conn) {
	defer c.Close()
	posted := false // the answer waits for the body's one line
	out := number(fmt.Sprintf("HTTP/1.1 200 OK\r\nDate: %s\r\nEtag: \"#\"\r\nContent-Length: %d\r\n"+
		"Content-Type: text/plain; charset=utf-8\r\n\r\n%s", time.Now().UTC().Format(http.TimeFormat), len(small), small))
	for lines := bufio.NewScanner(c); lines.Scan(); {
		if bytes.EqualFold(lines.Bytes(), []byte("Upgrade: websocket")) { // with the key of RFC 6455
			out = number("HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n" +
				"Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZbK+xOo0=\r\n\r\n")
		} else if bytes.HasPrefix(lines.Bytes(), []byte("POST ")) {
			posted = true
		} else if len(lines.Bytes()) == 0 && !posted || bytes.HasPrefix(lines.Bytes(), []byte("stars=")) {
			posted = false
			c.Write(out())
		}
	}
}

// number returns a message each time it is called, with the next number in the place of a #. A proxy thus gains
// no more from repeated lines than it does with real clients.
func number(text string) func() []byte {
	before, after, found := strings.Cut(text, "#")
	b, n := []byte(before), int64(1e6)
	return func() []byte {
		if n++; found {
			b = append(strconv.AppendInt(b[:len(before)], n, 10), after...)
		}
		return b
	}
}

// proxy is a program that leads requests to the backend.
type proxy struct {
	name  string
	port  int
	cmd   *exec.Cmd
	rates []float64 // requests a CPU-second, by round
	most  []float64 // requests a second

	latency // at half load
}

// servers starts the backend, nodenet and the other proxies, at ports that Linux gives to no connection.
func servers(t *testing.T, names ...string) (backend *proxy, proxies []*proxy) {
	if !*figures {
		needs.Target(t, "bench-ingress")
	}
	dir, self := t.TempDir(), os.Args[0]
	backend = start(t, "backend", 15400, nil, []string{role + "=backend"}, self)
	b := backend.port
	file := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		return path
	}
	proxies = []*proxy{start(t, "nodenet", 15401, nil, []string{role + "=ours", fmt.Sprintf("BACKEND=%d", b)}, self)}
	others := map[string][]string{
		"nginx": {"nginx", "-p", dir, "-c", file("nginx.conf", fmt.Sprintf(`daemon off; master_process off; pid nginx.pid; error_log stderr crit;
events { worker_connections %d; }
http { access_log off; keepalive_requests 1000000000;
upstream b { server 127.0.0.1:%d; keepalive 64; keepalive_requests 1000000000; }
map $http_upgrade $c { default upgrade; "" ""; }
server { listen 127.0.0.1:15402; location / { proxy_pass http://b; proxy_http_version 1.1; proxy_read_timeout 1h;
proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection $c; proxy_set_header X-Forwarded-For $remote_addr; } } }
`, 2*sockets+1000, b))},
		"haproxy": {"haproxy", "-db", "-f", file("haproxy.cfg", fmt.Sprintf("global\n nbthread 1\n maxconn %d\ndefaults\n mode http\n timeout connect 5s\n timeout client 1h\n"+
			" timeout server 1h\n option forwardfor\nlisten x\n bind 127.0.0.1:15403\n server b 127.0.0.1:%d\n", sockets+500, b))},
		"caddy": {"caddy", "run", "--adapter", "caddyfile", "--config", file("Caddyfile", fmt.Sprintf("{\n admin off\n auto_https off\n log {\n level ERROR\n }\n}\n"+
			"http://:15404 {\n bind 127.0.0.1\n reverse_proxy 127.0.0.1:%d {\n"+
			" transport http {\n dial_timeout 1m\n }\n }\n}\n", b))}, // an emulated machine can take more than its 3 s
	}
	for i, name := range []string{"nginx", "haproxy", "caddy"} {
		if !slices.Contains(names, name) {
			continue
		}
		if _, err := exec.LookPath(name); err != nil {
			t.Logf("%s is left out: %v", name, err)
			continue
		}
		proxies = append(proxies, start(t, name, 15402+i, []string{"HOME=" + dir}, nil, others[name]...))
	}
	return backend, proxies
}

// TestFiguresOfSockets: memory for WebSockets that nobody uses, in processes that have just started.
func TestFiguresOfSockets(t *testing.T) {
	names := []string{"nginx", "haproxy", "caddy"}
	if *debian {
		names = names[2:]
	}
	_, proxies := servers(t, names...)
	memory := map[string]float64{}
	for _, p := range proxies {
		memory[p.name] = idle(t, p)
		t.Logf("| %-8s | %5.1f KiB for each of %d idle WebSockets | %.2f × |", p.name, memory[p.name], sockets,
			memory["nodenet"]/memory[p.name])
		p.cmd.Process.Kill() // the next one needs its memory
	}
}

// pin gives the proxies one core, and clients and backend the others.
func pin(t *testing.T, backend *proxy, proxies []*proxy) {
	var all, one unix.CPUSet
	if err := unix.SchedGetaffinity(0, &all); err != nil || all.Count() < 2 {
		t.Fatalf("want two cores: %d, %v", all.Count(), err)
	}
	rest := all
	for cpu := 0; one.Count() == 0; cpu++ {
		if rest.Clear(cpu); all.IsSet(cpu) {
			one.Set(cpu)
		}
	}
	set := func(pid int, cpus *unix.CPUSet) {
		threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
		for _, thread := range threads {
			id, _ := strconv.Atoi(thread.Name())
			unix.Setpriority(unix.PRIO_PROCESS, id, -20) // if allowed: other work on the machine waits
			if err := unix.SchedSetaffinity(id, cpus); err != nil && err != unix.ESRCH {
				t.Fatal(err)
			}
		}
	}
	for _, p := range proxies {
		set(p.cmd.Process.Pid, &one)
	}
	set(backend.cmd.Process.Pid, &rest)
	set(os.Getpid(), &rest)
	t.Cleanup(func() { set(os.Getpid(), &all) })
}

// TestFigures: small answers to requests without a body.
func TestFigures(t *testing.T) { compare(t, get, 7) }

// TestFiguresOfPosts: requests with a body take the way through net/http.
func TestFiguresOfPosts(t *testing.T) { compare(t, post, 5) }

// compare lets the proxies take turns on one core, so that what else the machine does concerns all. Ours is the first.
func compare(t *testing.T, request string, rounds int) {
	backend, proxies := servers(t, "nginx", "haproxy", "caddy")
	pin(t, backend, proxies)
	for _, p := range proxies {
		load(t, p.port, request) // warms up
	}
	for range rounds {
		for _, p := range proxies {
			before := p.cpu(t)
			n := float64(load(t, p.port, request))
			p.rates, p.most = append(p.rates, n/(p.cpu(t)-before)), append(p.most, n/each.Seconds())
			half := n / each.Seconds() / 2 // of this moment: a shared machine's speed changes within a minute
			p.measure(t, backend, request, half)
		}
	}
	ours := proxies[0]
	method := strings.Fields(request)[0]
	t.Logf("| %-8s | requests a CPU-second | nodenet's ratio | half load, a second |", method)
	for _, p := range proxies {
		t.Logf("| %-8s | %21.0f | %13.2f × | %19.0f |", p.name, median(p.rates), median(ours.rates)/median(p.rates), median(p.most)/2)
	}
	t.Logf("| %-8s | ms added, median |  99 %% |  its quartiles | 99 %% without proxy | ms stolen a second |", method)
	for _, p := range proxies {
		t.Logf("| %-8s | %s |", p.name, p.columns())
	}
}

func median(list []float64) float64 {
	return slices.Sorted(slices.Values(list))[len(list)/2]
}

// start runs a server on one core until the end of the test.
func start(t *testing.T, name string, port int, env, more []string, argv ...string) *proxy {
	t.Helper()
	p := &proxy{name: name, port: port, cmd: exec.Command(argv[0], argv[1:]...)}
	p.cmd.Env = slices.Concat(os.Environ(), []string{"GOMAXPROCS=1", fmt.Sprintf("PORT=%d", port)}, env, more)
	p.cmd.Stderr = os.Stderr
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.cmd.Process.Kill(); p.cmd.Wait() })
	for deadline := time.Now().Add(2 * time.Minute); ; time.Sleep(20 * time.Millisecond) {
		c, err := net.Dial("tcp", p.addr())
		if err == nil {
			c.Close()
			return p
		}
		if time.Now().After(deadline) {
			t.Fatalf("%s: %v", name, err)
		}
	}
}

func (p *proxy) addr() string { return fmt.Sprintf("127.0.0.1:%d", p.port) }

// cpu is the time that the process has used, in seconds.
func (p *proxy) cpu(t *testing.T) float64 {
	tasks, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", p.cmd.Process.Pid))
	if err != nil || len(tasks) == 0 {
		t.Fatalf("%s has ended: %v", p.name, err)
	}
	var ns int64
	for _, task := range tasks {
		if b, err := os.ReadFile(task); err == nil {
			n, _ := strconv.ParseInt(strings.Fields(string(b))[0], 10, 64)
			ns += n
		}
	}
	return float64(ns) / 1e9
}

// The requests, see number.
const (
	head = " /photos/#.jpg?size=small HTTP/1.1\r\nHost: web.example.com\r\nUser-Agent: bench\r\nAccept: */*\r\n"
	get  = "GET" + head + "\r\n"
	post = "POST" + head + "Content-Length: 8\r\n\r\nstars=5\n"
)

// load sends requests over connections that stay, and returns how many were answered.
func load(t *testing.T, port int, request string) int64 {
	var n atomic.Int64
	var wg sync.WaitGroup
	end := time.Now().Add(each)
	for range clients {
		wg.Go(func() {
			c, err := net.Dial("tcp", fmt.Sprintf("127.0.0.1:%d", port))
			if err != nil {
				t.Error(err)
				return
			}
			defer c.Close()
			r, next := bufio.NewReader(c), number(request)
			for time.Now().Before(end) {
				c.Write(next())
				answer, err := http.ReadResponse(r, nil)
				if err != nil || answer.StatusCode != http.StatusOK {
					t.Errorf("port %d: %v, %v", port, answer, err)
					return
				}
				io.Copy(io.Discard, answer.Body)
				n.Add(1)
			}
		})
	}
	wg.Wait()
	return n.Load()
}

// idle returns how much memory a WebSocket takes that nobody uses.
func idle(t *testing.T, p *proxy) float64 {
	before := p.resident(t)
	for i := range sockets {
		// Addresses of their own: a pair of addresses has 28000 ports.
		from := &net.TCPAddr{IP: net.IPv4(127, 0, 1, byte(i%4+1))}
		c, err := (&net.Dialer{LocalAddr: from}).Dial("tcp", p.addr())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		io.WriteString(c, "GET / HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"+
			"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n")
		if answer, err := http.ReadResponse(bufio.NewReaderSize(c, 512), nil); err != nil || answer.StatusCode != http.StatusSwitchingProtocols {
			t.Fatalf("%s: %v, %v", p.name, answer, err)
		}
	}
	return float64(p.resident(t)-before) / float64(sockets)
}

// resident is the memory of the process in KiB.
func (p *proxy) resident(t *testing.T) int {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.cmd.Process.Pid))
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(b), "VmRSS:")
	n, _ := strconv.Atoi(strings.Fields(rest)[0])
	return n
}
