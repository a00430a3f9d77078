package kubernetes

import (
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"nodenet/ingress/webroutes"
	"nodenet/internal/state"
	"nodenet/spec"
)

const (
	limited   = nginx + `limit-rps: "10"`
	withLogin = nginx + "auth-type: basic, " + nginx + "auth-secret: users"
	tlsOfA    = "tls: [{hosts: [a.example.com], secretName: tls}]"
)

func TestRemedy(t *testing.T) {
	const add = "`nodectl ingress add a.example.com web.apps:80 "
	plain := func(annotations string) string { return ingressJSON(annotations, "a.example.com", "/", "Prefix", "") }
	r := newIngressRig(t, "")
	r.api.put("ingressclasses", "internal", privateClass)
	r.api.put("secrets", "apps/tls", tlsSecret(t, "a.example.com"))
	for _, c := range []struct{ text, want string }{
		{inClass("internal", ingressJSON(limited+", "+officeOnly, "a.example.com", "/", "Prefix", tlsOfA)),
			"run " + add + "--private --client 192.0.2.0/24 --rate-limit 10/s`, or " + orOldController + ". " +
				adviceOnCertificate},
		{plain(withLogin), "auth-type: " + whyLogin + ": run " + add +
			`--allow-http --user "$(kubectl -n apps get secret users -o 'jsonpath={.data.auth}' | base64 -d)"` + "`"},
		{plain(nginx + "auth-type: basic, " + nginx + "auth-secret: other/users"),
			"placeholders and run " + add + "--allow-http --user NAME:HASH`"},
		{plain(nginx + "auth-url: x, " + nginx + "auth-response-headers: Remote-User"),
			"--forward-auth 'SERVICE[:PORT]/PATH' --auth-header Remote-User`"},
		{plain(limited + ", " + nginx + `limit-rpm: "60"`), "--rate-limit REQUESTS/PERIOD`"},
		{plain(nginx + `proxy-ssl-verify: "on", ` + nginx + "backend-protocol: HTTPS"),
			"--backend-tls --backend-ca FILE`"},
		{ingressJSON(limited, "a.example.com", "/app", "Prefix", "defaultBackend: "+toWeb),
			"a.example.com/app web.apps:80 --allow-http --rate-limit 10/s && nodectl ingress add a.example.com web"},
		{inClass("internal", plain(kong+"plugins: key-auth, "+officeOnly)),
			fixProtection + ". The route needs --private. Repeat the source ranges with --client"},
	} {
		r.api.put("ingresses", "apps/i", c.text)
		r.await(`^\S*refused: Ingress apps/i is closed[^\n]*`+regexp.QuoteMeta(c.want)+`[^\n]*$`, r.problems) // only one
	}

	// No command drops a protection, or takes the host name from another Ingress.
	r.api.put("ingresses", "apps/i", plain(limited+", "+nginx+`enable-modsecurity: "true"`))
	r.await("(?m)its limit: "+regexp.QuoteMeta(fixRateLimit)+"$", r.problems)
	r.api.put("ingresses", "apps/i", plain(limited))
	r.api.put("ingresses", "apps/other", ingressJSON("", "a.example.com", "/shop", "Prefix", ""))
	r.await("its limit: give it a host name of its own.* a.example.com/shop from the Ingress apps/other", r.problems)
}

func TestReplacedRouteIsANotice(t *testing.T) {
	r := newIngressRig(t, "")
	r.api.put("ingressclasses", "internal", privateClass)
	r.api.put("secrets", "apps/tls", tlsSecret(t, "a.example.com"))
	r.api.put("ingresses", "apps/i", inClass("internal", ingressJSON(limited, "a.example.com", "/", "Prefix", tlsOfA)))
	r.awaitText("a.example.com closed", r.routes)
	if !r.View().Ingress[0].Private {
		t.Error("the closed route does not tell that its Ingress is private")
	}
	own := spec.IngressRoute{Host: "a.example.com", Path: "/", Service: "web.apps", Source: spec.FromCommand}
	r.Put(state.Put(state.Cluster, state.KindIngress, own.Key(), own))
	r.await(`^\S*notice: .* admits more clients: repeat .* with --private.*--certificate acme.*$`, r.problems)
	own.Private = true
	r.Put(state.Put(state.Cluster, state.KindIngress, own.Key(), own))
	r.await(`^\S*notice: Ingress apps/i is replaced for a.example.com by a route of nodenet: nothing.*$`, r.problems)

	// A broader route replaces nothing.
	r.api.put("ingresses", "apps/admin", ingressJSON(withLogin, "a.example.com", "/admin", "Prefix", ""))
	r.await("refused: Ingress apps/admin has no route", r.problems)
	r.api.remove("ingresses", "apps/admin")
	r.Put(state.Del(state.Cluster, state.KindIngress, own.Key()))
	r.await("refused: Ingress apps/i is closed", r.problems)
}

func TestReplacementGivesNoConsent(t *testing.T) {
	r := newIngressRig(t, "")
	r.failOverClosed()
	r.await("refused: Ingress apps/i stays closed", r.problems)
	own := spec.IngressRoute{Host: "a.example.com", Path: "/", Service: "web.apps", Source: spec.FromCommand}
	r.Put(state.Put(state.Cluster, state.KindIngress, own.Key(), own))
	r.await("notice: Ingress apps/i stays closed", r.problems)
	r.Put(state.Del(state.Cluster, state.KindIngress, own.Key()))
	r.await("refused: Ingress apps/i stays closed", r.problems)
	r.awaitText("a.example.com closed", r.routes)
}

func TestHostsOfAnnotations(t *testing.T) {
	r := newIngressRig(t, "ingress own.example.com db\n")
	for annotation, missing := range map[string]string{
		nginx + `server-alias: "b.example.com, own.example.com,a.example.com"`: "b.example.com",
		nginx + `from-to-www-redirect: "true"`:                                 "www.a.example.com",
		nginx + "app-root: /app":                                               "a.example.com/",
		kong + "host-aliases: c.example.com":                                   "c.example.com",
	} {
		r.api.put("ingresses", "apps/i", ingressJSON(annotation, "a.example.com", "/app", "Prefix", ""))
		key, _, _ := strings.Cut(annotation, ":")
		r.await("refused: Ingress apps/i does not serve "+missing+", because .* "+key, r.problems)
	}
	r.api.put("ingresses", "apps/c", ingressJSON("", "c.example.com", "/", "Prefix", ""))
	r.api.put("ingresses", "apps/i", ingressJSON(kong+"host-aliases: c.example.com", "a.example.com", "/", "Prefix", ""))
	r.awaitText("", r.problems)
}

// routeOfCommand lets a shell split a command of `nodectl ingress add`, and returns its route.
func routeOfCommand(t *testing.T, command string) spec.IngressRoute {
	out, err := exec.CommandContext(t.Context(), "sh", "-c", `nodectl() { printf '%s\n' "$@"; }; `+command).Output()
	if err != nil {
		t.Fatal(err)
	}
	words := strings.Split(strings.TrimSpace(string(out)), "\n")
	route, err := spec.ParseIngress(words[2], words[3])
	for words = words[4:]; err == nil && len(words) > 0; words = words[1:] {
		isFlag := func(s spec.Setting[spec.IngressRoute]) bool { return "--"+s.Flag() == words[0] }
		setting := spec.IngressSettings[slices.IndexFunc(spec.IngressSettings, isFlag)]
		value := "true"
		if setting.Args != "" {
			words = words[1:]
			value = words[0]
		}
		err = setting.SetText(&route, value)
	}
	if err != nil {
		t.Fatalf("%s: %v", command, err)
	}
	return route
}

func TestRemedyRunsAsPrinted(t *testing.T) {
	const annotations = officeOnly + ", " + nginx + "rewrite-target: /$2, " + nginx + `enable-cors: "true", ` +
		nginx + "backend-protocol: HTTPS"
	const path = "/it's{1,2}(/|$)(.*)"
	r := newIngressRig(t, "")
	r.api.put("ingressclasses", "internal", privateClass)
	r.api.put("ingresses", "apps/i", inClass("internal", ingressJSON(annotations, "a.example.com", path, "Prefix", "")))
	r.await("private", r.routes)
	want := *r.View().Ingress[0]
	want.RateLimit = routeOfCommand(t, "nodectl ingress add / web --rate-limit 10/s").RateLimit

	r.api.put("ingresses", "apps/i",
		inClass("internal", ingressJSON(annotations+", "+limited, "a.example.com", path, "Prefix", "")))
	r.await("is closed", r.problems)
	command := strings.Split(r.problems(), "`")[1]
	if _, err := webroutes.New(r.Env.Env).Add(t.Context(), routeOfCommand(t, command)); err != nil {
		t.Fatalf("%s: %v", command, err)
	}
	r.awaitText(routeText(&want), r.routes)
	r.await(`^\S*notice: Ingress apps/i is replaced .*: nothing.*$`, r.problems)
}

func TestReplacedRouteNeedsNoForce(t *testing.T) {
	r := newRig(t, "ingress a.example.com web.apps\n")
	r.api.put("ingressclasses", "internal", privateClass)
	r.api.put("ingresses", "apps/i", inClass("internal", ingressJSON(limited, "a.example.com", "/", "Prefix", "")))
	got := strings.Join(r.preview(PreviewOptions{}), "\n")
	if strings.Contains(got, "! ") || !strings.Contains(got, "apps/i is replaced") {
		t.Errorf("findings:\n%s", got)
	}
}
