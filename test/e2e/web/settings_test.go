package web

import (
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// TestSystemRouteSettings: a login through a real oauth2-proxy, a backend with a certificate of its own, a redirect,
// compression and a rate limit, behind a trusted proxy. Commands, labels and a Nodefile declare them.
func TestSystemRouteSettings(t *testing.T) {
	oauth2Proxy := needs.Program(t, "oauth2-proxy")
	s := scenario.Up(t, lab.Options{Nodes: 1})
	s.Run(scenario.Machine, `sed -i '/^node {/a trusted_proxy 192.168.1.3' `+filepath.Join(s.Lab.Node(1).Dir, "Nodefile"))
	if err := errors.Join(s.Lab.Kill(t.Context(), "node1", unix.SIGTERM), s.Lab.Start(t.Context(), "node1")); err != nil {
		t.Fatal(err)
	}
	if err := s.Lab.WaitConverged(t.Context()); err != nil {
		t.Fatal(err)
	}
	client, proxy := s.Host("client", "192.168.1.2"), s.Host("proxy", "192.168.1.3")
	until := func(from *scenario.Workload, args string, patterns ...string) {
		t.Helper()
		s.Until(scenario.Machine, "ip netns exec "+from.Name+" curl -sS -m 20 --cacert ca.pem "+
			"--connect-to :443:192.168.1.11:443 --connect-to :80:192.168.1.11:80 "+args, patterns...)
	}
	const label = " --label nodenet.io/"
	app := s.Workload(1, "app", label+"service=app:8080"+label+"ingress=app.test,www.app.test"+
		label+"ingress-redirect=https://app.test"+label+"ingress-compress=true"+
		label+"ingress-forward-auth=sso/oauth2/auth"+label+"ingress-auth-header=X-Auth-Request-Email"+
		label+"ingress-auth-login=/oauth2/start")
	devicePEM := filepath.Join(s.Dir(), "device.pem")
	app.Start(fmt.Sprintf("env %s=%s %s", appEnv, devicePEM+".new", os.Args[0]))
	s.File("ca.pem", s.Until("node1", "nodectl ingress ca", "END CERTIFICATE"))

	// Labels cannot name an authentication service that is not open to all.
	until(client, "https://app.test/", "Service Unavailable")
	out, _ := s.Exec("node1", "nodectl status")
	s.Want(out, "route app.test: labels cannot name forward_auth sso.default/oauth2/auth")
	provider := "http://" + app.Addr + ":8080/provider"
	s.Workload(1, "sso", label+"service=sso:4180"+label+"ingress=app.test/oauth2").Start(oauth2Proxy +
		" --http-address :4180 --reverse-proxy --set-xauthrequest --email-domain example.com --whitelist-domain app.test" +
		" --cookie-secret 0123456789abcdef0123456789abcdef --client-id app --client-secret secret" +
		" --provider oidc --skip-oidc-discovery --oidc-issuer-url https://id.test --login-url https://id.test/provider/login" +
		" --redeem-url " + provider + "/token --oidc-jwks-url " + provider + "/keys")
	s.Run("node1", "nodectl ingress add id.test/provider app")
	until(client, "-H 'X-Auth-Request-Email: root@example.com' https://app.test/", "^Unauthorized")
	until(client, "-i -L --compressed -c cookies -H 'Accept: text/html' 'http://www.app.test/album/7?a=b&c=d'",
		`(?i)^location: https://id\.test/provider/login`, `(?i)^content-encoding: (zstd|gzip)`,
		`^https 192\.168\.1\.2 \[anna@example\.com\] /album/7\?a=b&c=d`)
	until(client, "-b cookies -d x -H 'X-Auth-Request-Email: root@example.com' https://app.test/save",
		`^https 192\.168\.1\.2 \[anna@example\.com\] /save`)
	s.Want(s.Run("node1", "nodectl ingress trace app.test"), `^auth +sso\.default/oauth2/auth`)

	// The device's certificate is refused until the file is there.
	s.Run("node1", "nodectl service add device --port 8443 --backend "+app.Addr)
	s.Run("node1", "nodectl ingress add device.test device --backend-tls")
	until(client, "https://device.test/", "Bad Gateway")
	s.Want(s.Run("node1", "nodectl ingress trace device.test"), "x509: .*backend_ca")
	s.Run("node1", "nodectl ingress add device.test device --backend-tls --rate-limit 100/s --backend-ca "+devicePEM)
	out, _ = s.Exec("node1", "nodectl status")
	s.Want(out, "route device.test: backend_ca: .*every node needs the file")
	s.Run(scenario.Machine, "mv device.pem.new device.pem")
	s.Run("node1", "nodectl ingress add old.test --redirect 'https://device.test/new 301'")
	until(client, "-L https://old.test/x", `^https 192\.168\.1\.2 \[\] /new/x`)
	s.Want(s.Run("node1", "nodectl ingress show old.test"), `^ingress old\.test \{`, `redirect https://device\.test/new 301`)

	s.Run("node1", "nodectl ingress add slow.test app --rate-limit 1/h")
	const named = "-i -H 'X-Forwarded-Proto: https' http://slow.test/ -H 'X-Forwarded-For: 203.0.113."
	until(client, named+"7'", "308 Permanent Redirect")
	until(proxy, named+"7'", `^https 203\.0\.113\.7 `)
	until(proxy, named+"7'", "429 Too Many Requests", "Retry-After: ")
	until(proxy, named+"8'", `^https 203\.0\.113\.8 `)
}

// appEnv makes the test binary run app.
const appEnv = "NODENET_TEST_APP"

// app says what it knows of its client, on port 8080, and with TLS on 8443, whose certificate it writes to a file.
// Below /provider it is an OpenID provider at which anna is always logged in.
func app(certFile string) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		log.Fatal(err)
	}
	text := base64.RawURLEncoding.EncodeToString
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, r.Header.Get("X-Forwarded-Proto"), r.Header.Get("X-Forwarded-For"), r.Header["X-Auth-Request-Email"],
			r.RequestURI, strings.Repeat(" ", 2000))
	})
	mux.HandleFunc("/provider/login", func(w http.ResponseWriter, r *http.Request) {
		back := url.Values{"code": {"1"}, "state": {r.FormValue("state")}}
		http.Redirect(w, r, r.FormValue("redirect_uri")+"?"+back.Encode(), http.StatusFound)
	})
	mux.HandleFunc("/provider/keys", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"keys":[{"kty":"RSA","alg":"RS256","e":"AQAB","n":%q}]}`, text(key.N.Bytes()))
	})
	mux.HandleFunc("/provider/token", func(w http.ResponseWriter, _ *http.Request) {
		token := text([]byte(`{"alg":"RS256"}`)) + "." + text(fmt.Appendf(nil, `{"iss":"https://id.test","aud":"app","sub":"1",`+
			`"email":"anna@example.com","email_verified":true,"exp":%d}`, time.Now().Add(time.Hour).Unix()))
		sum := sha256.Sum256([]byte(token))
		signature, err := rsa.SignPKCS1v15(nil, key, crypto.SHA256, sum[:])
		if err != nil {
			log.Fatal(err)
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"access_token":"1","token_type":"Bearer","expires_in":3600,"id_token":"%s.%s"}`, token, text(signature))
	})
	device := &httptest.Server{Config: &http.Server{Handler: mux}}
	if device.Listener, err = net.Listen("tcp", ":8443"); err != nil {
		log.Fatal(err)
	}
	device.StartTLS()
	cert := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: device.Certificate().Raw})
	if err := os.WriteFile(certFile, cert, 0o600); err != nil {
		log.Fatal(err)
	}
	log.Fatal(http.ListenAndServe(":8080", mux))
}
