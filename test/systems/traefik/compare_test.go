// Package traefik gives the same labels to Traefik and to nodenet, and compares their responses.
//
// A site is a txtar file with these parts:
//
//	containers    a line "[NAME] PORT..." with the exposed ports of each container, then its labels; a value may
//	              be a quoted string of Go
//	arguments     of Traefik, which listens on 127.0.0.3: see entrypoints for the ports
//	traefik.yml   for its file provider
//	Nodefile      with the block traefik_labels
//	requests      a line "URL [USER:PASSWORD] [from=ADDRESS] [sni=NAME]" for each
//	differences   the problems that nodenet reports, then the requests with different responses
//
// The sites in testdata list their differences. Generated ones, and those in testdata/judged, must have the two
// properties in judge_test.go instead.
package traefik

import (
	"flag"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/rogpeppe/go-internal/txtar"

	"nodenet/daemon/runtime/traefik"
	"nodenet/spec"
	"nodenet/test/harness/scenario"
)

func TestMain(m *testing.M) { scenario.Main(m) }

var sites = flag.String("sites", "testdata", "directory with the sites to compare")

type site struct {
	text       string
	files      map[string]string
	containers []traefik.Container
}

func readSite(t *testing.T, path string) *site {
	text, err := os.ReadFile(path)
	must(t, err)
	return parseSite(t, string(text))
}

func parseSite(t *testing.T, text string) *site {
	s := &site{text: text, files: map[string]string{}}
	for _, f := range txtar.Parse([]byte(text)).Files {
		s.files[f.Name] = string(f.Data)
	}
	for line := range strings.Lines(s.files["containers"]) {
		if label, value, ok := strings.Cut(strings.TrimSpace(line), "="); ok {
			if unquoted, err := strconv.Unquote(value); err == nil {
				value = unquoted
			}
			s.containers[len(s.containers)-1].Labels[label] = value
		} else if words := strings.Fields(line); len(words) > 0 {
			name := strings.Trim(words[0], "[]")
			c := traefik.Container{ID: name, Name: name, Labels: map[string]string{},
				Aliases:  []string{containerAddr(len(s.containers)).String()}, // Traefik has no DNS for containers here
				Networks: []traefik.Network{{Name: "pods", Namespace: spec.DefaultNamespace}}}
			for _, w := range words[1:] {
				port, err := strconv.ParseUint(w, 10, 16)
				must(t, err)
				c.Ports = append(c.Ports, uint16(port))
			}
			s.containers = append(s.containers, c)
		}
	}
	return s
}

// loginPage is where the authentication service sends a client without a password.
const loginPage = "https://login.test/"

// startContainers serves each exposed port; 8443 has TLS. The response describes the request. The path /verify is an
// authentication service that wants any password, and /down fails.
func (s *site) startContainers(t *testing.T) {
	for i, c := range s.containers {
		respond := func(port uint16) http.HandlerFunc {
			return func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Server", "backend")
				w.Header().Set("X-Frame-Options", "backend")
				switch user, _, ok := r.BasicAuth(); {
				case r.URL.Path == "/down":
					w.WriteHeader(http.StatusInternalServerError)
				case r.URL.Path == "/verify" && ok:
					w.Header().Set("Remote-User", user)
				case r.URL.Path == "/verify":
					http.Redirect(w, r, loginPage+"?from="+r.Header.Get("X-Forwarded-Uri"), http.StatusSeeOther)
				default:
					_, _ = fmt.Fprintf(w, "%s:%d %s%s %s", c.Name, port, r.Host, r.RequestURI, headers(r.Header,
						"Accept-Encoding", "Connection", "Forwarded", "User-Agent", "X-Forwarded-Port", "X-Forwarded-Server",
						"X-Replaced-Path", "X-Traefik-Router", serialHeader))
				}
			}
		}
		for _, port := range c.Ports {
			for _, addr := range []netip.Addr{containerAddr(i), endpointAddr(i)} {
				serve(t, "tcp", netip.AddrPortFrom(addr, port).String(), respond(port), port == 8443)
			}
		}
	}
}

func headers(h http.Header, skipped ...string) (text string) {
	for _, name := range slices.Sorted(maps.Keys(h)) {
		if !slices.Contains(skipped, name) {
			text += fmt.Sprintf("[%s: %s]", name, strings.Join(h[name], ","))
		}
	}
	return text
}

func TestSystemSameResponsesAsTraefik(t *testing.T) {
	enterNetwork(t)
	paths, _ := filepath.Glob(filepath.Join(*sites, "*.txtar"))
	if len(paths) == 0 {
		t.Fatal("no sites in " + *sites)
	}
	for _, path := range paths {
		t.Run(filepath.Base(path), func(t *testing.T) {
			s := readSite(t, path)
			s.startContainers(t)
			reference := s.startTraefik(t, 0)
			reference.load(t, s)
			node := s.startNodenet(t, 0)
			c := newClient(t)
			got := node.problems()
			served := 0
			for request := range strings.SplitSeq(strings.TrimSpace(s.files["requests"]), "\n") {
				q := parseRequest(t, request)
				theirs := c.ask(reference.addr, q.port(), q).text
				ours := c.ask(node.addr, q.port(), q).text
				if theirs != ours {
					t.Logf("%s\nTraefik: %s\nnodenet: %s", request, theirs, ours)
					first := func(response string) string { return strings.Fields(response)[0] }
					got = append(got, fmt.Sprintf("%s: Traefik %s, nodenet %s", request, first(theirs), first(ours)))
				} else if strings.Contains(ours, " -> ") {
					served++
				}
			}
			if t.Logf("%d equal responses of containers", served); served == 0 {
				t.Error("no request has reached a container")
			}
			if diff := cmp.Diff(strings.TrimSpace(s.files["differences"]), strings.Join(got, "\n")); diff != "" {
				t.Errorf("differences (-want +got)\n%s", diff)
			}
		})
	}
}
