package web

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/paired"
	"nodenet/test/harness/scenario"
)

// proxy is a program on node1 that leads https://a.test to the backend.
type proxy struct {
	name string
	port int
	pids []int
}

const (
	latencyRounds = 6
	pacedRate     = 1000 // requests a second while latency is measured; the same for all, and below each one's capacity
)

// kinds are the options of h2load for each kind of request, with 64 requests at once.
var kinds = []struct {
	name, options string
	clients       int
}{
	{"HTTP/2 GET", "-m 8", 8}, {"HTTP/2 POST", "-m 8 -d body", 8},
	{"HTTP/1.1 GET", "--h1", 64}, {"HTTP/1.1 POST", "--h1 -d body", 64},
}

// TestFiguresOfRequests: CPU and latency for requests and answers of 1 kB over TLS, through a node of a lab and through
// other proxies in its place. They take turns on one core, so that what else the machine does concerns all.
func TestFiguresOfRequests(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-ingress")
	}
	b := newBench(t)
	proxies := b.proxies()
	cpu, slowest := table{}, table{}
	for _, kind := range kinds {
		_, _ = paired.Run(len(proxies), 2*time.Minute, func(i int) (float64, error) { // load ends the test itself
			p := proxies[i]
			options := fmt.Sprintf("%s -c %d --connect-to 192.168.1.11:%d https://a.test/x", kind.options, kind.clients, p.port)
			var before float64
			n := b.load("outside", "-D 1s "+options, func() { before = p.cpu(t) })
			micros := (p.cpu(t) - before) / float64(n)
			cpu.add(kind.name, p.name, micros)
			if len(slowest[[2]string{kind.name, p.name}]) < latencyRounds {
				slowest.add(kind.name, p.name, b.slowest("outside", options, kind.clients, p.pids))
			}
			return micros, nil
		})
	}
	cpu.log(t, "µs of CPU for a request", proxies)
	slowest.log(t, "ms, 99th percentile", proxies)
	t.Logf("| the same without a proxy or TLS | %.1f |", b.slowest("node1", "--h1 -c 64 http://"+b.backend, 64, nil))
}

// bench is a lab with one node and nginx as its backend.
type bench struct {
	*scenario.Scenario
	t           *testing.T
	backend     string // its address
	backendPids []int
	cores       [2]int // that of the proxies, and that of clients and backend
}

const nginxStart = "daemon off; master_process off; error_log stderr crit; events { worker_connections 4096; }\n"

func newBench(t *testing.T) *bench {
	var all unix.CPUSet
	if err := unix.SchedGetaffinity(0, &all); err != nil || all.Count() < 2 {
		t.Fatalf("want two cores: %d, %v", all.Count(), err)
	}
	b := &bench{Scenario: scenario.Up(t, lab.Options{Nodes: 1}), t: t}
	for core, found := 0, 0; found < len(b.cores); core++ {
		if all.IsSet(core) {
			b.cores[found] = core
			found++
		}
	}
	body := strings.Repeat("x", 1000)
	b.File("body", body)
	b.File("backend.conf", nginxStart+"pid backend.pid; http { access_log off; keepalive_requests 1000000;\n"+
		"server { listen 80; return 200 "+body+"; } }")
	app := b.Workload(1, "app", "--label nodenet.io/service=app:80")
	app.Start(fmt.Sprintf("taskset -c %d nginx -p %s -c backend.conf", b.cores[1], b.Dir()))
	b.backend = b.Match(app.Run("ip -4 -o addr show scope global"), `inet ([\d.]+)`)
	b.Until("node1", "curl -sS http://"+b.backend, "xxx")
	b.backendPids = b.processes(app.Run("readlink /proc/self/ns/net"))
	b.Run("node1", "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout k.pem -out c.pem "+
		"-subj /CN=a.test -addext subjectAltName=DNS:a.test")
	return b
}

// proxies starts the others. Ours is the first, and is all processes of the node.
func (b *bench) proxies() (proxies []proxy) {
	files := b.Dir() + "/c.pem " + b.Dir() + "/k.pem"
	fill := strings.NewReplacer("BACKEND", b.backend, "DIR", b.Dir()).Replace
	b.File("routes.yml", fill("http:\n  routers: {a: {rule: \"Host(`a.test`)\", service: a, tls: {}}}\n"+
		"  services: {a: {loadBalancer: {servers: [{url: \"http://BACKEND\"}]}}}\n"+
		"tls: {certificates: [{certFile: DIR/c.pem, keyFile: DIR/k.pem}]}\n"))
	b.File("Caddyfile", fill("{\nadmin off\nauto_https off\nservers {\nprotocols h1 h2\n}\nlog {\nlevel FATAL\n}\n}\n"+
		"https://a.test:8442 {\ntls "+files+"\nreverse_proxy BACKEND:80 {\ntransport http {\n"+
		"keepalive_idle_conns_per_host 128\n}\n}\n}\n"))
	b.File("nginx.conf", fill(nginxStart+`pid nginx.pid; http { access_log off; keepalive_requests 1000000;
upstream u { server BACKEND; keepalive 128; keepalive_requests 1000000; }
server { listen 8443 ssl http2; ssl_certificate DIR/c.pem; ssl_certificate_key DIR/k.pem; ssl_protocols TLSv1.3;
location / { proxy_pass http://u; proxy_http_version 1.1; proxy_set_header Connection "";
proxy_set_header X-Forwarded-For $remote_addr; } } }`))
	b.Run("node1", "nodectl ingress add a.test app --certificate '"+files+"'")
	node, seen := b.Run("node1", "readlink /proc/self/ns/net"), []int(nil)
	for _, p := range []struct {
		name    string
		port    int
		command string
	}{
		{"nodenet", 443, ""},
		{"Traefik", 8441, "traefik --global.checknewversion=false --global.sendanonymoususage=false " +
			"--entrypoints.s.address=:8441 --providers.file.filename=routes.yml"},
		{"Caddy", 8442, "caddy run --config Caddyfile"},
		{"nginx", 8443, "nginx -p DIR -c nginx.conf"},
	} {
		if program, _, _ := strings.Cut(p.command, " "); program != "" {
			if _, err := exec.LookPath(program); err != nil {
				b.t.Logf("%s is left out: %v", p.name, err)
				continue
			}
			b.Start("node1", fill(fmt.Sprintf("env HOME=DIR taskset -c %d %s", b.cores[0], p.command)))
		}
		b.Until("outside", fmt.Sprintf("curl -sSk --connect-to ::192.168.1.11:%d https://a.test/x", p.port), "xxx")
		pids := slices.DeleteFunc(b.processes(node), func(pid int) bool { return slices.Contains(seen, pid) })
		var core unix.CPUSet
		core.Set(b.cores[0])
		for _, id := range threads(pids) {
			_ = unix.SchedSetaffinity(id, &core) // a thread may have ended
		}
		seen, proxies = append(seen, pids...), append(proxies, proxy{p.name, p.port, pids})
	}
	return proxies
}

// processes lists those of a network namespace.
func (b *bench) processes(namespace string) (pids []int) {
	links, _ := filepath.Glob("/proc/[0-9]*/ns/net")
	for _, link := range links {
		if to, _ := os.Readlink(link); to == strings.TrimSpace(namespace) {
			pid, _ := strconv.Atoi(strings.Split(link, "/")[2])
			pids = append(pids, pid)
		}
	}
	return pids
}

func threads(pids []int) (ids []int) {
	for _, pid := range pids {
		entries, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
		for _, e := range entries {
			id, _ := strconv.Atoi(e.Name())
			ids = append(ids, id)
		}
	}
	return ids
}

// cpu is the time that a proxy has used, in µs.
func (p proxy) cpu(t *testing.T) (sum float64) {
	for _, id := range threads(p.pids) {
		if text, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/schedstat", id)); err == nil {
			ns, _ := strconv.ParseFloat(strings.Fields(string(text))[0], 64)
			sum += ns / 1000
		}
	}
	if sum == 0 {
		t.Fatalf("%s has ended", p.name)
	}
	return sum
}

// load runs h2load after begin, and returns how many requests were answered. None may fail. In HTTP/1.1, h2load 1.52
// sometimes does not end when its time is over, and is then run again.
func (b *bench) load(where, options string, begin func()) int {
	var out string
	var err error
	for try := 0; try == 0 || try < 4 && err != nil; try++ {
		begin()
		out, err = b.Exec(where, fmt.Sprintf("timeout 3 nice -n -20 taskset -c %d h2load %s", b.cores[1], options))
	}
	if err != nil {
		b.t.Fatal(out, err)
	}
	n, _ := strconv.Atoi(b.Match(out, `^status codes: ([1-9]\d*) 2xx, 0 3xx, 0 4xx, 0 5xx`))
	return n
}

// slowest returns the 99th percentile of the time for a request at an even rate, in ms. If that is allowed, other work
// on the machine waits meanwhile.
func (b *bench) slowest(where, options string, clients int, pids []int) float64 {
	prefer := func(nice int) {
		for _, id := range threads(slices.Concat(pids, b.backendPids)) {
			_ = unix.Setpriority(unix.PRIO_PROCESS, id, nice)
		}
	}
	prefer(-20)
	defer prefer(0)
	file := filepath.Join(b.Dir(), "times")
	const warmUp = 300 * time.Millisecond // for the handshakes
	options = fmt.Sprintf("--warm-up-time %s -D 1s --rps %d --log-file %s %s", warmUp, pacedRate/clients, file, options)
	b.load(where, options, func() { os.Remove(file) })
	text, err := os.ReadFile(file)
	if err != nil {
		b.t.Fatal(err)
	}
	var took []float64
	for line := range strings.Lines(string(text)) { // start, status, µs
		micros, _ := strconv.ParseFloat(strings.Fields(line)[2], 64)
		took = append(took, micros/1000)
	}
	return quantile(took, 0.99)
}

func quantile(list []float64, part float64) float64 {
	return slices.Sorted(slices.Values(list))[int(part*float64(len(list)-1))]
}

// table has the values of all rounds, by kind of request and proxy.
type table map[[2]string][]float64

func (v table) add(kind, proxy string, value float64) {
	v[[2]string{kind, proxy}] = append(v[[2]string{kind, proxy}], value)
}

// log prints the medians, and ours divided by each other one.
func (v table) log(t *testing.T, title string, proxies []proxy) {
	line := fmt.Sprintf("| %-23s |", title)
	for _, p := range proxies {
		line += fmt.Sprintf(" %-15s |", p.name)
	}
	t.Log(line)
	for _, kind := range kinds {
		of := func(p proxy) []float64 { return v[[2]string{kind.name, p.name}] }
		line = fmt.Sprintf("| %-23s | %-15.1f |", kind.name, paired.Median(of(proxies[0])))
		for _, p := range proxies[1:] {
			line += fmt.Sprintf(" %6.1f: %s |", paired.Median(of(p)), paired.Of(of(proxies[0]), of(p)))
		}
		t.Log(line)
	}
}
