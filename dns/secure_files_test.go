package dns

import (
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
