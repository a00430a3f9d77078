package certs

import (
	"context"
	"io/fs"
	"strings"

	"github.com/caddyserver/certmagic"
)

// storage keeps what certmagic stores in the cluster's tables.
type storage struct{ *Certs }

// acmePrefix begins the names of its values.
const acmePrefix = "acme/"

// Store implements certmagic.Storage.
func (s *storage) Store(ctx context.Context, key string, value []byte) error {
	return s.vault.write(ctx, acmePrefix+key, value, nil)
}

// Load implements certmagic.Storage.
func (s *storage) Load(_ context.Context, key string) ([]byte, error) {
	if v, ok := s.vault.read()[acmePrefix+key]; ok {
		return v, nil
	}
	return nil, fs.ErrNotExist
}

// Delete implements certmagic.Storage.
func (s *storage) Delete(ctx context.Context, key string) error {
	return s.vault.remove(ctx, func(name string) bool { return strings.HasPrefix(name+"/", acmePrefix+key+"/") })
}

// Exists implements certmagic.Storage.
func (s *storage) Exists(ctx context.Context, key string) bool {
	all, _ := s.List(ctx, key, true)
	return len(all) > 0
}

// List implements certmagic.Storage.
func (s *storage) List(_ context.Context, path string, recursive bool) (keys []string, _ error) {
	seen := map[string]bool{}
	for name := range s.vault.read() {
		key, ours := strings.CutPrefix(name, acmePrefix)
		rest, below := strings.CutPrefix(key, path)
		if !ours || !below || path != "" && rest != "" && rest[0] != '/' {
			continue
		}
		if first, _, deeper := strings.Cut(strings.TrimPrefix(rest, "/"), "/"); deeper && !recursive {
			key = strings.TrimPrefix(path+"/"+first, "/")
		}
		if !seen[key] {
			seen[key] = true
			keys = append(keys, key)
		}
	}
	if len(keys) == 0 {
		return nil, fs.ErrNotExist
	}
	return keys, nil
}

// Stat implements certmagic.Storage.
func (s *storage) Stat(ctx context.Context, key string) (certmagic.KeyInfo, error) {
	v, err := s.Load(ctx, key)
	if err != nil && s.Exists(ctx, key) {
		return certmagic.KeyInfo{Key: key}, nil
	}
	return certmagic.KeyInfo{Key: key, Size: int64(len(v)), IsTerminal: err == nil}, err
}

// Lock implements certmagic.Locker. The whole order has the cluster's lock already.
func (s *storage) Lock(context.Context, string) error { return nil }

// Unlock implements certmagic.Locker.
func (s *storage) Unlock(context.Context, string) error { return nil }
