// Package rotation holds the cluster secrets of a running node, and replaces them on all nodes without closing a
// connection. Every node has a Keeper, which carries out single steps and saves them. The node on which an operator
// starts a rotation drives it; a node that missed a step learns it from its peers.
package rotation

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"nodenet/gossip/identity"
	"nodenet/internal/base/filestamp"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/state"
)

// Options configures a Keeper. All fields are needed, except where a comment says otherwise.
type Options struct {
	Identity   *identity.Identity
	Name       string // the node's, for people
	Secret     []byte // as read from SecretFile; a keyring in StateDir comes first
	SecretFile string // empty: there is none
	StateDir   string // empty: nothing is saved
	Store      *state.Store
	Logger     *slog.Logger
	Now        func() time.Time
	Tick       time.Duration // between looks at the nodes while a rotation waits
	Rest       time.Duration // for packets with the former secret to arrive before it is retired

	// ClusterID is empty until Named is closed. It is called with the Keeper's lock held.
	ClusterID func() string
	Named     <-chan struct{}
	// Call sends a request to a node, this one included. Serve answers it there.
	Call func(ctx context.Context, to state.NodeID, method string, req []byte) ([]byte, error)
	// Peers lists the connected nodes.
	Peers func() []Peer
	// Settled is called at an interval while no rotation is under way, by Run alone.
	Settled func(context.Context)
	// Reseal encrypts with the secret in use what was stored under a former one. It is called after a change of the
	// secret in use, and with last before the former one is retired, which an error prevents. It may be nil.
	Reseal func(ctx context.Context, last bool) error
	// Save replaces the saving of a changed keyring in StateDir. It may be nil.
	Save func(identity.Keyring) error
}

// Peer is a connected node.
type Peer struct {
	ID   state.NodeID
	Name string
}

// Keeper holds the secrets of one node and keeps their copies equal: the keyring on disk, the secret file, and
// memberlist's keys. It is safe for concurrent use.
type Keeper struct {
	o          Options
	self       state.NodeID
	log        *slog.Logger
	secrets    atomic.Pointer[identity.Secrets]
	memberKeys *memberlist.Keyring
	fileNote   atomic.Value // string: what is wrong with the secret file
	rotating   atomic.Bool  // this node drives a rotation
	wake       chan struct{}

	mu        sync.Mutex      // one change of secrets at a time
	fileStamp filestamp.Stamp // of the secret file when it was last read
}

// New reads what the node holds: the keyring of an earlier run, and
// what was put into the secret file since.
func New(o Options) (*Keeper, error) {
	if o.Save == nil {
		o.Save = func(r identity.Keyring) error { return r.Save(o.StateDir) }
	}
	k := &Keeper{o: o, self: o.Identity.ID, log: o.Logger, wake: make(chan struct{}, 1)}
	if err := k.open(); err != nil {
		return nil, err
	}
	return k, nil
}

// Held returns the secrets that the node holds now. They are not to be changed.
func (k *Keeper) Held() *identity.Secrets { return k.secrets.Load() }

// MemberKeys returns the keyring for memberlist, which follows Held.
func (k *Keeper) MemberKeys() *memberlist.Keyring { return k.memberKeys }

// Note says what is wrong with the secret file; empty: nothing.
func (k *Keeper) Note() string {
	note, _ := k.fileNote.Load().(string)
	return note
}

func (k *Keeper) open() error {
	cluster := k.o.ClusterID()
	r := identity.Keyring{Cluster: cluster, Primary: k.o.Secret}
	what := identity.FileSame
	if k.o.StateDir != "" && cluster != "" {
		saved, err := identity.LoadKeyring(k.o.StateDir)
		switch {
		case err == nil && saved.Cluster == cluster:
			r, what = saved.WithFile(k.o.Secret)
			if what == identity.FileNew {
				if err := r.Save(k.o.StateDir); err != nil {
					return err
				}
			}
		case err != nil && !errors.Is(err, fs.ErrNotExist):
			k.log.Error("keyring not used, the secret file is", "err", err)
		}
	}
	s, err := identity.NewSecrets(r, k.o.Identity)
	if err != nil {
		return err
	}
	if k.memberKeys, err = memberlist.NewKeyring(s.MemberKeys, s.MemberKeys[0]); err != nil {
		return fmt.Errorf("create membership keyring: %w", err)
	}
	k.secrets.Store(s)
	k.fileStamp = filestamp.Of(k.o.SecretFile)
	k.reportSecretFile(what, r)
	return nil
}

// install makes r what the node holds: on disk first, then for new connections
// and packets. Connections that exist are not touched. k.mu is held.
func (k *Keeper) install(r identity.Keyring) error {
	r.Cluster = k.o.ClusterID()
	old := k.Held()
	s, err := identity.NewSecrets(r, k.o.Identity)
	if err != nil {
		return err
	}
	if k.o.StateDir != "" && r.Cluster != "" {
		if err := k.o.Save(r); err != nil {
			return err
		}
	}
	for _, key := range s.MemberKeys {
		if err := k.memberKeys.AddKey(key); err != nil {
			return fmt.Errorf("add membership key: %w", err)
		}
	}
	if err := k.memberKeys.UseKey(s.MemberKeys[0]); err != nil {
		return fmt.Errorf("use membership key: %w", err)
	}
	for _, key := range old.MemberKeys {
		if !slices.ContainsFunc(s.MemberKeys, func(x []byte) bool { return bytes.Equal(x, key) }) {
			if err := k.memberKeys.RemoveKey(key); err != nil {
				return fmt.Errorf("remove membership key: %w", err)
			}
		}
	}
	k.secrets.Store(s)
	if identity.Fingerprint(old.Primary) != identity.Fingerprint(r.Primary) {
		// The ring is what counts, the file follows it; a start between the
		// two writes finds the former secret there and repeats this.
		k.fileNote.Store(k.writeSecret(r))
	}
	return nil
}

// change carries out a step.
func (k *Keeper) change(step func(identity.Keyring) (identity.Keyring, error)) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.readSecretFile()
	old := k.Held().Keyring
	r, err := step(old)
	if err != nil || r.Equal(old) {
		return err
	}
	if err := k.install(r); err != nil {
		return err
	}
	k.log.Info("cluster secret", "uses", identity.Fingerprint(r.Primary), "next", identity.Fingerprint(r.Next),
		"previous", identity.Fingerprint(r.Previous))
	reconcile.Wake(k.wake)
	return nil
}
