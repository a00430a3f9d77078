// Package ingress measures idle WebSockets beside nginx, haproxy and Caddy, and changes of backends.
package ingress

import (
	"bufio"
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
	"syscall"
	"testing"
	"time"

	"nodenet/ingress"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

var (
	figures = flag.Bool("figures", false, "measure")
	debian  = flag.Bool("debian", false, "measure in a virtual machine, where root may open enough files")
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
		s := ingress.New(ingress.Options{Settings: ingress.Settings{HTTP: port("PORT")}})
		s.Set(1, new(ingress.Planner).Plan(viewOf(1, port("BACKEND"))))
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

// answer begins a WebSocket, with the key of RFC 6455.
func answer(c net.Conn) {
	defer c.Close()
	for lines := bufio.NewScanner(c); lines.Scan(); {
		if len(lines.Bytes()) == 0 {
			_, _ = io.WriteString(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"+
				"Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZbK+xOo0=\r\n\r\n")
		}
	}
}

// proxy is a program that leads requests to the backend.
type proxy struct {
	name string
	port int
	cmd  *exec.Cmd
}

// servers starts the backend, nodenet and the other proxies, at ports that Linux gives to no connection.
func servers(t *testing.T, names ...string) (proxies []*proxy) {
	if !*figures {
		needs.Target(t, "bench-ingress-scale")
	}
	dir, self := t.TempDir(), os.Args[0]
	backend := start(t, "backend", 15400, nil, []string{role + "=backend"}, self)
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
	return proxies
}

// TestFiguresOfSockets: memory for WebSockets that nobody uses, in processes that have just started.
func TestFiguresOfSockets(t *testing.T) {
	names := []string{"nginx", "haproxy", "caddy"}
	if *debian {
		names = names[2:]
	}
	proxies := servers(t, names...)
	memory := map[string]float64{}
	for _, p := range proxies {
		memory[p.name] = idle(t, p)
		t.Logf("| %-8s | %5.1f KiB for each of %d idle WebSockets | %.2f × |", p.name, memory[p.name], sockets,
			memory["nodenet"]/memory[p.name])
		p.cmd.Process.Kill() // the next one needs its memory
	}
}

// percentile returns the value that a part of the list does not exceed.
func percentile(list []float64, part float64) float64 {
	return slices.Sorted(slices.Values(list))[int(part*float64(len(list)-1))]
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
