// Package mapping gives the same configuration to Traefik and to the generator of traefik_labels, and compares Traefik's
// responses with the routes that follow from the generated mapping.
//
// A site is a txtar file with these parts. $DIR is Traefik's working directory, and $HASH a password hash.
//
//	arguments    of Traefik, one on a line
//	environment  the same
//	containers   a line "[NAME]" for each container, then its labels. The first is Traefik's own
//	requests     a line "URL RESULT" for each, with nodenet's result at its end if that differs
//	others       files in $DIR
package mapping

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/txtar"

	"nodenet/config"
	"nodenet/daemon/runtime/traefik"
	"nodenet/daemon/runtime/traefik/mapgen"
	"nodenet/spec"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

func TestMain(m *testing.M) { scenario.Main(m) }

const hash = "$2y$05$yfKXPGSCSLb0TfxpbIXG4uxwk5Au40B7NRp.ud7ifLrtV5tCFCqN6"

// loopback is the client, Traefik and all containers, in the network namespace of the test.
var loopback = netip.MustParseAddr("127.0.0.1")

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// disk has the files below a directory.
type disk string

func (d disk) ReadFile(path string) ([]byte, error) {
	if !strings.HasPrefix(path, string(d)) {
		return nil, fs.ErrNotExist
	}
	return os.ReadFile(path)
}

func (disk) List(dir string) (paths []string, err error) {
	err = filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			paths = append(paths, path)
		}
		return err
	})
	return paths, err
}

type site struct {
	dir        string
	lines      map[string][]string
	containers []traefik.Container
}

func unpack(t *testing.T, path string) *site {
	archive, err := txtar.ParseFile(path)
	must(t, err)
	s := &site{dir: t.TempDir(), lines: map[string][]string{}}
	for _, f := range archive.Files {
		text := strings.NewReplacer("$DIR", s.dir, "$HASH", hash).Replace(string(f.Data))
		s.lines[f.Name] = strings.FieldsFunc(text, func(r rune) bool { return r == '\n' })
		must(t, os.MkdirAll(filepath.Join(s.dir, filepath.Dir(f.Name)), 0o700))
		must(t, os.WriteFile(filepath.Join(s.dir, f.Name), []byte(text), 0o600))
	}
	for _, line := range s.lines["containers"] {
		if label, value, ok := strings.Cut(line, "="); ok {
			s.containers[len(s.containers)-1].Labels[label] = value
			continue
		}
		name := strings.Trim(line, "[]")
		s.containers = append(s.containers, traefik.Container{ID: name, Name: name, Labels: map[string]string{},
			Ports: []uint16{8000}, Networks: []traefik.Network{{Name: "pods", Namespace: spec.DefaultNamespace}}})
	}
	return s
}

func serve(t *testing.T, network, addr string, h http.HandlerFunc) {
	ln, err := net.Listen(network, addr)
	must(t, err)
	server := &http.Server{Handler: h}
	go func() { _ = server.Serve(ln) }()
	t.Cleanup(func() { _ = server.Close() })
}

func (s *site) docker(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Api-Version", "1.44")
	response := `{"ApiVersion": "1.44", "Version": "28.0.0"}`
	var list []string
	for _, c := range s.containers {
		list = append(list, fmt.Sprintf(`{"Id": %q}`, c.ID))
		if labels, _ := json.Marshal(c.Labels); strings.HasSuffix(r.URL.Path, "/"+c.ID+"/json") {
			response = fmt.Sprintf(`{"Id": %q, "Name": "/%[1]s", "Config": {"Labels": %s}, "HostConfig": {},
				"State": {"Running": true, "Status": "running"},
				"NetworkSettings": {"Ports": {"8000/tcp": null}, "Networks": {"pods": {"IPAddress": "%s"}}}}`, c.ID, labels, loopback)
		}
	}
	if strings.HasSuffix(r.URL.Path, "/containers/json") {
		response = "[" + strings.Join(list, ",") + "]"
	}
	if strings.HasSuffix(r.URL.Path, "/events") {
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
		return
	}
	_, _ = fmt.Fprint(w, response)
}

// start runs Traefik, and returns what the generator gets to know of it.
func (s *site) start(t *testing.T) mapgen.Input {
	serve(t, "unix", filepath.Join(s.dir, "d.sock"), s.docker)
	serve(t, "tcp", netip.AddrPortFrom(loopback, 8000).String(), func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Path", r.URL.Path)
	})
	cmd := exec.CommandContext(t.Context(), needs.Program(t, "traefik"), s.lines["arguments"]...)
	var log strings.Builder
	cmd.Dir = s.dir
	cmd.Env = append(s.lines["environment"], "HOME="+s.dir)
	cmd.Stdout = &log
	cmd.Stderr = &log
	must(t, cmd.Start())
	t.Cleanup(func() {
		if _ = cmd.Wait(); t.Failed() { // it is killed
			t.Logf("Traefik's log:\n%s", &log)
		}
	})
	in := mapgen.Input{Command: cmd.Args, Env: cmd.Env, WorkDir: s.dir, Files: disk(s.dir), HostNetwork: true,
		Labels: s.containers[0].Labels}
	for _, c := range s.containers[1:] {
		in.Others = append(in.Others, c.Labels)
	}
	return in
}

// askTraefik returns the path that the container gets, "redirect", "refused" for a failed handshake, or the status.
func askTraefik(u *url.URL) string {
	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
		DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			_, port, _ := net.SplitHostPort(addr)
			return new(net.Dialer).DialContext(ctx, network, net.JoinHostPort(loopback.String(), port))
		}}
	resp, err := transport.RoundTrip(&http.Request{URL: u, Header: http.Header{}})
	if err != nil {
		return "refused"
	}
	_ = resp.Body.Close()
	switch resp.StatusCode / 100 {
	case 2:
		return resp.Header.Get("Path")
	case 3:
		return "redirect"
	}
	return fmt.Sprint(resp.StatusCode)
}

// askRoutes returns the same for the most specific route, for a client on the internet; "private" if it is not for that.
// The package above compares routes with the responses of the ingress.
func askRoutes(routers []traefikRoute, u *url.URL) string {
	var best *traefikRoute
	for i, r := range routers {
		if r.Host == u.Hostname() && r.Covers(u.Path) && (best == nil || len(r.Key()) > len(best.Key())) {
			best = &routers[i]
		}
	}
	redirects := func(rule spec.RedirectRule) bool { return regexp.MustCompile(rule.Regexp).MatchString(u.String()) }
	switch {
	case best == nil:
		return "404"
	case best.closed:
		return "closed"
	case best.Private:
		return "private"
	case u.Scheme == "http" && !best.AllowHTTP:
		return "redirect"
	case best.Clients != nil && !slices.ContainsFunc(best.Clients, func(p netip.Prefix) bool { return p.Contains(loopback) }):
		return "403"
	case best.Users != nil:
		return "401"
	case best.Redirect != "" || slices.ContainsFunc(best.RedirectRules, redirects):
		return "redirect"
	case best.StripPrefix:
		return strings.TrimPrefix(u.Path, best.Path)
	}
	return u.Path
}

type traefikRoute struct {
	spec.IngressRoute
	closed bool
}

// routes takes the generated mapping through the text of a Nodefile, and the labels through it.
func (s *site) routes(t *testing.T, in mapgen.Input) (routes []traefikRoute) {
	generated := mapgen.Generate(in)
	text := config.PrintTraefik(generated.Mapping)
	t.Logf("%s%s", text, strings.Join(generated.Notes, "\n"))
	cfg, err := config.Parse("mapping", strings.NewReader(text), config.Env{Hostname: "node1"})
	must(t, err)
	for _, r := range traefik.Translate(cfg.Traefik, s.containers[1:]).Routers { // Traefik's own container is gone
		t.Logf("router %s of %s: %s", r.Name, r.Containers, r.Problem)
		for _, route := range r.Routes {
			routes = append(routes, traefikRoute{IngressRoute: route})
		}
		for _, key := range r.Closed {
			route, err := spec.ParseIngressRoute(strings.TrimSuffix(key, "*"))
			must(t, err)
			routes = append(routes, traefikRoute{IngressRoute: route, closed: true})
		}
	}
	return routes
}

func TestSystemGeneratedMapping(t *testing.T) {
	scenario.New(t) // only in the namespaces of the end-to-end tests
	paths, _ := filepath.Glob("testdata/*.txtar")
	if len(paths) == 0 {
		t.Fatal("no sites in testdata")
	}
	for _, path := range paths {
		t.Run(strings.TrimSuffix(filepath.Base(path), ".txtar"), func(t *testing.T) {
			s := unpack(t, path)
			routes := s.routes(t, s.start(t))
			theirs := map[*url.URL]string{}
			for _, line := range s.lines["requests"] {
				words := strings.Fields(line)
				u, err := url.Parse(words[0])
				must(t, err)
				theirs[u] = words[1]
				if got, want := askRoutes(routes, u), words[len(words)-1]; got != want {
					t.Errorf("nodenet, %s: %s, want %s", u, got, want)
				}
			}
			awaitResults(t, theirs)
		})
	}
}

// awaitResults waits until Traefik, which reads its providers after it has begun to listen, has all results twice in a row.
func awaitResults(t *testing.T, want map[*url.URL]string) {
	deadline := time.Now().Add(time.Minute)
	for rounds := 0; rounds < 2; time.Sleep(50 * time.Millisecond) {
		var wrong []string
		for u, result := range want {
			if got := askTraefik(u); got != result {
				wrong = append(wrong, fmt.Sprintf("Traefik, %s: %s, want %s", u, got, result))
			}
		}
		switch {
		case wrong == nil:
			rounds++
		case time.Now().After(deadline):
			t.Fatal(strings.Join(wrong, "\n"))
		default:
			rounds = 0
		}
	}
}
