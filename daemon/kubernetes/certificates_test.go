package kubernetes

import (
	"encoding/base64"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"nodenet/daemon/kubernetes/mirror"
	"nodenet/internal/state"
)

// withDefaultCertificate has a host name with a tls entry without a Secret, and another without an entry.
func withDefaultCertificate(t *testing.T, class string) *rig {
	r := newRig(t, "")
	r.api.put("services", "apps/web", clusterIP("10.96.3.4"))
	r.api.put("ingressclasses", class, `spec: {controller: nodenet.io/ingress}`)
	r.api.put("secrets", "edge/wildcard", tlsSecret(t, "*.example.com"))
	r.api.put("ingresses", "apps/a", inClass(class, ingressJSON("", "a.example.com", "/", "Prefix", "tls: [{hosts: [a.example.com]}]")))
	r.api.put("ingresses", "apps/b", inClass(class, ingressJSON("", "b.example.com", "/", "Prefix", "")))
	return r
}

const bothHaveTheWildcard = `a.example.com .*certificate kubernetes/edge/wildcard/.*\nb.example.com .*certificate kubernetes/edge/wildcard/`

func TestDefaultCertificate(t *testing.T) {
	r := withDefaultCertificate(t, "nginx")
	r.api.put("ingresses", "apps/c", inClass("nginx", ingressJSON("", "c.example.org", "/", "Prefix", "")))
	r.sync()
	r.await("^[^\n]*apps/a gets a certificate of the cluster's CA for a.example.com[^\n]*defaultCertificate[^\n]*$", r.problems)
	r.api.put("configmaps", "kube-system/nodenet", `data: {defaultCertificate: ""}`)
	r.awaitText("", r.problems)
	r.api.put("configmaps", "kube-system/nodenet", `data: {defaultCertificate: wildcard}`)
	r.await("refused: ConfigMap .* wildcard is no valid Secret", r.problems)
	r.api.put("configmaps", "kube-system/nodenet", `data: {defaultCertificate: edge/wildcard}`)
	r.await(bothHaveTheWildcard+`.*\nc.example.org web.apps:80 { allow_http }$`, r.routes)
	r.awaitText("", r.problems)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.secrets[r.View().Ingress[0].Certificate] == nil {
		t.Error("the default certificate is not stored")
	}
}

func TestTraefikSharesCertificates(t *testing.T) {
	r := withDefaultCertificate(t, "traefik")
	r.api.put("ingresses", "edge/loads", `spec: {ingressClassName: traefik, tls: [{secretName: wildcard}]}`)
	r.sync()
	r.await(bothHaveTheWildcard, r.routes)
}

func TestPreviewOfDefaultCertificates(t *testing.T) {
	for resource, object := range map[string]string{
		"pods":      `spec: {containers: [{args: [/controller, "--default-ssl-certificate=$(POD_NAMESPACE)/wildcard"]}]}`,
		"tlsstores": `spec: {defaultCertificate: {secretName: wildcard}}`,
	} {
		t.Run(resource, func(t *testing.T) {
			r := withDefaultCertificate(t, "old")
			r.api.put(resource, "edge/default", object)
			wantLines(t, r.preview(PreviewOptions{}), "! route: Ingress apps/a gets a certificate of the cluster's CA",
				"! route: Secret edge/wildcard is the old controller's default certificate, which a.example.com, b.example.com "+
					"would lose: run `kubectl -n kube-system patch configmap nodenet -p '{\"data\":{\"defaultCertificate\":\"edge/wildcard\"}}'`")
			r.api.put("configmaps", "kube-system/nodenet", `data: {defaultCertificate: edge/wildcard}`)
			wantLines(t, r.preview(PreviewOptions{}))
		})
	}
}

func TestWriterWithoutSecrets(t *testing.T) {
	r := newIngressRig(t, "")
	r.api.put("secrets", "apps/tls", tlsSecret(t, "*.example.com"))
	r.api.put("ingresses", "apps/a", ingressJSON("", "a.example.com", "/", "Prefix", "tls: [{secretName: tls}]"))
	r.await("certificate", r.routes)
	before := r.routes()

	r.api.restart(func() { r.api.failing["secrets"] = http.StatusForbidden })
	r.await("will not get a renewed", r.problems)
	r.api.put("ingresses", "apps/b", ingressJSON("", "b.example.com", "/", "Prefix", "tls: [{secretName: tls}]"))
	r.await("^[^\n]*refused: Ingress apps/b does not get its certificate.*\n.*notice: Ingress apps/a will not get a renewed[^\n]*$",
		r.problems)
	r.awaitText(before+"\nb.example.com web.apps:80", r.routes)
	r.await(faultNoSecrets, func() string { return fmt.Sprint(mirror.Watchers(r.Store.Snapshot())[r.Self].Faults) })
}

func TestNodeWithSecretsIsElected(t *testing.T) {
	r := newRig(t, "")
	live := map[state.NodeID]state.Live{}
	watcher := func(name string, faults ...string) state.NodeID {
		id := r.Peer(state.Node{Name: name, Features: state.Features()}, r.Config,
			state.Put(state.Owner, state.KindWatcher, state.KubernetesKey, state.Watcher{Cluster: "first", Faults: faults}))
		live[id] = state.Live{State: state.Alive}
		return id
	}
	control := watcher("control")
	for i := range 20 {
		watcher(fmt.Sprint("worker", i), faultNoSecrets)
	}
	chosen := func() state.NodeID { return chooseWriter(r.Store.Snapshot(), mirror.Watchers(r.Store.Snapshot())) }
	r.Store.SetLiveness(maps.Clone(live))
	if chosen() != control {
		t.Errorf("%s is elected", r.View().NodeName(chosen()))
	}
	live[control] = state.Live{State: state.Dead}
	r.Store.SetLiveness(live)
	if chosen() == "" || chosen() == control {
		t.Error("no worker takes over")
	}
}

// The set-up of release 0.4.0 has named the user nodenet too.
func TestOldManifestFailsInStatus(t *testing.T) {
	r := newRig(t, "")
	text, err := os.ReadFile(r.kubeconfig())
	if err == nil {
		text = []byte(strings.Replace(string(text), "{cluster: c}}]", "{cluster: c, user: nodenet}}], users: [{name: nodenet}]", 1))
		err = os.WriteFile(r.kubeconfig(), text, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	r.sync()
	r.await("^kubernetes-secrets-exposed: .*nodectl kubernetes manifest", r.problems)
	r.api.restart(func() { r.api.failing["secrets"] = http.StatusForbidden })
	r.awaitText("", r.problems)
}

func TestOnlyAnAdministratorGetsTheTokenForSecrets(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if path.Base(r.URL.Path) == secretsAccount && !strings.HasPrefix(r.URL.Path, "/admin/") {
			w.WriteHeader(http.StatusForbidden)
		}
		fmt.Fprintf(w, `{"data": {"token": %q}}`, base64.StdEncoding.EncodeToString([]byte("of-"+path.Base(r.URL.Path))))
	}))
	defer server.Close()
	kubeconfig := func(user string) string {
		file := filepath.Join(t.TempDir(), user)
		text := fmt.Sprintf(`{apiVersion: v1, kind: Config, current-context: c, clusters: [{name: c, cluster: {server: %q}}],
 contexts: [{name: c, context: {cluster: c}}]}`, server.URL+"/"+user)
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return file
	}
	for admin, want := range map[string]string{"": "of-nodenet", kubeconfig("viewer"): "of-nodenet", kubeconfig("admin"): "of-nodenet-secrets"} {
		text, err := Credentials(t.Context(), CredentialsOptions{Node: "n1", Kubeconfig: kubeconfig("kubelet"), Admin: admin})
		if err != nil || !strings.Contains(string(text), "token: "+want+"\n") {
			t.Errorf("with %q: %v, want the token %s in\n%s", admin, err, want, text)
		}
	}
}
