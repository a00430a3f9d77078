// Package tsigkey reads the keys that sign DNS messages (TSIG, RFC 8945). Its errors quote nothing of a key.
package tsigkey

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"

	"nodenet/config/usertext"
)

// Fudge is the seconds by which clocks may differ (RFC 8945 section 10).
const Fudge = 300

// Key is a dns.TsigProvider.
type Key struct {
	Name      string // lower-case, fully qualified
	algorithm string // empty: it signs with hmac-sha256, and verifies any algorithm
	secret    string
}

var hashes = map[string]func() hash.Hash{dns.HmacSHA1: sha1.New, dns.HmacSHA224: sha256.New224,
	dns.HmacSHA256: sha256.New, dns.HmacSHA384: sha512.New384, dns.HmacSHA512: sha512.New}

// New checks a key whose secret is in base64. The algorithm may be empty.
func New(name, secret, algorithm string) (Key, error) {
	raw, err := base64.StdEncoding.DecodeString(secret)
	if err != nil || len(raw) == 0 {
		return Key{}, errors.New("has no secret in base64: create a key with `tsig-keygen NAME` or `keymgr -t NAME`")
	}
	if _, ok := dns.IsDomainName(name); !ok || strings.HasSuffix(name, "=") {
		return Key{}, errors.New("has no valid name: write a domain name before the secret")
	}
	if algorithm != "" {
		if algorithm = dns.CanonicalName(algorithm); hashes[algorithm] == nil {
			return Key{}, errors.New("has an algorithm that is not supported: create a key with hmac-sha256")
		}
	}
	return Key{dns.CanonicalName(name), algorithm, string(raw)}, nil
}

// String leaves out the secret.
func (k Key) String() string { return strings.TrimSuffix(k.Name, ".") }

// Prepare adds the TSIG record that a request is then signed into.
func (k Key) Prepare(m *dns.Msg) *dns.Msg {
	return m.SetTsig(k.Name, cmp.Or(k.algorithm, dns.HmacSHA256), Fudge, time.Now().Unix())
}

// Generate implements dns.TsigProvider. It returns dns.ErrSecret if t names another key or algorithm.
func (k Key) Generate(msg []byte, t *dns.TSIG) ([]byte, error) {
	algorithm := dns.CanonicalName(t.Algorithm)
	if dns.CanonicalName(t.Hdr.Name) != k.Name || hashes[algorithm] == nil || cmp.Or(k.algorithm, algorithm) != algorithm {
		return nil, dns.ErrSecret
	}
	h := hmac.New(hashes[algorithm], []byte(k.secret))
	h.Write(msg)
	return h.Sum(nil), nil
}

// Verify implements dns.TsigProvider.
func (k Key) Verify(msg []byte, t *dns.TSIG) error {
	want, err := k.Generate(msg, t)
	if got, _ := hex.DecodeString(t.MAC); err == nil && !hmac.Equal(got, want) {
		return dns.ErrSig
	}
	return err
}

const oneLine = `(hmac-[\w-]+):([^:\s]+):(\S+)`

var (
	// statement is ALGORITHM:NAME:SECRET, a setting of named.conf or knot.conf, or a comment.
	statement = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(?im)^[ \t]*` + oneLine +
			`|\b(key\s|id:|algorithm[:\s]|secret[:\s])\s*"?([^"\s;{}]+)|#.*|//.*|/\*(?s:.*?)\*/`)
	})
	// commented is the first line of the output of `keymgr -t`. It counts only in a file without another secret.
	commented = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?im)^[#\s]*` + oneLine) })
)

// ReadFile reads the output of BIND's tsig-keygen or Knot's `keymgr -t`, or lines ALGORITHM:NAME:SECRET. With an error
// it returns the keys before the faulty one.
func ReadFile(file string) (keys []Key, _ error) {
	if err := usertext.CheckPrivate("key", file); err != nil {
		return nil, err
	}
	text, err := usertext.TSIGKeys.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("key: %w", err)
	}
	for i, w := range split(string(text.Bytes)) {
		k, err := New(w.name, w.secret, w.algorithm)
		if err != nil {
			return keys, text.Flaws.Explain(fmt.Errorf("key %d in %s %w", i+1, file, err))
		}
		keys = append(keys, k)
	}
	if len(keys) == 0 {
		return nil, fmt.Errorf("key %s has no TSIG key: write the output of `tsig-keygen NAME` or "+
			"`keymgr -t NAME` there, or a line hmac-sha256:NAME:SECRET", file)
	}
	if err := text.Flaws.Err(); err != nil {
		return keys, fmt.Errorf("key %s: %w", file, err)
	}
	return keys, nil
}

// written is a key as a file has it.
type written struct{ algorithm, name, secret string }

func split(text string) (keys []written) {
	for _, m := range statement().FindAllStringSubmatch(text, -1) {
		switch setting := strings.ToLower(strings.TrimRight(m[4], ": \t\n")); {
		case m[1] != "":
			keys = append(keys, written{m[1], m[2], m[3]})
		case setting == "key", setting == "id":
			keys = append(keys, written{name: m[5]})
		case len(keys) == 0:
		case setting == "algorithm":
			keys[len(keys)-1].algorithm = m[5]
		case setting == "secret":
			keys[len(keys)-1].secret = m[5]
		}
	}
	if m := commented().FindStringSubmatch(text); m != nil && (len(keys) == 0 || len(keys) == 1 && keys[0].secret == "") {
		return []written{{m[1], m[2], m[3]}}
	}
	return keys
}
