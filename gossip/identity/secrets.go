package identity

import (
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/tls"
	"errors"
	"fmt"
	"strings"
	"time"

	"nodenet/internal/state"
)

// Secrets is a keyring with what follows from it. It is immutable.
type Secrets struct {
	Keyring
	held       []*keys             // of all secrets, the primary first
	CAs        []ed25519.PublicKey // public keys, likewise
	MemberKeys [][]byte            // memberlist's keys, likewise
	Cert       tls.Certificate     // one for each secret, so that any one in common is enough
}

// NewSecrets derives the keys; without an identity it only checks them.
func NewSecrets(r Keyring, id *Identity) (*Secrets, error) {
	s := &Secrets{Keyring: r}
	for _, secret := range r.All() {
		k, err := deriveKeys(secret)
		if err != nil {
			return nil, err
		}
		s.held = append(s.held, k)
		s.CAs, s.MemberKeys = append(s.CAs, k.caPublic()), append(s.MemberKeys, k.member)
		if id == nil {
			continue
		}
		c, err := certificate(id, k.ca)
		if err != nil {
			return nil, err
		}
		s.Cert.Certificate, s.Cert.PrivateKey = append(s.Cert.Certificate, c.Certificate...), c.PrivateKey
	}
	return s, nil
}

// Greeting returns the TLS server name with which a node calls others; see Caller.
func (s *Secrets) Greeting(id state.NodeID) string { return s.held[0].greeting(id) }

// Caller returns the node that a greeting names; "": it is not one of a member.
func (s *Secrets) Caller(greeting string) state.NodeID {
	id, _, _ := strings.Cut(greeting, ".")
	for _, k := range s.held {
		if hmac.Equal([]byte(greeting), []byte(k.greeting(state.NodeID(id)))) {
			return state.NodeID(id)
		}
	}
	return ""
}

// Verify returns the node that the peer's certificates belong to, and
// ErrNotSigned or a *RetiredError when none is signed with a secret that is
// accepted.
func (s *Secrets) Verify(cs tls.ConnectionState) (id state.NodeID, err error) {
	id, err = VerifyPeer(cs, s.CAs...)
	if !errors.Is(err, ErrNotSigned) {
		return id, err
	}
	for _, x := range s.Retired {
		if _, e := VerifyPeer(cs, x.CA); e == nil {
			return id, &RetiredError{time.Unix(x.At, 0)}
		}
	}
	return id, err
}

// RetiredError says that a peer holds a secret that was rotated away.
type RetiredError struct{ At time.Time }

func (e *RetiredError) Error() string {
	return fmt.Sprintf("its secret was retired at %s", e.At.UTC().Format(time.RFC3339))
}
