package identity

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"slices"
	"testing"
)

// Two nodes understand each other as long as they have one secret in common,
// whichever each of them uses.
func TestOneSecretInCommon(t *testing.T) {
	x, y, z := NewSecret(), NewSecret(), NewSecret()
	rings := map[string]Keyring{
		"x": {Primary: x}, "x+y": {Primary: x, Next: y}, "y+x": {Primary: y, Previous: x}, "y": {Primary: y},
		"z": {Primary: z}, "y-x": {Primary: y, Retired: []Retired{{CA: CAOf(x), At: 1}}},
	}
	id, err := New()
	if err != nil {
		t.Fatal(err)
	}
	for an, a := range rings {
		for bn, b := range rings {
			sa, err := NewSecrets(a, id)
			if err != nil {
				t.Fatal(err)
			}
			sb, err := NewSecrets(b, id)
			if err != nil {
				t.Fatal(err)
			}
			common := slices.ContainsFunc(a.All(), func(s []byte) bool { return b.Find(Fingerprint(s)) != nil })
			got, err := sb.Verify(connState(t, sa))
			if common != (err == nil) || got != id.ID {
				t.Errorf("%s presented to %s: %v", an, bn, err)
			}
			_, isRetired := errors.AsType[*RetiredError](err)
			if want := an == "x" && bn == "y-x"; isRetired != want {
				t.Errorf("%s presented to %s: %v, want it retired: %t", an, bn, err, want)
			}
		}
	}
	// A second certificate of another key proves nothing.
	thief, err := New()
	if err != nil {
		t.Fatal(err)
	}
	own, _ := NewSecrets(Keyring{Primary: z}, thief)
	good, _ := NewSecrets(Keyring{Primary: x}, id)
	own.Cert.Certificate = append(own.Cert.Certificate, good.Cert.Certificate...)
	if _, err := good.Verify(connState(t, own)); !errors.Is(err, ErrNotSigned) {
		t.Errorf("a borrowed certificate: %v", err)
	}
}

// connState is what the other side sees of the certificates.
func connState(t *testing.T, s *Secrets) (cs tls.ConnectionState) {
	t.Helper()
	for _, der := range s.Cert.Certificate {
		c, err := x509.ParseCertificate(der)
		if err != nil {
			t.Fatal(err)
		}
		cs.PeerCertificates = append(cs.PeerCertificates, c)
	}
	return cs
}
