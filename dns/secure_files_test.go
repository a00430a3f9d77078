package dns

import (
	"crypto/tls"
	"io"
	"net"
	"sync"
	"testing"

	"nodenet/dns/plugin/plugintest"
	"nodenet/test/harness/replace"
)

// In coredns/coredns#3460, a server keeps the certificate that cert-manager has renewed.
func TestReplacedCertificate(t *testing.T) {
	replace.Each(t, func(t *testing.T, f *replace.File) {
		c := &certificateFile{files: tlsFiles{cert: f.Path, key: f.Path}, note: func(string, error, string) {}}
		for _, name := range []string{"a.test", "b.test"} {
			f.Put(plugintest.PairText(t, name))
			cert, err := c.get()
			if err != nil {
				t.Fatal(err)
			}
			if got := cert.Leaf.DNSNames[0]; got != name {
				t.Errorf("serves the certificate for %s, want %s", got, name)
			}
			if again, _ := c.get(); again != cert {
				t.Error("unchanged files are read again")
			}
		}
	})
}

// accepts reports whether a server with a configuration accepts a client's certificate.
func accepts(t *testing.T, server *tls.Config, pair string) bool {
	t.Helper()
	cert, err := tls.X509KeyPair([]byte(pair), []byte(pair))
	if err != nil {
		t.Fatal(err)
	}
	client := &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{cert}, NextProtos: []string{"dot"}}
	near, far := net.Pipe()
	var reader sync.WaitGroup
	defer reader.Wait()
	defer far.Close()
	reader.Go(func() {
		defer near.Close()
		_, _ = io.Copy(io.Discard, tls.Client(near, client)) // the server's result counts
	})
	conn := tls.Server(far, server)
	if conn.Handshake() != nil {
		return false
	}
	if got := conn.ConnectionState().NegotiatedProtocol; got != "dot" {
		t.Errorf("negotiates %q, want dot", got)
	}
	return true
}

func TestReplacedClientCA(t *testing.T) {
	cert, key := plugintest.Certificate(t, "dns.test")
	first := plugintest.PairText(t, "a.test")
	second := plugintest.PairText(t, "b.test")
	replace.Each(t, func(t *testing.T, f *replace.File) {
		f.Put(first)
		files := tlsFiles{cert: cert, key: key, ca: f.Path, auth: tls.RequireAndVerifyClientCert}
		problems := map[string]error{}
		server, err := files.config(func(what string, err error, _ string) { problems[what] = err })
		if err != nil {
			t.Fatal(err)
		}
		server.NextProtos = []string{"dot"}
		for _, step := range []struct {
			name, file, accepted, refused string
			faulty                        bool
		}{
			{name: "first CA", file: first, accepted: first, refused: second},
			{name: "second CA", file: second, accepted: second, refused: first},
			{name: "damaged file", file: "no certificate", accepted: second, refused: first, faulty: true},
			{name: "corrected file", file: first, accepted: first, refused: second},
		} {
			f.Put(step.file)
			if !accepts(t, server, step.accepted) {
				t.Errorf("%s: refuses a trusted client", step.name)
			}
			if accepts(t, server, step.refused) {
				t.Errorf("%s: accepts an untrusted client", step.name)
			}
			if problem := problems["CA certificates "+f.Path]; (problem != nil) != step.faulty {
				t.Errorf("%s: reports %v", step.name, problem)
			}
		}
	})
}
