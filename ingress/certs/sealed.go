package certs

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"errors"
	"maps"
	"sync"

	"nodenet/internal/state"
)

// Secret is a secret of the cluster and its fingerprint.
type Secret struct {
	Print string
	Bytes []byte
}

// vault has what the nodes share and nobody else may read. The tables have it
// encrypted. A node remembers what it could read, and encrypts it again with each new
// secret, even when the old one is no longer known.
type vault struct {
	store   *state.Store
	secrets func() []Secret // that are valid now, the one in use first

	mu   sync.Mutex
	open map[string]opened // by name
}

type opened struct {
	sealed *state.Sealed // the version that was read
	plain  []byte
}

var errLocked = errors.New("encrypted with a secret that this node does not have")

// cipherOf returns the cipher that follows from a secret.
func cipherOf(secret []byte) (cipher.AEAD, error) {
	key, err := hkdf.Key(sha256.New, secret, nil, "nodenet sealed records", 32)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

// read returns all values by name. What cannot be read has the value of before, or none.
func (v *vault) read() map[string][]byte {
	v.mu.Lock()
	defer v.mu.Unlock()
	now, out := map[string]opened{}, map[string][]byte{}
	for _, s := range state.All[state.Sealed](v.store.Snapshot()) {
		o, known := v.open[s.Name]
		if !known || o.sealed != s {
			if plain, err := v.decrypt(s); err == nil {
				o = opened{s, plain}
			} else if !known {
				continue
			}
		}
		now[s.Name], out[s.Name] = o, o.plain
	}
	v.open = now
	return out
}

func (v *vault) decrypt(s *state.Sealed) ([]byte, error) {
	for _, secret := range v.secrets() {
		if secret.Print == s.Secret {
			c, err := cipherOf(secret.Bytes)
			if err != nil {
				return nil, err
			}
			return c.Open(nil, nil, s.Data, []byte(s.Name))
		}
	}
	return nil, errLocked
}

func sealedID(name string) state.ID {
	return state.ID{Class: state.Cluster, Kind: state.KindSealed, Key: name}
}

// write stores a value on disk before it returns. With over, it only replaces that
// version.
func (v *vault) write(ctx context.Context, name string, plain []byte, over *state.Sealed) error {
	secret := v.secrets()[0]
	c, err := cipherOf(secret.Bytes)
	if err != nil {
		return err
	}
	s := state.Sealed{Name: name, Secret: secret.Print, Data: c.Seal(nil, nil, plain, []byte(name))}
	_, err = v.store.Write(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		if now, _ := state.Lookup[state.Sealed](sn, sealedID(name)); over != nil && now != over {
			return nil, nil
		}
		return []state.Op{state.Put(state.Cluster, state.KindSealed, name, s)}, nil
	})
	v.read() // while the secret is known
	return err
}

// remove deletes the values whose names match.
func (v *vault) remove(ctx context.Context, match func(name string) bool) error {
	_, err := v.store.Write(ctx, func(sn *state.Snapshot) (ops []state.Op, _ error) {
		for _, s := range state.All[state.Sealed](sn) {
			if match(s.Name) {
				ops = append(ops, state.Del(state.Cluster, state.KindSealed, s.Name))
			}
		}
		return ops, nil
	})
	return err
}

// renew encrypts with the secret in use what was encrypted with another.
func (v *vault) renew(ctx context.Context) error {
	v.mu.Lock()
	all := maps.Clone(v.open)
	v.mu.Unlock()
	for name, o := range all {
		if o.sealed.Secret != v.secrets()[0].Print {
			if err := v.write(ctx, name, o.plain, o.sealed); err != nil {
				return err
			}
		}
	}
	return nil
}
