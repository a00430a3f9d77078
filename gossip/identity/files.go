package identity

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"nodenet/config/usertext"
	"nodenet/internal/base/atomicfile"
)

// private reports a file that others on this machine can read.
func private(path string) error {
	fi, err := os.Stat(path)
	if err != nil {
		return err
	}
	if fi.Mode().Perm()&0o077 != 0 && fi.Mode()&fs.ModeType == 0 {
		return fmt.Errorf("%s can be read by others (mode %04o): run `chmod 600 %s`, and replace the secret if "+
			"others had access", path, fi.Mode().Perm(), path)
	}
	return nil
}

// NewSecret returns a random cluster secret.
func NewSecret() []byte {
	b := make([]byte, SecretSize)
	rand.Read(b) // never fails, see crypto/rand
	return b
}

// ReadSecret reads a secret: 32 bytes as base64 text. The error is
// fs.ErrNotExist when there is no such file.
func ReadSecret(path string) ([]byte, error) {
	t, err := usertext.Secret.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read cluster secret: %w: copy the file from a node of the cluster, or run `nodectl "+
			"join TOKEN`", err)
	}
	if err != nil {
		return nil, fmt.Errorf("read cluster secret: %w", err)
	}
	secret, err := base64.StdEncoding.DecodeString(usertext.Compact(string(t.Bytes)))
	if err != nil {
		return nil, fmt.Errorf("read cluster secret %s: %w: want 32 random bytes as one line of base64, as "+
			"in `head -c 32 /dev/urandom | base64`", path, t.Flaws.Explain(errors.New("not base64")))
	}
	if len(secret) != SecretSize {
		return nil, fmt.Errorf("read cluster secret %s: %d bytes: want %d, as in `head -c 32 /dev/urandom | base64`",
			path, len(secret), SecretSize)
	}
	if err := private(path); err != nil {
		return nil, fmt.Errorf("read cluster secret: %w", err)
	}
	return secret, nil
}

// WriteSecret saves a secret durably with mode 0600.
func WriteSecret(path string, secret []byte) error {
	if len(secret) != SecretSize {
		return fmt.Errorf("write cluster secret: %d bytes: want %d", len(secret), SecretSize)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return fmt.Errorf("write cluster secret: %w", err)
	}
	if err := atomicfile.Write(path, []byte(base64.StdEncoding.EncodeToString(secret)+"\n"), 0o600); err != nil {
		return fmt.Errorf("write cluster secret: %w", err)
	}
	return nil
}
