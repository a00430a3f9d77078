package forward

import (
	"testing"

	"nodenet/dns/plugin/plugintest"
	"nodenet/test/harness/replace"
)

func TestReplacedClientCertificate(t *testing.T) {
	replace.Each(t, func(t *testing.T, f *replace.File) {
		o := &dialOptions{cert: f.Path, key: f.Path}
		for _, name := range []string{"a.test", "b.test"} {
			f.Put(plugintest.PairText(t, name))
			if err := o.load(); err != nil {
				t.Fatal(err)
			}
			client := o.tls.Load()
			if got := client.Certificates[0].Leaf.DNSNames[0]; got != name {
				t.Errorf("presents the certificate for %s, want %s", got, name)
			}
			if err := o.load(); err != nil || o.tls.Load() != client {
				t.Errorf("unchanged files are read again: %v", err)
			}
		}
	})
}
