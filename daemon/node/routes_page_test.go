package node_test

import (
	"flag"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/api"
	"nodenet/daemon/node"
	"nodenet/internal/control"
	"nodenet/test/repo/openapi"
)

var update = flag.Bool("update", false, "rewrite the reference of the routes")

// The reference has the routes that the daemon serves, with the permissions that their handlers enforce.
func TestReferenceOfRoutes(t *testing.T) {
	var routes []openapi.Route
	for _, s := range node.RoutesOfTestNode(t) {
		for _, r := range s.Routes {
			routes = append(routes, openapi.Route{Route: r, Section: s.Title, Access: whoMay(r)})
		}
	}
	document, page := openapi.Generate(t, routes)
	for name, want := range map[string]string{"openapi.json": document, "control-routes.md": page} {
		file := "../../docs/reference/" + name
		if *update {
			if err := os.WriteFile(file, []byte(want), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		got, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(string(got), want); diff != "" {
			t.Errorf("%s is out of date: run `make golden`\n%s", file, diff)
		}
	}
}

// whoMay tries a route without credentials.
func whoMay(r control.Route) string {
	path := r.Path()
	if path == api.PathDoctor || path == api.PathDoctorPassive { // it would try out this machine's kernel
		return "all"
	}
	if r.Is(control.OfWorkloads) {
		return "admin, workloads"
	}
	w := httptest.NewRecorder()
	r.Serve(w, httptest.NewRequest(r.Method, path, strings.NewReader("{}")))
	if w.Code == http.StatusForbidden {
		return "admin"
	}
	return "all"
}
