package certs

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/json"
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

	mu     sync.Mutex
	open   map[string]opened // by name
	last   *state.Snapshot   // that values is complete for
	values map[string][]byte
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

// read returns all values by name. A value that cannot be decrypted keeps its last readable version, if there is one.
// The caller must not change the map.
func (v *vault) read() map[string][]byte {
	v.mu.Lock()
	defer v.mu.Unlock()
	sn := v.store.Snapshot()
	if sn == v.last {
		return v.values
	}
	v.last = sn
	now, out := map[string]opened{}, map[string][]byte{}
	for _, s := range state.All[state.Sealed](sn) {
		o, known := v.open[s.Name]
		if !known || o.sealed != s {
			if plain, err := v.decrypt(s); err == nil {
				o = opened{s, plain}
			} else {
				v.last = nil // the secret may arrive without a change of the tables
			}
			if o.sealed == nil {
				continue
			}
		}
		now[s.Name], out[s.Name] = o, o.plain
	}
	v.open, v.values = now, out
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

// seal returns the op that stores a value, encrypted with the secret in use.
func (v *vault) seal(name string, plain []byte) (state.Op, error) {
	secret := v.secrets()[0]
	c, err := cipherOf(secret.Bytes)
	if err != nil {
		return state.Op{}, err
	}
	s := state.Sealed{Name: name, Secret: secret.Print, Data: c.Seal(nil, nil, plain, []byte(name))}
	return state.Put(state.Cluster, state.KindSealed, name, s), nil
}

// write stores values by name, all or none, on disk before it returns. A nil value is deleted.
func (v *vault) write(ctx context.Context, values map[string][]byte) error {
	_, err := v.store.Write(ctx, func(sn *state.Snapshot) (ops []state.Op, _ error) {
		for name, plain := range values {
			if plain == nil {
				if sn.Has(sealedID(name)) {
					ops = append(ops, state.Del(state.Cluster, state.KindSealed, name))
				}
				continue
			}
			op, err := v.seal(name, plain)
			if err != nil {
				return nil, err
			}
			ops = append(ops, op)
		}
		return ops, nil
	})
	v.read() // while the secret is known
	return err
}

// decode returns a value in JSON. One that is missing or damaged is the zero value.
func decode[T any](text []byte) (value T) {
	if json.Unmarshal(text, &value) != nil {
		return *new(T)
	}
	return value
}

// encode returns a value of this package in JSON.
func encode[T any](value T) []byte {
	text, _ := json.Marshal(value) // only years beyond 9999 fail, and the value is then deleted
	return text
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

// reseal encrypts with the secret in use what was encrypted with another.
func (v *vault) reseal(ctx context.Context) error {
	v.read()
	inUse := v.secrets()[0].Print
	v.mu.Lock()
	stale := maps.Clone(v.open)
	v.mu.Unlock()
	if maps.DeleteFunc(stale, func(_ string, o opened) bool { return o.sealed.Secret == inUse }); len(stale) == 0 {
		return nil
	}
	_, err := v.store.Write(ctx, func(sn *state.Snapshot) (ops []state.Op, _ error) {
		for name, o := range stale {
			if now, _ := state.Lookup[state.Sealed](sn, sealedID(name)); now != o.sealed {
				continue
			}
			op, err := v.seal(name, o.plain)
			if err != nil {
				return nil, err
			}
			ops = append(ops, op)
		}
		return ops, nil
	})
	v.read()
	return err
}

// Reseal encrypts the stored keys with the secret in use. One node does that. With last, the former secret is about
// to be dropped, and each node encrypts what is left: after a restart it could not read that any more.
func (c *Certs) Reseal(ctx context.Context, last bool) error {
	if !last && !c.chosen() {
		return nil
	}
	return c.vault.reseal(ctx)
}
