package rotation

import (
	"bytes"
	"encoding/base64"
	"log/slog"
	"os"
	"strings"
	"testing"

	"nodenet/gossip/identity"
	"nodenet/test/harness/replace"
)

// keeperOf puts a secret into a file, and returns a Keeper that has started with it.
func keeperOf(t *testing.T, f *replace.File) *Keeper {
	t.Helper()
	id, err := identity.New()
	if err != nil {
		t.Fatal(err)
	}
	secret := identity.NewSecret()
	f.Put(base64.StdEncoding.EncodeToString(secret))
	k, err := New(Options{Identity: id, Secret: secret, SecretFile: f.Path, Logger: slog.New(slog.DiscardHandler),
		ClusterID: func() string { return "c1" }})
	if err != nil {
		t.Fatal(err)
	}
	return k
}

// All secrets have the same size.
func TestReplacedSecretFile(t *testing.T) {
	replace.Each(t, func(t *testing.T, f *replace.File) {
		k := keeperOf(t, f)
		next := identity.NewSecret()
		f.Put(base64.StdEncoding.EncodeToString(next))
		k.readSecretFile()
		if !bytes.Equal(k.Held().Next, next) {
			t.Errorf("the new secret is not accepted; note %q", k.Note())
		}
	})
}

func TestSecretFileMadePrivate(t *testing.T) {
	replace.Each(t, func(t *testing.T, f *replace.File) {
		k := keeperOf(t, f)
		noteWith := func(mode os.FileMode) string {
			if err := os.Chmod(f.Path, mode); err != nil {
				t.Fatal(err)
			}
			k.readSecretFile()
			return k.Note()
		}
		if note := noteWith(0o644); !strings.Contains(note, "chmod 600") {
			t.Errorf("mode 0644: note %q", note)
		}
		if note := noteWith(0o600); note != "" {
			t.Errorf("mode 0600: note %q", note)
		}
	})
}
