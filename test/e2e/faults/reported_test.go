package faults

import (
	"cmp"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// reported is a fault from a public bug report. The list was chosen without a look at the code of explain: add to it,
// but do not replace a fault that explain misses.
type reported struct {
	source string // on github.com
	env    string // of the client's process
	explained
}

const (
	clientEtc   = "/etc/netns/client/"
	inDaemon    = "nsenter -m -t $(cat node2.pid) "
	restoreEtc  = "cp resolv.conf hosts " + clientEtc
	trustsOurCA = "SSL_CERT_FILE=" + clientEtc + "ca.pem"
)

func resolvConfOf(text string) string { return "printf '" + text + "\n' >" + clientEtc + "resolv.conf" }

// The target is http://web/ unless a fault names another.
var reportedFaults = []reported{
	{"docker/for-win#6245", "", explained{fault: "a resolver that does not know the cluster",
		inject: resolvConfOf("nameserver 10.244.2.10"), undo: restoreEtc, first: `resolver: the client queries 10\.244\.2\.10`}},
	{"NixOS/nixpkgs#15164", "", explained{fault: "a dead nameserver",
		inject: resolvConfOf("nameserver 127.0.0.1"), undo: restoreEtc, first: `resolver: the client queries 127\.0\.0\.1`}},
	{"openshift/origin#17316", "", explained{fault: "a search domain with a wildcard",
		inject: resolvConfOf("nameserver 10.96.0.10\nsearch wild.test\noptions ndots:5"), undo: restoreEtc,
		to: "http://web.default.svc.cluster.local/", first: `override: the search domain wild\.test`}},
	{"moby/moby#15811", "", explained{fault: "a stale line in /etc/hosts",
		inject: "echo 10.244.2.99 web >>" + clientEtc + "hosts", undo: restoreEtc, first: `override: /etc/hosts`}},
	{"docker/compose#11433", "http_proxy=http://10.244.2.10:3128", explained{fault: "a proxy without no_proxy",
		first: `proxy: http_proxy`, fix: `no_proxy`}},
	{"passteque/gluetun#289", "", explained{fault: "the kill switch of a VPN",
		inject: chain(inClient, "output", "policy drop; oifname lo accept"), undo: inClient + noChain,
		first: `.*chain inet other in_output inside client`}},
	{"passteque/gluetun#273", "", explained{fault: "the route of a VPN",
		inject: "ip -n client link add tun0 up type veth peer tun1; ip -n client link set tun1 up\n" +
			"ip -n client addr add 10.8.0.2/24 dev tun0; ip -n client route add 0.0.0.0/1 dev tun0",
		undo: "ip -n client link del tun0", first: `.* routes \S+ to tun0`}},
	{"projectcalico/netmodules-plugin#71", "", explained{fault: "no route in the client",
		inject: "ip -n client route del default", undo: "ip -n client route add default via 10.244.1.1",
		first: `client: .*route to 0\.0\.0\.0/0 is missing`}},
	{"moby/moby#36069", "", explained{fault: "a stale ARP entry", where: "node2",
		inject: "ip neigh replace 10.244.2.10 lladdr 02:00:00:00:00:99 dev nn-pods",
		undo:   "ip neigh del 10.244.2.10 dev nn-pods", first: `workload on node2: neighbour: 02:00:00:00:00:99`}},
	{"qualified/lsp-ws-proxy#21", "", explained{fault: "a server on loopback", to: "http://web1:9999/",
		first: `listener on node2: .* only on 127\.0\.0\.1:9999`}},
	{"linuxserver/docker-heimdall#124", "", explained{fault: "a route to the wrong port", to: "http://wrong.test/",
		first: `listener on node2: nothing listens on port 8444`}},
	{"rawmind0/rancher-traefik#30", "", explained{fault: "a backend that speaks HTTPS", to: "http://secure.test/",
		first: `backend: .* expects TLS`, fix: `backend_tls`}},
	{"LongQT-sea/containerized-proxmox#12", trustsOurCA, explained{fault: "a redirect loop", to: "https://web.test/loop",
		first: `request: redirect loop`, guess: `X-Forwarded-Proto`}},
	{"openfaas/faas-cli#444", "", explained{fault: "an unknown CA", to: "https://web.test/",
		first: `certificate: the client does not trust the CA`}},
	{"kubernetes/kubernetes#112467", "", explained{fault: "a policy before the ingress", where: "node1",
		inject: policyOf("select app=web\ningress {\nfrom namespace default\n}"), undo: noPolicy, to: "http://web.test/",
		first: `policy: route web\.test: policy closed\.default keeps the ingress on node1`, fix: `from node`}},
	{"flannel-io/flannel#699", "", explained{fault: "FORWARD drops", where: "node2",
		inject: chain("", "forward", "policy drop"), undo: noChain, first: `firewall on node2: chain inet other in_forward .* names the policy`}},
	{"flannel-io/flannel#2116", "", explained{fault: "INPUT drops", where: "node1",
		inject: chain("", "input", "iifname nn-pods drop"), undo: noChain, to: "http://192.168.1.11:8000/",
		first: `firewall: chain inet other in_input on node1`}},
	{"istio/istio#11838", "", explained{fault: "a redirect to a dead sidecar",
		inject: inWeb + "nft 'table inet other { chain in { type nat hook prerouting priority -100; " +
			"tcp dport 80 redirect to 15006; }; }'", undo: inWeb + noChain, first: `redirect: inside web1.* NAT rule .*:15006`}},
	{"NixOS/nixpkgs#118656", "", explained{fault: "forwarding is off", where: "node2",
		// The daemon turns it on again at once, unless its /proc/sys is read-only.
		inject: inDaemon + "mount --bind -o ro /proc/sys /proc/sys; echo 0 | tee /proc/sys/net/ipv4/conf/*/forwarding",
		undo:   inDaemon + "umount /proc/sys; echo 1 >/proc/sys/net/ipv4/ip_forward",
		first:  `.* on node2: .*(forwarding is off|ip_forward)`}},
	{"moby/libnetwork#2661", "", explained{fault: "large packets are lost", where: "node1",
		inject: chain("", "prerouting", "udp dport 4789 meta length > 500 drop"), undo: noChain,
		first: `mtu: small packets reach`}},
	{"moby/moby#32048", "", explained{fault: "a stale DNAT rule", where: "node2", to: "http://192.168.1.12:8088/",
		inject: "nft 'table inet other { chain in { type nat hook prerouting priority -150; " +
			"tcp dport 8088 dnat ip to 10.244.2.77:80; }; }'", undo: noChain, first: `nat on node2: .* to 10\.244\.2\.77:80`}},
}

// application has a large page, a redirect to HTTPS and a login. As a proxy it fails.
func application(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Connection", "close")
	switch {
	case r.URL.IsAbs():
		w.WriteHeader(http.StatusServiceUnavailable)
	case r.URL.Path == "/loop":
		http.Redirect(w, r, "https://"+r.Host+"/loop", http.StatusFound)
	case r.URL.Path == "/away":
		http.Redirect(w, r, "http://web1/", http.StatusFound)
	case r.URL.Path == "/login":
		w.WriteHeader(http.StatusUnauthorized)
	default:
		_, _ = io.WriteString(w, strings.Repeat("page\n", 4000))
	}
}

// TestSystemExplainReported waits until curl fails for each fault, and then judges one answer of explain.
func TestSystemExplainReported(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: pinned})
	client := s.Workload(1, "client", "--ip 10.244.1.10")
	web := s.Workload(2, "web1", "--ip 10.244.2.10 --label app=web")
	server := func(address string) *httptest.Server {
		h := &httptest.Server{Config: &http.Server{Handler: http.HandlerFunc(application), ErrorLog: log.New(io.Discard, "", 0)}}
		must(t, web.Do(func() (err error) { h.Listener, err = net.Listen("tcp4", address); return err }))
		t.Cleanup(h.Close)
		return h
	}
	for _, address := range []string{":80", ":3128", "127.0.0.1:9999"} {
		server(address).Start()
	}
	server(":8443").StartTLS()
	closer := server(":7000")
	closer.Config.ConnState = func(c net.Conn, _ http.ConnState) { c.Close() }
	closer.Start()
	web.Start("nodectl lab upstream --listen 10.244.2.10")
	s.Serve("node1", "host", 8000)
	s.Shell("node1", `
		for to in web:80 wrong:8444 secure:8443; do
			nodectl service add ${to%:*} --port 80:${to#*:} --select app=web
			nodectl ingress add ${to%:*}.test ${to%:*} --allow-http
			nodectl name add ${to%:*}.test 192.168.1.11
		done
		nodectl name add web.default.svc.cluster.local.wild.test 192.168.1.1 # what a wildcard would answer`)
	s.Run("node2", "nodectl publish add 8088 10.244.2.10:80 --wait all")
	s.File("node2.pid", strconv.Itoa(s.Lab.Node(2).Proc.PID))
	s.File("ca.pem", s.Until("node1", "nodectl ingress ca", "BEGIN"))
	s.Shell(scenario.Machine, "touch hosts; cp "+clientEtc+"resolv.conf .; cp hosts ca.pem "+clientEtc)
	defer s.Shell(scenario.Machine, "rm "+clientEtc+"hosts "+clientEtc+"ca.pem")

	curl := func(env, url string) error {
		_, err := client.Exec("env -i " + env + " curl -fsSL -m 1 -o /dev/null " + url)
		return err
	}
	healthy := func() {
		t.Helper()
		s.Eventually("curl succeeds", soon, func() error {
			return errors.Join(curl("", "http://web/"), curl(trustsOurCA, "https://web.test/"))
		})
	}
	process := func(env string) *scenario.Process {
		p := client.Start("env -i " + env + " sh -c 'echo up; exec sleep 600'")
		s.Eventually("the client runs", soon, func() error {
			if p.Output() == "" {
				return errors.New("no output")
			}
			return nil
		})
		return p
	}
	healthy()
	p := process(trustsOurCA)
	for to, want := range map[string]string{
		"http://web/":          `it works: .* 200 OK`,
		"https://web.test/":    `it works: .* 200 OK`,
		"web:80":               `it connects, but no data came back: 12 of 12 attempts succeed; no request was sent`,
		"web1:7000":            `broken at server on node1: .* closes it at once`,
		"wrong.test:80":        `it connects, but only to the ingress`,
		"http://web/login":     `it connects, but .* 401`,
		"http://web/away":      `it connects, but .* not followed`,
		"https://web:80/":      `broken at tls on node1: .* does not speak TLS`,
		"http://web1:8443/":    `broken at tls on node1: .* expects TLS`,
		"http://192.168.1.12/": `broken at ingress on node1: no route`,
	} {
		out, _ := s.Exec("node2", "nodectl explain --from client "+to)
		if !regexp.MustCompile(`^\S+ to \S+: ` + want).MatchString(out) {
			t.Errorf("%s: want %s, got:\n%s", to, want, out)
		}
	}
	p.Stop()

	for _, f := range reportedFaults {
		f.fault, f.to = f.fault+" ("+f.source+")", cmp.Or(f.to, "http://web/")
		p := process(f.env)
		f.apply(s, f.inject)
		s.Eventually("curl fails: "+f.fault, soon, func() error {
			if curl(f.env, f.to) == nil {
				return errors.New("it succeeds")
			}
			return nil
		})
		f.judge(s)
		p.Stop()
		f.apply(s, f.undo)
		healthy()
	}

	s.Want(s.Fail("node1", "nodectl explain route wrong.test"), `^listener on node2 +FAIL .* port 8444`)
	explained{where: "node1"}.apply(s, policyOf("select app=web\ningress {\nfrom namespace default\n}"))
	const blocked = ` +route web\.test: policy closed\.default keeps the ingress on node1 from web\.default`
	s.Want(s.Fail("node1", "nodectl explain route web.test"), `^policy +FAIL`+blocked)
	s.Want(s.Run("node2", "nodectl explain policy closed"), `^policy +warn`+blocked)
	s.Shell("node1", "for i in 1 2 3 4 5; do curl -s -m 5 -H 'Host: web.test' 192.168.1.11 & done; wait")
	s.Until("node1", "nodectl status --full", `^FAIL +route-failing +.* web\.test`)
}
