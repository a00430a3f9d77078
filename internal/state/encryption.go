package state

import (
	"fmt"
	"hash/crc32"
	"net/netip"

	"nodenet/spec"
	"nodenet/spec/word"
)

// KindEncryption: class Cluster, key "cluster", value Encryption.
const KindEncryption Kind = "encryption"

// EncryptionID is the ID of the cluster's one record of that kind. It is never deleted.
var EncryptionID = ID{Class: Cluster, Kind: KindEncryption, Key: "cluster"}

// Phase is a step between an unencrypted and an encrypted cluster. Nodes in neighbouring phases exchange packets,
// so the cluster takes one step at a time, when all nodes have taken the last one.
type Phase uint8

// The phases, in their order.
const (
	PhaseOff   Phase = iota // there is no WireGuard device
	PhaseTrial              // nodes find their encrypted ways, which workloads do not use
	PhaseCarry              // nodes send encrypted packets, and accept both kinds
	PhaseOn                 // nodes neither send nor accept unencrypted packets
)

func (p Phase) String() string { return [...]string{"off", "trial", "carry", "on"}[min(p, PhaseOn)] }

// DefaultTunnelRange is reserved (RFC 1112, section 4), so no network has it. Linux routes it like any other.
var DefaultTunnelRange = netip.MustParsePrefix("240.0.0.0/5")

// Encryption says whether packets between the nodes are encrypted. The zero value means that there is no record.
type Encryption struct {
	Wanted bool         `json:"wanted" cbor:"1,keyasint,omitempty"` // Phase moves towards on; else towards off
	Phase  Phase        `json:"phase" cbor:"2,keyasint,omitempty"`
	Range  netip.Prefix `json:"range" cbor:"3,keyasint"` // of the nodes' tunnel addresses
	// Force lets the present switch go on without nodes that do not follow.
	Force bool `json:"force,omitempty" cbor:"4,keyasint,omitempty"`
	// Failure says why the last trial failed, until one succeeds or the operator chooses.
	Failure string `json:"failure,omitempty" cbor:"5,keyasint,omitempty"`
}

// MaxFailure bounds Encryption.Failure, in bytes.
const MaxFailure = 2048

// Key returns the record key.
func (*Encryption) Key() string { return EncryptionID.Key }

// Validate implements value.
func (e *Encryption) Validate() error {
	if e.Phase > PhaseOn {
		return fmt.Errorf("phase %d: not known", e.Phase)
	}
	if len(e.Failure) > MaxFailure {
		return fmt.Errorf("failure: more than %d bytes", MaxFailure)
	}
	if err := word.CheckPrefix(e.Range); err != nil {
		return fmt.Errorf("range %w", err)
	}
	first, last := e.Range.Addr(), spec.Last(e.Range)
	if !first.Is4() || e.Range != e.Range.Masked() || e.Range.Bits() < 5 || e.Range.Bits() > 16 ||
		!first.IsGlobalUnicast() || !last.IsGlobalUnicast() || first.As4()[0] == 0 {
		return fmt.Errorf("range %s: want an IPv4 range for hosts, from /5 to /16, such as %s", e.Range, DefaultTunnelRange)
	}
	return nil
}

// Encryption returns the cluster's record; zero: there is none. Encryption counts as on if the record cannot be
// used, or if a node's key has arrived before it: nothing is sent unencrypted by mistake.
func (sn *Snapshot) Encryption() Encryption {
	r := sn.tables.get(EncryptionID)
	if e, ok := valueOf[Encryption](r); ok {
		return *e
	}
	on := Encryption{Wanted: true, Phase: PhaseOn, Range: DefaultTunnelRange}
	for range allOf[WireGuard](sn) {
		return on
	}
	if r != nil && !r.Deleted {
		return on
	}
	return Encryption{}
}

func encryptionChanged(d *derivation, _ edit) { d.dirty.ownership = true }

// encryptionStep marks all that depends on the cluster's phase.
func (d *derivation) encryptionStep() {
	e := d.sn.Encryption()
	if e.Phase != d.Encryption.Phase {
		d.dirty.networks = true
		for id := range d.nodeAt {
			d.dirty.nodes[id] = true
		}
	}
	if e != d.Encryption {
		d.Encryption, d.changed.Nodes, d.changed.Networks = e, true, true
	}
}

// Encryptable reports whether the packets of a network between nodes can be encrypted. Machines that are no nodes
// take part in a LAN, and in a segment with `remote` or `group`.
func Encryptable(n *spec.Network) bool {
	return !n.Local() && !n.OnLAN() && !n.AddressesOnly && len(n.Remotes) == 0 && !n.Group.IsValid()
}

// encrypt makes a network's view follow the cluster's phase. WireGuard accepts only a peer's own address as a source,
// so all packets need VXLAN inside it.
func (n *NetworkView) encrypt(p Phase) {
	if p == PhaseOff || !Encryptable(&n.Network) {
		return
	}
	n.Phase = p
	if n.Overlay == spec.OverlayRoutes {
		// All nodes derive this number alike. It is in the upper half, away from those that networks get by default.
		n.TunnelID = 1<<23 | crc32.ChecksumIEEE([]byte(n.Name))>>9
		n.Overlay, n.Port = spec.OverlayAuto, spec.DefaultTunnelPort
	}
	if n.Overlay == spec.OverlayAuto && p >= PhaseCarry {
		n.Overlay = spec.OverlayVXLAN
	}
}
