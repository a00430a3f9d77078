package traefik

import (
	"strings"
	"testing"

	"nodenet/config"
	"nodenet/spec"
)

// outcomeOf translates one container with the router a, and describes its routes and problem.
func outcomeOf(t *testing.T, block string, labels map[string]string) string {
	t.Helper()
	cfg, err := config.Parse("Nodefile", strings.NewReader("traefik_labels {\n"+block+"\n}"), config.Env{Hostname: "node1"})
	if err != nil {
		t.Fatal(err)
	}
	c := Container{ID: "app", Name: "app", Ports: []uint16{80}, Labels: map[string]string{"traefik.enable": "true", "zone": "edge"},
		Networks: []Network{{Name: "pods", Namespace: "default"}, {Name: "front", Namespace: "front"}}}
	for option, value := range labels {
		c.Labels["traefik.http.routers.a."+option] = value
	}
	list := Translate(cfg.Traefik, []Container{c}).Routers
	var words []string
	for _, r := range list {
		for _, route := range r.Routes {
			_, namespace := spec.SplitName(route.Service)
			words = append(words, route.Key(), namespace)
			for _, d := range spec.Print(&route, spec.IngressSettings) {
				words = append(append(words, d.Name), d.Args...)
			}
		}
		words = append(words, r.Problem)
	}
	return strings.Join(strings.Fields(strings.Join(words, " ")), " ")
}

func TestLocalNames(t *testing.T) {
	for rule, key := range map[string]string{"Host(`adguard.lan`)": "adguard.lan", "Host(`nas`)": "nas",
		"Host(`app.localhost`)": "app.localhost", "Host(`tv.local`)": "tv.local", "Host(`a.home.arpa`)": "a.home.arpa",
		"Host(`Wiki.Internal`)": "wiki.internal",
		"Host(`192.168.1.2`)":   "192.168.1.2", "PathPrefix(`/`)": "/"} {
		for line, want := range map[string]string{"": "private", "local_names public": "public",
			"local_names private": "private"} {
			if got := outcomeOf(t, "entrypoint s public\n"+line, map[string]string{"rule": rule}); got != key+" default "+want {
				t.Errorf("%s with %q: %s, want %s", rule, line, got, want)
			}
		}
	}
	got := outcomeOf(t, "entrypoint s public", map[string]string{"rule": "Host(`a.lan`) || Host(`a.test`)"})
	if want := "a.lan default private a.test default public"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

func TestDirectivesForTraefiksOwnConfiguration(t *testing.T) {
	const s = "entrypoint s public\n"
	for block, want := range map[string]string{
		s + "network front":                            "a.test front public",
		s + "constraints \"Label(`zone`, `edge`)\"":    "a.test default public",
		s + "constraints \"Label(`Zone`, `edge`)\"":    "its labels do not match the constraints in traefik_labels",
		s + "constraints \"!LabelRegex(`zone`, `(`)\"": "constraints in traefik_labels: error parsing regexp",
		s + "closed why":                               "entrypoint s: closed in traefik_labels: why",
		s + "tls_options default {\nclosed why\n}":     "entrypoint s: tls_options default: closed in traefik_labels: why",
		s + "transport default {\nclosed why\n}":       "a.test default public",

		"entrypoint s public {\nclosed why\n}":                 "entrypoint s: closed in traefik_labels: why",
		"entrypoint s public {\noption tls.certresolver le\n}": "a.test default certificate acme public",
		"entrypoint s public {\noption middlewares gone\n}":    "entrypoint s: no running container defines middleware gone",
	} {
		if got := outcomeOf(t, block, map[string]string{"rule": "Host(`a.test`)"}); !strings.HasPrefix(got, want) {
			t.Errorf("%s:\n%s, want %s", block, got, want)
		}
	}
}
