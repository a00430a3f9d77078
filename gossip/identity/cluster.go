package identity

import (
	"crypto/rand"
	"encoding/base32"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"nodenet/config"
	"nodenet/internal/base/atomicfile"
	"nodenet/internal/state"
)

const clusterFile = "cluster.json"

// Cluster is what the state directory knows of the cluster, in
// dir/cluster.json. The secret lies in a file of its own. An empty ID means
// that the node has not met its cluster yet.
type Cluster struct {
	ID        string   `json:"id"`
	Name      string   `json:"name"`
	RingID    string   `json:"ringId"`
	Bootstrap bool     `json:"bootstrap,omitempty"` // this node made the cluster
	Synced    bool     `json:"synced,omitempty"`    // this node has held all of the tables once
	Seeds     []string `json:"seeds,omitempty"`     // host:port of the sync port, as joined by
	Peers     []string `json:"peers,omitempty"`     // last known sync addresses, kept up to date
	// Addr is the address of this host at which a peer was connected last; zero: none yet.
	Addr netip.Addr `json:"addr,omitzero"`
	// Dialed: the issuer of its token connected to this node, so it has no seeds and waits for the members.
	Dialed bool `json:"dialed,omitempty"`
	// Endpoint is that HOST:PORT, unless it was the host's own address. It is the default of the Nodefile's `endpoint`.
	Endpoint string `json:"endpoint,omitempty"`
	// Absent are the nodes that were dead, and since when, as last seen with a living peer.
	Absent map[state.NodeID]time.Time `json:"absent,omitempty"`

	// Provisional: the daemon created the cluster because there was none. Until it is
	// used, the node can still become a member of another one.
	Provisional bool `json:"provisional,omitempty"`
	// Encrypt: this node made the cluster with encryption. The tables say whether it is still on.
	Encrypt bool `json:"encrypt,omitempty"`
	// Closed: this node created the cluster closed to untrusted clients. The cluster state has the present mode.
	Closed bool `json:"closed,omitempty"`
	// Ports were chosen by the node that created the cluster. Tokens and snapshots pass them on.
	Ports config.Ports `json:"ports,omitzero"`
	// Ranges are passed on likewise.
	Ranges config.Ranges `json:"ranges,omitzero"`
}

// NewCluster makes a cluster with random IDs; the caller's node owns every
// range of its ring.
func NewCluster(name string) *Cluster {
	return &Cluster{ID: randomID(), Name: name, RingID: randomID(), Bootstrap: true}
}

// randomID returns 80 random bits in lower case.
func randomID() string {
	var b [10]byte
	rand.Read(b[:]) // never fails, see crypto/rand
	return strings.ToLower(base32.StdEncoding.EncodeToString(b[:]))
}

// LoadCluster reads dir/cluster.json. The error is fs.ErrNotExist when there
// is none.
func LoadCluster(dir string) (*Cluster, error) {
	path := filepath.Join(dir, clusterFile)
	b, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("read cluster: %w", err)
	}
	var c Cluster
	if err := json.Unmarshal(b, &c); err != nil {
		return nil, fmt.Errorf("read cluster %s: %w: restore it from a backup, or remove it and join the cluster "+
			"again with a token", path, err)
	}
	return &c, nil
}

// Save replaces dir/cluster.json atomically and durably.
func (c *Cluster) Save(dir string) error {
	b, err := json.MarshalIndent(c, "", "\t")
	if err != nil {
		return fmt.Errorf("save cluster: %w", err)
	}
	if err := atomicfile.Write(filepath.Join(dir, clusterFile), append(b, '\n'), 0o600); err != nil {
		return fmt.Errorf("save cluster: %w", err)
	}
	return nil
}

// Clone returns a deep copy.
func (c *Cluster) Clone() *Cluster {
	d := *c
	d.Seeds, d.Peers, d.Absent = slices.Clone(c.Seeds), slices.Clone(c.Peers), maps.Clone(c.Absent)
	return &d
}
