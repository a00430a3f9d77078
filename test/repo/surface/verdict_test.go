package surface

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"syscall"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

func expiredPair(t *testing.T, host string) string {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	leaf := &x509.Certificate{DNSNames: []string{host}, NotAfter: time.Now().Add(-time.Hour)}
	cert, certErr := x509.CreateCertificate(rand.Reader, leaf, leaf, key.Public(), key)
	der, keyErr := x509.MarshalPKCS8PrivateKey(key)
	if err := errors.Join(certErr, keyErr); err != nil {
		t.Fatal(err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})) +
		string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
}

// TestOneVerdict: all outputs agree on a healthy cluster, on an expired certificate, and on a node without peers.
func TestOneVerdict(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2})
	needs.Program(t, "script")
	const (
		metrics  = "curl -sf http://127.0.0.1:9153/metrics"
		terminal = " TERM=xterm script -qec 'nodectl status' /dev/null"
	)
	s.Workload(1, "web", "--label app=web").Serve(80)
	s.Workload(2, "db", "--label app=db").Serve(3306)
	s.File("objects", "service sql {\nport 3306\nselect app=db\n}\nservice web {\nport 80\nselect app=web\n}\n"+
		"policy db {\nselect app=db\ningress {\nfrom labels app=web\nport 3306\n}\n}\n")
	s.Run("node1", "nodectl apply -f objects --wait all")
	s.Until("node1", "nodectl status --check -o json", `"problems": \[\]`)
	s.Want(s.Run("node1", "nodectl doctor"), `^service sql.default +skip +not tried: policy db.default`)
	s.Reject(s.Run("node1", metrics), `^nodenet_problems`)
	s.Want(s.Run("node1", "env NO_COLOR=1"+terminal), `\Aok  no problems`)

	t.Log("an expired certificate")
	s.File("pair.pem", expiredPair(t, "shop.test"))
	pair := s.Dir() + "/pair.pem"
	s.Run("node1", "nodectl ingress add shop.test web --certificate '"+pair+" "+pair+"'")
	s.Until("node1", "nodectl status", `^certificates +FAIL`, `^conflict +certificate .* expired`)
	s.Want(s.Run("node1", "env NO_COLOR="+terminal), `^\x1b\[1;31mFAIL\x1b\[0m  certificate-invalid: `)
	s.Fail("node1", "nodectl status --check")
	s.Want(s.Fail("node2", "nodectl status --all --check"), `^node1 .* FAIL +certificates: .* expired`)
	s.Want(s.Fail("node1", "nodectl doctor"), `^certificates +FAIL .* expired`)
	s.Want(s.Fail("node1", "nodectl explain node node1"), `^certificates +FAIL .* expired`)
	s.Want(s.Run("node1", metrics), `^nodenet_problems{code="certificate-invalid",severity="fail",subject="shop.test"} 1`)
	s.Want(s.Run("node1", "curl -sSf "+openPage(s)+"page?view=overview"), `"level":"fail","code":"certificate-invalid"`)
	s.Until("node1", "nodectl events", `certificates: .* expired`)
	s.Run("node1", "nodectl ingress rm shop.test")
	s.Until("node1", "nodectl status --check -o json", `"problems": \[\]`)

	t.Log("no peer")
	if err := s.Lab.Kill(t.Context(), "node2", syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	s.Until("node1", "nodectl status", `^gossip +FAIL +0 of 1 peers`, `^peers +FAIL\s+error: node2 is dead`)
}
