package state

// KindPublishMode: class Cluster, key "cluster", value PublishMode. It is never deleted.
const KindPublishMode Kind = "publish-mode"

// PublishModeID is the ID of the cluster's one record of that kind.
var PublishModeID = ID{Class: Cluster, Kind: KindPublishMode, Key: "cluster"}

// PublishMode has the settings for all published ports. A cluster that an earlier release created has no such record.
type PublishMode struct {
	// IPv6 opens the ports of IPv4-only workloads on the IPv6 addresses of their nodes.
	IPv6 bool `json:"ipv6" cbor:"1,keyasint,omitempty"`
	// Initial is set until an operator chooses. A node of the baseline reads it.
	Initial bool `json:"initial,omitempty" cbor:"2,keyasint,omitempty"`
}

// Key returns the record key.
func (*PublishMode) Key() string { return PublishModeID.Key }

// Validate implements value.
func (*PublishMode) Validate() error { return nil }

func publishModeChanged(d *derivation, _ edit) {
	m, valid := Lookup[PublishMode](d.sn, PublishModeID)
	d.PublishIPv6 = valid && m.IPv6
}
