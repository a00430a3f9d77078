package kubernetes

import (
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/daemon/kubernetes/ingress"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/internal/state"
	"nodenet/spec"
)

const (
	officeOnly = nginx + "whitelist-source-range: 192.0.2.0/24"
	forOffice  = "a.example.com web.apps:80 { allow_http client 192.0.2.0/24 }"
)

// failOver stops the writer, stores what release 0.3.0 writes for the Ingress apps/i, and starts a new writer.
func (r *rig) failOver(annotations string, route *spec.IngressRoute, problem ...state.ObjectProblem) {
	r.stop()
	r.api.put("ingresses", "apps/i", ingressJSON(annotations, "a.example.com", "/", "Prefix", ""))
	k := r.Store.Snapshot().Kubernetes()
	ops := []state.Op{state.Put(state.Mirrored, state.KindIngress, route.Key(), route),
		state.Put(state.Mirrored, state.KindObjectProblems, "Ingress apps/i", state.ObjectProblems{Problems: problem})}
	r.api.mu.Lock()
	for i := range ops {
		ops[i].Gen = k.Generation(uint64(r.api.version))
	}
	r.api.mu.Unlock()
	r.Put(ops...)
	r.sync()
}

func servedBefore() *spec.IngressRoute {
	return &spec.IngressRoute{Host: "a.example.com", Path: "/", Service: "web.apps", Port: 80, AllowHTTP: true,
		Source: spec.FromKubernetes}
}

// failOverClosed is failOver for an Ingress that 0.3.0 closes.
func (r *rig) failOverClosed() {
	r.failOver(officeOnly, state.ClosedRoute(servedBefore()), state.ObjectProblem{Code: mirror.Refused.Name,
		Text: "is closed, because nodenet does not support its annotation " + nginx + "whitelist-source-range"})
}

// withRules lists the Ingresses that have a state.IngressRules.
func (r *rig) withRules() string {
	return strings.Join(r.Store.Snapshot().MirroredKeys(state.KindIngressRules, ""), " ")
}

func (r *rig) consent() {
	r.t.Helper()
	if _, err := r.watcher.Apply(r.t.Context(), api.KubernetesRequest{Watch: true, Force: true}); err != nil {
		r.t.Fatal(err)
	}
}

func TestUpgradeOpensNothing(t *testing.T) {
	const waits = "refused: Ingress apps/i stays closed.*`nodectl kubernetes setup --force`"
	r := newIngressRig(t, "")
	r.failOverClosed()
	r.await(waits, r.problems)

	// A restart and a set-up without consent change nothing, and a new Ingress does not wait.
	r.stop()
	r.sync()
	r.api.put("ingresses", "apps/new", ingressJSON(officeOnly, "b.example.com", "/", "Prefix", ""))
	r.awaitText("a.example.com closed\nb"+forOffice[1:], r.routes)
	r.await(waits, r.problems)
	r.api.remove("ingresses", "apps/new")
	if len(ingress.StoredClosed(r.Store.Snapshot())) == 0 {
		t.Error("nothing awaits consent")
	}

	r.consent()
	r.awaitText(forOffice, r.routes)
	r.awaitText("", r.problems)

	r.awaitText("", r.withRules)
}

func TestConsentBeforeTheFirstPass(t *testing.T) {
	r := newIngressRig(t, "")
	r.stop()
	r.api.put("ingresses", "apps/i", ingressJSON(officeOnly, "a.example.com", "/", "Prefix", ""))
	k := r.Store.Snapshot().Kubernetes()
	op := state.Put(state.Mirrored, state.KindObjectProblems, "Ingress apps/i",
		state.ObjectProblems{Problems: mirror.Problems{{Code: mirror.Refused.Name, Text: textClosedBefore + "x"}}})
	op.Gen = k.Generation(1)
	r.Put(op)
	if err := ingress.Consent(t.Context(), r.Store); err != nil {
		t.Fatal(err)
	}
	r.sync()
	r.awaitText(forOffice, r.routes)
}

func TestServedIngressGetsItsAnnotations(t *testing.T) {
	for annotations, want := range map[string]string{
		kong + "methods: GET":               "a.example.com closed",
		traefik + `router.tls: "true"`:      "a.example.com web.apps:80",
		nginx + `ssl-passthrough: "true"`:   "a.example.com web.apps:80 { pass_through }",
		nginx + `backend-protocol: "HTTPS"`: "a.example.com web.apps:80 { allow_http backend_tls backend_insecure }",
	} {
		t.Run(annotations, func(t *testing.T) {
			r := newIngressRig(t, "")
			r.failOver(annotations, servedBefore(),
				state.ObjectProblem{Code: mirror.Notice.Name, Text: "is still served as by nodenet 0.3.0"})
			r.awaitText(want, r.routes)
		})
	}
}

// An edit is no upgrade: it applies at once, also to an Ingress from before.
func TestEditsDoNotWait(t *testing.T) {
	r := newIngressRig(t, "")
	r.failOver("", servedBefore())
	for _, c := range []struct{ annotations, want string }{
		{kong + "methods: GET", "a.example.com closed"},
		{"", "a.example.com web.apps:80 { allow_http }"},
		{officeOnly + ", " + nginx + "auth-url: x", "a.example.com closed"},
		{officeOnly, forOffice},
	} {
		r.api.put("ingresses", "apps/i", ingressJSON(c.annotations, "a.example.com", "/", "Prefix", ""))
		r.awaitText(c.want, r.routes)
	}
}
