package state

// KindIngressRules: class Mirrored, key "<namespace>/<name>" of an Ingress, value IngressRules.
const KindIngressRules Kind = "kubernetes-ingress-rules"

// IngressRules has the operator's consent to open an Ingress that an earlier release stored as closed.
type IngressRules struct {
	Epoch  uint64 `json:"epoch" cbor:"1,keyasint"` // see Kubernetes; the record counts in no other
	Opened bool   `json:"opened,omitempty" cbor:"2,keyasint,omitempty"`
}

// Validate implements value.
func (*IngressRules) Validate() error { return nil }
