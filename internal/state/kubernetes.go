package state

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"nodenet/spec"
	"nodenet/spec/word"
)

// The records of the Kubernetes watcher. Services, policies and routes have their usual kinds, in the class Mirrored.
// See docs/internals/decisions/0013-kubernetes.md.
const (
	// KindKubernetes: class Mirrored, key KubernetesKey, value Kubernetes.
	KindKubernetes Kind = "kubernetes"
	// KindWatcher: class Owner, key KubernetesKey, value Watcher.
	KindWatcher Kind = "kubernetes-watcher"
	// KindSlice: class Mirrored, key "<namespace>/<service>/<slice>", value Slice.
	KindSlice Kind = "endpoint-slice"
	// KindObjectProblems: class Mirrored, key "<kind> <namespace>/<name>", value ObjectProblems.
	KindObjectProblems Kind = "kubernetes-problems"
)

// KubernetesKey is the key of the records of which a cluster or node has one.
const KubernetesKey = "cluster"

// Kubernetes names the Kubernetes cluster that is mirrored.
type Kubernetes struct {
	// Cluster is the UID of its namespace kube-system; empty: none is mirrored.
	Cluster string `json:"cluster,omitempty" cbor:"1,keyasint,omitempty"`
	// Epoch rises whenever resource versions start again: with another cluster, or after a restore of etcd.
	Epoch  uint64         `json:"epoch" cbor:"2,keyasint"`
	Ranges []netip.Prefix `json:"ranges,omitempty" cbor:"3,keyasint,omitempty"` // of ClusterIPs, sorted
	// HasPolicies is set once all policies have been mirrored. New pods are closed until then.
	HasPolicies bool `json:"hasPolicies,omitempty" cbor:"4,keyasint,omitempty"`
}

// versionBits is how much of a generation holds the resource version. The epoch has the rest.
const versionBits = 48

// MaxResourceVersion is the highest one that a generation can hold.
const MaxResourceVersion uint64 = 1<<versionBits - 1

// Generation returns that of a record which shows the API at a resource version. So a stale watcher loses each merge.
func (k *Kubernetes) Generation(version uint64) uint64 { return k.Epoch<<versionBits | version }

// Validate implements value.
func (k *Kubernetes) Validate() error {
	if k.Epoch == 0 || k.Epoch >= maxCount>>versionBits {
		return fmt.Errorf("epoch %d: out of range", k.Epoch)
	}
	return checkPrefixes("range", k.Ranges...)
}

// Kubernetes returns the cluster's record, or the zero value.
func (sn *Snapshot) Kubernetes() Kubernetes {
	if k, ok := Lookup[Kubernetes](sn, ID{Class: Mirrored, Kind: KindKubernetes, Key: KubernetesKey}); ok {
		return *k
	}
	return Kubernetes{}
}

// MirroredKeys returns the keys of the live Mirrored records of a kind, valid or not, that begin with a prefix.
func (sn *Snapshot) MirroredKeys(kind Kind, prefix string) (keys []string) {
	for r := range sn.tables.scan(ID{Class: Mirrored, Kind: kind, Key: prefix}) {
		if !r.Deleted {
			keys = append(keys, r.ID.Key)
		}
	}
	return keys
}

// MirroredVersion returns the highest resource version at which a record of a kind was written or deleted in an epoch.
func (sn *Snapshot) MirroredVersion(kind Kind, epoch uint64) (version uint64) {
	for r := range sn.tables.scan(ID{Class: Mirrored, Kind: kind}) {
		if r.Version.Gen>>versionBits == epoch {
			version = max(version, r.Version.Gen&MaxResourceVersion)
		}
	}
	return version
}

// maxMirrored bounds the value of a Mirrored record, in bytes. Many must fit into one frame.
const maxMirrored = 256 << 10

// CheckMirrored returns why a value cannot be stored under a key, or nil. One such value would fail a whole Write.
func CheckMirrored[T any](key string, v *T) error {
	r := Record{ID: ID{Class: Mirrored, Kind: kindFor[T](), Key: key}}
	if err := r.ID.Validate(); err != nil {
		return err
	}
	var err error
	if r.Value, err = Encode(v); err != nil {
		return err
	}
	if len(r.Value) > maxMirrored {
		return fmt.Errorf("it has %d bytes, and the limit is %d", len(r.Value), maxMirrored)
	}
	_ = r.decode() // Invalid has the reason without the record's ID
	return r.Invalid()
}

// Watcher is the state of a node that is set up for Kubernetes.
type Watcher struct {
	// Cluster is the one that its API server belongs to, as in Kubernetes; empty: it is not connected.
	Cluster string `json:"cluster,omitempty" cbor:"1,keyasint,omitempty"`
	Writes  bool   `json:"writes,omitempty" cbor:"2,keyasint,omitempty"`  // it has listed all objects, and mirrors them
	Ingress bool   `json:"ingress,omitempty" cbor:"3,keyasint,omitempty"` // its ingress is on
	// Faults are the lists that fail while it is to mirror them.
	Faults []string `json:"faults,omitempty" cbor:"4,keyasint,omitempty"`
}

// Validate implements value.
func (w *Watcher) Validate() error { return nil }

// ObjectProblems are the reasons why an object of Kubernetes is not in force as it is written.
type ObjectProblems struct {
	Problems []ObjectProblem `json:"problems" cbor:"1,keyasint"`
}

// ObjectProblem is one of them.
type ObjectProblem struct {
	Code string `json:"code" cbor:"1,keyasint"` // of package health
	Text string `json:"text" cbor:"2,keyasint"`
	Fix  string `json:"fix,omitempty" cbor:"3,keyasint,omitempty"`
}

// Validate implements value.
func (p *ObjectProblems) Validate() error { return nil }

// Slice is an EndpointSlice: some backends of a service from Kubernetes.
type Slice struct {
	Ports    []spec.Port    `json:"ports,omitempty" cbor:"1,keyasint,omitempty"` // by the names of the service's ports
	Backends []SliceBackend `json:"backends" cbor:"2,keyasint"`
}

// SliceBackend is a backend in a Slice.
type SliceBackend struct {
	Addr     netip.Addr `json:"addr" cbor:"1,keyasint"`
	Hostname string     `json:"hostname,omitempty" cbor:"2,keyasint,omitempty"`
	Ready    bool       `json:"ready,omitempty" cbor:"3,keyasint,omitempty"`
	Draining bool       `json:"draining,omitempty" cbor:"4,keyasint,omitempty"` // it terminates, but still serves
	Pod      bool       `json:"pod,omitempty" cbor:"5,keyasint,omitempty"`      // the address is that of a pod
}

// Validate implements value.
func (s *Slice) Validate() error {
	for _, b := range s.Backends {
		if !word.OfHost(b.Addr) {
			return fmt.Errorf("address %s: not the address of a host", b.Addr)
		}
		if b.Hostname != "" && !word.IsLabel(b.Hostname) {
			return fmt.Errorf("host name %q: not a DNS label", b.Hostname)
		}
	}
	if slices.ContainsFunc(s.Ports, func(p spec.Port) bool { return !word.IsProtocol(p.Protocol) }) {
		return errors.New("a port is not of tcp, udp or sctp")
	}
	return nil
}

// IsPod reports whether the endpoint is a pod of Kubernetes.
func (e *Endpoint) IsPod() bool { return e.Labels[spec.LabelPod] != "" }

// IsClosedPod reports whether the endpoint is a pod whose labels are not known. It has no connections and no name.
func (e *Endpoint) IsClosedPod() bool { return e.Pending() && spec.IsClosedPod(e.Labels) }
