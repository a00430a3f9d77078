package docker

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

func TestTraefikLabelsWithoutMapping(t *testing.T) {
	const router = `"traefik.http.routers.web.rule": "Path(/)"`
	for name, c := range map[string]struct {
		labels, otherImage string
		elsewhere, warns   bool
		mapping            *spec.TraefikLabels
	}{
		"a router":           {labels: router, warns: true},
		"enabled":            {labels: `"traefik.enable": "true"`, warns: true},
		"disabled":           {labels: router + `, "traefik.enable": "false"`},
		"beside Traefik":     {labels: router, otherImage: "traefik:v3"},
		"on Docker's bridge": {labels: router, elsewhere: true},
		"with the block":     {labels: router, mapping: new(spec.TraefikLabels)},
	} {
		t.Run(name, func(t *testing.T) {
			env := fake.New(t)
			env.Config.Node.Socket = filepath.Join(t.TempDir(), "s")
			env.Config.Traefik = c.mapping
			if !c.elsewhere {
				env.Endpoint(state.Endpoint{ID: "web/eth0", Kind: state.EndpointDocker, Namespace: "default", Name: "web"})
			}
			d := New(Options{Env: env.Env, Crashes: crashesOf(env), Attachments: detacher{}})
			d.Podman = NewPodman(PodmanOptions{Env: env.Env, Crashes: crashesOf(env)})
			cs := d.containers
			cs.describe = func(context.Context, string, api.Description) error { return nil }
			socket, err := net.Listen("unix", cs.client.socket)
			if err != nil {
				t.Fatal(err)
			}
			engine := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/containers/json" {
					fmt.Fprintf(w, `[{"Id": "web", "Names": ["/web"], "State": "running", "Labels": {%s}},
						{"Id": "other", "State": "running", "Image": %q}]`, c.labels, c.otherImage)
					return
				}
				fmt.Fprintf(w, `{"Id": "web", "Name": "/web", "NetworkSettings": {"SandboxID": "web"}, "State": {"Pid": 7},
					"Config": {"Labels": {%s}}}`, c.labels)
			})}
			go func() { _ = engine.Serve(socket) }()
			defer engine.Close()

			if _, err := cs.read(t.Context(), "web"); err != nil {
				t.Fatal(err)
			}
			if len(cs.traefik.wake) > 0 {
				if _, err := cs.translate(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			problems := fmt.Sprint(d.TraefikStatus().Problems)
			if strings.Contains(problems, "labels of container web are ignored") != c.warns {
				t.Errorf("problems %s, want a warning: %t", problems, c.warns)
			}
		})
	}
}
