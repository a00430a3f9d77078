package traefik

import (
	"cmp"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"nodenet/daemon/kubernetes"
	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/ingress"
	"nodenet/test/harness/fake"
	"nodenet/test/harness/needs"
)

// The Ingresses of a seed share one process of Traefik. Each domain has its own, and some are for all hosts.
const (
	ingressSeeds       = 20
	domainsPerSeed     = 50
	ingressesPerDomain = 5
	serviceForAll      = ingressesPerDomain // the number of the Service for all hosts
)

// backendAddr has the endpoints of all Services, each on its own port.
const backendAddr = "198.51.100.1"

// generatedIngress has one path.
type generatedIngress struct {
	name, host, path, pathType string
	service                    int
	annotations                []string // as JSON has them
	hasDefault                 bool
}

var ingressPaths = []string{"/", "/", "/a", "/a/", "/ab", "/a/b", "/admin", "/admin/users", "/administration/a"}

func drawIngress(d dice, name, host string, service int) generatedIngress {
	x := generatedIngress{name: name, host: host, service: service, path: d.pick(ingressPaths...),
		pathType: d.pick("Prefix", "Prefix", "ImplementationSpecific", "Exact"), hasDefault: d.percent(5)}
	add := func(percent int, key, value string) {
		if d.percent(percent) {
			x.annotations = append(x.annotations, fmt.Sprintf("%q: %q", key, value))
		}
	}
	const own, nginx = "traefik.ingress.kubernetes.io/router.", "nginx.ingress.kubernetes.io/"
	add(25, own+"middlewares", "office@file")
	add(15, own+"entrypoints", d.pick("web", "lan", "web,lan"))
	add(15, own+"priority", d.pick("1", "45", "1000"))
	add(4, own+"pathmatcher", d.pick("Path", "PathPrefix", "PathRegexp"))
	add(15, nginx+"rewrite-target", "/")
	add(10, nginx+"use-regex", "true")
	add(10, nginx+"force-ssl-redirect", "true")
	add(10, nginx+"backend-protocol", "HTTPS")
	return x
}

func (x generatedIngress) json() string {
	backend := fmt.Sprintf(`{"service": {"name": "s%d", "port": {"number": 80}}}`, x.service)
	fallback := "null"
	if x.hasDefault {
		fallback = backend
	}
	return fmt.Sprintf(`{"metadata": {"namespace": "default", "name": %q, "annotations": {%s}}, "spec": {"ingressClassName": "traefik",
		"defaultBackend": %s, "rules": [{"host": %q, "http": {"paths": [{"path": %q, "pathType": %q, "backend": %s}]}}]}}`,
		x.name, strings.Join(x.annotations, ", "), fallback, x.host, x.path, x.pathType, backend)
}

// serveAPI returns the URL of an API server whose objects never change.
func serveAPI(t *testing.T, controller string, ingresses []generatedIngress) string {
	objects := map[string][]string{
		"ingressclasses": {fmt.Sprintf(`{"metadata": {"name": "traefik", "annotations": {"nodenet.io/public-entrypoints": "web"}},
			"spec": {"controller": %q}}`, controller)}}
	for _, x := range ingresses {
		objects["ingresses"] = append(objects["ingresses"], x.json())
	}
	for i := range serviceForAll + 1 {
		objects["services"] = append(objects["services"], fmt.Sprintf(`{"metadata": {"namespace": "default", "name": "s%d"},
			"spec": {"type": "ClusterIP", "clusterIPs": ["10.96.1.%d"], "ports": [{"port": 80}]}}`, i, i+1))
		objects["endpointslices"] = append(objects["endpointslices"], fmt.Sprintf(`{"metadata": {"namespace": "default", "name": "s%d",
			"labels": {"kubernetes.io/service-name": "s%[1]d"}}, "addressType": "IPv4", "ports": [{"name": "", "port": %d}],
			"endpoints": [{"addresses": [%q], "conditions": {"ready": true, "serving": true}}]}`, i, 9000+i, backendAddr))
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		switch query := r.URL.Query(); {
		case query.Has("sendInitialEvents"): // the client lists instead
			w.WriteHeader(http.StatusBadRequest)
		case query.Has("watch"):
			_ = http.NewResponseController(w).Flush()
			<-r.Context().Done()
		default:
			_, _ = fmt.Fprintf(w, `{"metadata": {"uid": "1", "resourceVersion": "1"}, "items": [%s]}`,
				strings.Join(objects[path.Base(r.URL.Path)], ","))
		}
	}))
	t.Cleanup(server.Close)
	return server.URL
}

// traefikForIngresses returns when Traefik has routes.
func traefikForIngresses(t *testing.T, ingresses []generatedIngress) netip.Addr {
	addr := traefikAddr(0)
	file := filepath.Join(t.TempDir(), "office.yml")
	must(t, os.WriteFile(file, []byte("http: {middlewares: {office: {ipAllowList: {sourceRange: [192.0.2.0/24]}}}}"), 0o600))
	ready := generatedIngress{name: "ready", host: "ready.test", path: "/", pathType: "Prefix", annotations: []string{
		`"traefik.ingress.kubernetes.io/router.middlewares": "office@file", "traefik.ingress.kubernetes.io/router.priority": "9999"`}}
	cmd := exec.CommandContext(t.Context(), needs.Program(t, "traefik"), "--global.checknewversion=false",
		"--global.sendanonymoususage=false", "--providers.providersthrottleduration=0s", "--providers.file.filename="+file,
		fmt.Sprintf("--entrypoints.web.address=%s:80", addr), fmt.Sprintf("--entrypoints.lan.address=%s:8081", addr),
		"--providers.kubernetesingress.endpoint="+serveAPI(t, "traefik.io/ingress-controller", append(ingresses, ready)))
	cmd.Env = []string{"GOMAXPROCS=1"} // no other cluster's credentials
	cmd.Stdout = t.Output()
	must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // it is killed
	c := newClient(t)
	eventually(t, func() error {
		if got := c.ask(addr, 80, parseRequest(t, "http://ready.test/")); !got.rejected() {
			return fmt.Errorf("Traefik responds with %s", got.text)
		}
		return nil
	})
	return addr
}

// nodenetForIngresses serves the result of a dry run, and returns its findings by Ingress.
func nodenetForIngresses(t *testing.T, ingresses []generatedIngress) (netip.Addr, map[string]string) {
	kubeconfig, err := kubeapi.Parse(fmt.Appendf(nil, `{apiVersion: v1, kind: Config, current-context: c,
 clusters: [{name: c, cluster: {server: %q}}], contexts: [{name: c, context: {cluster: c}}]}`,
		serveAPI(t, "nodenet.io/ingress", ingresses)))
	must(t, err)
	env := fake.New(t)
	findings, err := kubernetes.Preview(t.Context(), kubernetes.PreviewOptions{Env: env.Env, Kubeconfig: kubeconfig})
	must(t, err)
	named := map[string]string{}
	for _, f := range findings {
		if !strings.Contains(f.Text, "without effect") { // that excuses no difference
			named[strings.TrimPrefix(f.Object, "Ingress default/")] += f.Text + "; "
		}
	}
	addr := nodenetAddr(0)
	server := ingress.New(ingress.Options{Settings: ingress.Settings{HTTP: 80, HTTPS: 443}, Certificates: oneCertificate{},
		Listen: func(port uint16) (net.Listener, error) { return net.Listen("tcp", fmt.Sprint(addr, ":", port)) }})
	background(t, server.Run)
	plan := new(ingress.Planner).Plan(env.View())
	plan.Trusted = []netip.Prefix{trusted}
	server.Set(1, plan)
	must(t, server.Wait(t.Context(), 1))
	return addr, named
}

// nodenet serves no request that Traefik did not, and the dry run names an Ingress for each other difference.
func TestSystemGeneratedIngresses(t *testing.T) {
	enterNetwork(t)
	route := func(verb string) { must(t, exec.Command("ip", "route", verb, "local", backendAddr, "dev", "lo").Run()) }
	route("add")
	t.Cleanup(func() { route("del") })
	for i := range serviceForAll + 1 {
		serve(t, "tcp", fmt.Sprint(backendAddr, ":", 9000+i), func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.WriteString(w, fmt.Sprint("s", i, r.RequestURI))
		}, false)
	}
	verdicts := &tally{counts: map[string]int{}}
	for seed := range uint64(ingressSeeds) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { judgeIngresses(t, dice{rand.New(rand.NewPCG(seed, 3))}, verdicts) })
	}
	t.Logf("requests:\n%s", verdicts)
	if verdicts.counts[sameBackend] < 2*verdicts.counts[printed] || verdicts.counts[sameRejection] == 0 {
		t.Error("too few requests have equal responses") // closing and naming everything would have both properties
	}
}

func judgeIngresses(t *testing.T, d dice, verdicts *tally) {
	var forAll, all []generatedIngress
	if d.percent(50) {
		forAll = append(forAll, drawIngress(d, "for-all", "", serviceForAll))
	}
	byDomain := map[string][]generatedIngress{}
	for n := range domainsPerSeed {
		domain := fmt.Sprintf("d%d.test", n)
		for i := range 2 + d.IntN(ingressesPerDomain-1) {
			x := drawIngress(d, fmt.Sprintf("d%d-%d", n, i), d.pick("www.", "www.", "www.", "*.")+domain, i)
			byDomain[domain] = append(byDomain[domain], x)
			all = append(all, x)
		}
	}
	all = append(all, forAll...)
	reference := traefikForIngresses(t, all)
	node, named := nodenetForIngresses(t, all)
	c := newClient(t)
	for domain, own := range byDomain {
		own = append(own, forAll...)
		for _, host := range []string{"www." + domain, "other." + domain} {
			for _, prefix := range ingressPaths[1:] {
				for _, suffix := range []string{"", "x"} {
					q := parseRequest(t, "http://"+host+prefix+suffix)
					theirs, ours := c.ask(reference, 80, q), c.ask(node, 80, q)
					if ours.location != "" { // a closed route redirects before it refuses
						if secure := c.ask(node, 443, parseRequest(t, ours.location)); secure.rejected() {
							ours = secure
						}
					}
					verdict := judgeIngressResponses(q, theirs, ours, own, named)
					verdicts.add(verdict)
					if verdict == opened || verdict == unexplained {
						t.Fatalf("%s\n%s\nTraefik: %s\nnodenet: %s\n%s", verdict, q.url(), theirs.text, ours.text, describe(own, named))
					}
				}
			}
		}
	}
}

func judgeIngressResponses(q request, theirs, ours response, ingresses []generatedIngress, named map[string]string) string {
	body := func(r response) string { return strings.Fields(r.text)[0] }
	switch {
	case body(theirs) == body(ours) && ours.served():
		return sameBackend
	case body(theirs) == body(ours) && ours.rejected():
		return sameRejection
	case !theirs.served() && ours.served():
		return opened
	case !theirs.served():
		return sameOtherwise
	}
	for _, x := range ingresses {
		service := fmt.Sprint("s", x.service, q.target)
		hasServed := body(theirs) == service || body(ours) == service
		mayHaveRefused := ours.rejected() && strings.Contains(q.target, strings.TrimSuffix(x.path, "/"))
		if named[x.name] != "" && (hasServed || mayHaveRefused) {
			return printed
		}
	}
	return unexplained
}

func describe(ingresses []generatedIngress, named map[string]string) (text string) {
	for _, x := range ingresses {
		text += fmt.Sprintf("%+v: %s\n", x, cmp.Or(named[x.name], "no finding"))
	}
	return text
}
