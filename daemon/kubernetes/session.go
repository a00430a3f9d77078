package kubernetes

import (
	"cmp"
	"context"
	"crypto/sha256"
	"slices"
	"sync"
	"time"

	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/daemon/runtime/kubelet"
	"nodenet/internal/base/backoff"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/controller"
	"nodenet/internal/placement"
	"nodenet/internal/state"
)

// session is the use of one version of the kubeconfig.
type session struct {
	*Watcher
	kubeconfig [sha256.Size]byte
	pods       *pods
	elect      chan struct{} // the connection or the writer has changed
	probe      chan struct{} // the connection is in doubt

	mu   sync.Mutex
	link link

	// These belong to the election.
	client     *kubeapi.Client
	user       string  // of the kubeconfig
	writer     *writer // nil: another node mirrors the objects
	stopWriter func()
}

// link is the state of the connection to the API server. The zero value is that before the first probe.
type link struct {
	server  string
	cluster string // see state.Kubernetes; empty: not connected
	err     error
	secrets secretsRight
}

// secretsRight is whether a node's token may read the Secrets of all namespaces.
type secretsRight int

const (
	secretsUnknown secretsRight = iota
	secretsDenied
	secretsAllowed
	secretsExposed // allowed, for the token that each kubelet can fetch
)

// faultNoSecrets is among the faults of each watcher whose token may not read Secrets, so that another one is elected.
const faultNoSecrets = "may not read Secrets"

func newSession(w *Watcher, kubeconfig [sha256.Size]byte) *session {
	s := &session{Watcher: w, kubeconfig: kubeconfig, elect: make(chan struct{}, 1), probe: make(chan struct{}, 1)}
	s.pods = newPods(s)
	return s
}

func (s *session) run(ctx context.Context) {
	node, err := s.connect()
	for err != nil {
		s.setLink(link{err: err})
		if !backoff.Sleep(ctx, 5*time.Second) { // the file may name others that are yet to come
			return
		}
		node, err = s.connect()
	}
	defer s.client.Close()
	cache := kubeapi.NewCache(kubeapi.Pods.Where("", "spec.nodeName="+node), s.pods.wakeUp)
	defer s.start(ctx, s.keepProbing,
		func(ctx context.Context) { cache.Run(ctx, s.client, nil) },
		func(ctx context.Context) { s.pods.run(ctx, node, cache) })()
	defer s.resign()
	_ = s.Keep(ctx, controller.Task{Name: "the Kubernetes watcher", Do: s.holdElection, Every: time.Second, Wake: s.elect,
		Only: func(r *state.Record) bool { return r.ID.Kind == state.KindWatcher }})
}

// connect reads the kubeconfig, and returns this node's name in Kubernetes.
func (s *session) connect() (node string, _ error) {
	config, err := kubeapi.Load(s.Kubeconfig)
	if err != nil {
		return "", err
	}
	s.user = config.User
	s.client, err = config.Client()
	return cmp.Or(config.Node, kubelet.HostName()), err
}

// The intervals of the probe. A writer that cannot reach the API server has to give way soon.
const (
	probeTime   = 5 * time.Second
	probeWriter = 2 * time.Second
	probeOthers = 15 * time.Second
)

// keepProbing finds out whether the API server responds, and for which cluster. A watch without events shows neither.
func (s *session) keepProbing(ctx context.Context) {
	for {
		limited, cancel := context.WithTimeout(ctx, probeTime)
		cluster, err := s.client.ClusterID(limited)
		secrets := s.linkNow().secrets
		if err == nil {
			secrets = cmp.Or(s.askForSecrets(limited), secrets)
		}
		cancel()
		if ctx.Err() != nil {
			return
		}
		s.setLink(link{s.client.Server, cluster, err, secrets})
		interval := probeOthers
		if own, ok := state.Lookup[state.Watcher](s.Store.Snapshot(), watcherID(s.Self)); err != nil || !ok || own.Writes {
			interval = probeWriter
		}
		select {
		case <-ctx.Done():
			return
		case <-s.probe:
		case <-time.After(interval):
		}
	}
}

func (s *session) askForSecrets(ctx context.Context) secretsRight {
	switch allowed, err := s.client.MayListSecrets(ctx); {
	case err != nil:
		return secretsUnknown
	case !allowed:
		return secretsDenied
	case s.user == mirror.ObjectName:
		return secretsExposed
	}
	return secretsAllowed
}

func (s *session) setLink(now link) {
	s.mu.Lock()
	was := s.link
	s.link = now
	s.mu.Unlock()
	switch {
	case now.err != nil && was.err == nil:
		s.Log.Warn("no connection to Kubernetes, its objects stay as they are", "server", now.server, "err", now.err)
	case now.err == nil && now.cluster != was.cluster:
		s.Log.Info("connected to Kubernetes", "server", now.server, "cluster", now.cluster)
	default:
		return
	}
	reconcile.Wake(s.elect)
}

func (s *session) linkNow() link {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.link
}

// holdElection starts or stops the writer, and publishes this node's state. Two writers do no harm, so the old one
// goes on until the new one has all objects.
func (s *session) holdElection(ctx context.Context) error {
	now := s.linkNow()
	if now.cluster == "" && now.err == nil {
		return nil
	}
	own := state.Watcher{Cluster: now.cluster, Ingress: !s.Config.Node.Ingress.Off && s.Ingress()}
	if now.secrets == secretsDenied {
		own.Faults = []string{faultNoSecrets}
	}
	sn := s.Store.Snapshot()
	all := mirror.Watchers(sn)
	all[s.Self] = &own
	chosen := chooseWriter(sn, all)
	if s.writer != nil && (s.writer.cluster != now.cluster || chosen != s.Self && all[chosen].Writes) {
		s.resign()
	}
	if s.writer == nil && chosen == s.Self {
		s.Log.Info("this node mirrors the objects of Kubernetes")
		s.writer = newWriter(s, now.cluster)
		s.stopWriter = s.start(ctx, s.writer.loops()...)
		reconcile.Wake(s.probe)
	}
	if s.writer != nil {
		listed, faults := s.writer.progress()
		own.Writes = listed
		own.Faults = append(own.Faults, faults...)
	}
	return s.Ensure(ctx, func(sn *state.Snapshot) []state.Op {
		if mirror.IsStored(sn, watcherID(s.Self), &own) {
			return nil
		}
		return []state.Op{state.Put(state.Owner, state.KindWatcher, state.KubernetesKey, own)}
	})
}

func (s *session) resign() {
	if s.writer != nil {
		s.stopWriter()
		s.writer = nil
	}
}

// chooseWriter returns the node that is to mirror the objects; empty: none is connected. One that is connected to
// another cluster comes last: it can only wait for the operator to accept that cluster. Among the others, those
// that may read Secrets come first.
func chooseWriter(sn *state.Snapshot, all map[state.NodeID]*state.Watcher) state.NodeID {
	among := func(fits func(*state.Watcher) bool) state.NodeID {
		return placement.Chosen(sn.View(), "kubernetes", func(n *state.NodeView) bool {
			w := all[n.ID]
			return n.Available() && w != nil && w.Cluster != "" && fits(w)
		})
	}
	isMirrored := func(w *state.Watcher) bool { return w.Cluster == sn.Kubernetes().Cluster }
	hasSecrets := func(w *state.Watcher) bool { return !slices.Contains(w.Faults, faultNoSecrets) }
	return cmp.Or(among(func(w *state.Watcher) bool { return isMirrored(w) && hasSecrets(w) }), among(isMirrored),
		among(hasSecrets), among(func(*state.Watcher) bool { return true }))
}

// writerOf returns a live node that mirrors the objects now; empty: there is none.
func writerOf(sn *state.Snapshot) (writer state.NodeID) {
	for id, w := range mirror.Watchers(sn) {
		if w.Writes && sn.View().NodeByID(id).Available() {
			writer = max(writer, id)
		}
	}
	return writer
}
