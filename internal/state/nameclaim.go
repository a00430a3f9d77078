package state

import (
	"cmp"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"

	"nodenet/spec/word"
)

// KindNameClaim: class Owner, key "<runtime>/<container>", value NameClaim.
const KindNameClaim Kind = "name-claim"

// FeatureNameClaims is that of the nodes that maintain their claims. A node that goes back to an older version leaves
// them as they are.
const FeatureNameClaims = "name-claims"

func (n *NodeView) hasNameClaims() bool {
	return n != nil && slices.Contains(n.Features, FeatureNameClaims)
}

// NameClaim keeps the names of a container of Docker or Podman from its creation to its removal. An endpoint has them
// only while the container runs.
type NameClaim struct {
	Runtime   string `cbor:"1,keyasint"` // a kind of endpoint, such as EndpointDocker
	Container string `cbor:"2,keyasint"` // its name
	Project   string `cbor:"3,keyasint,omitempty"`
	// Boot is that of its node to which the Addrs belong; empty: it has none.
	Boot     string         `cbor:"4,keyasint,omitempty"`
	Networks []ClaimedNames `cbor:"5,keyasint"`
}

// ClaimedNames are those of a container on one network.
type ClaimedNames struct {
	Network string `cbor:"1,keyasint"`
	// Namespace is empty for a network of the runtime's own, such as a bridge of Compose.
	Namespace string   `cbor:"2,keyasint,omitempty"`
	Names     []string `cbor:"3,keyasint"` // as the user wrote them
	// Addrs are those on a network of the runtime, while the container runs.
	Addrs []netip.Addr `cbor:"4,keyasint,omitempty"`

	// The rest is for networks of the cluster.
	Service string `cbor:"5,keyasint,omitempty"` // that it is a backend of
	// Since is when it came to the network, or the container that it replaces, in Unix milliseconds.
	Since int64 `cbor:"6,keyasint,omitempty"`
}

// Key returns the key of its record.
func (c *NameClaim) Key() string { return c.Runtime + "/" + c.Container }

// Validate implements value.
func (c *NameClaim) Validate() error {
	for _, n := range c.Networks {
		if n.Network == "" || n.Namespace != "" && !word.IsLabel(n.Namespace) {
			return fmt.Errorf("network %q in namespace %q: want a name and a DNS label", n.Network, n.Namespace)
		}
		if err := cmp.Or(checkContainerNames(n.Names), checkAddrs("address", n.Addrs...)); err != nil {
			return err
		}
	}
	return nil
}

// NameClaimView is a claim with its node.
type NameClaimView struct {
	*NameClaim
	Owner NodeID
}

func compareNameClaims(a, b *NameClaimView) int {
	return cmp.Or(cmp.Compare(a.Owner, b.Owner), cmp.Compare(a.Runtime, b.Runtime), cmp.Compare(a.Container, b.Container))
}

// NameClaims returns those of all nodes. One that did not change is the same pointer in the next view.
func (v *View) NameClaims() iter.Seq[*NameClaimView] { return v.nameClaims.all() }

// WithNameClaims is for tests, like NewView.
func (v *View) WithNameClaims(claims []*NameClaimView) *View {
	for _, c := range claims {
		v.nameClaims.put(c)
	}
	return v
}

func (v *View) nameClaim(id ID) *NameClaimView {
	runtime, container, _ := strings.Cut(id.Key, "/")
	c, _ := v.nameClaims.get(&NameClaimView{Owner: id.Owner, NameClaim: &NameClaim{Runtime: runtime, Container: container}})
	return c
}

func nameClaimChanged(d *derivation, e edit) {
	d.dirty.nameClaims = append(d.dirty.nameClaims, e.new.ID)
}

// nameClaimsStep follows the records. The claims of a dead node count, but not those of one that is gone for good.
func (d *derivation) nameClaimsStep() {
	for owner := range d.dirty.nodes {
		if !d.dirty.forgotten && d.old.NodeByID(owner).hasNameClaims() == d.NodeByID(owner).hasNameClaims() {
			continue
		}
		all := ID{Class: Owner, Kind: KindNameClaim, Owner: owner}
		for r := range d.sn.tables.scan(all) {
			d.dirty.nameClaims = append(d.dirty.nameClaims, r.ID)
		}
	}
	if len(d.dirty.nameClaims) > 0 { // most views share the tree itself
		d.nameClaims = d.nameClaims.clone()
	}
	for _, id := range d.dirty.nameClaims {
		was := d.nameClaim(id)
		r := d.sn.tables.get(id)
		claim, ok := valueOf[NameClaim](r)
		counts := ok && d.NodeByID(id.Owner).hasNameClaims() && !d.gone.Record(r)
		switch {
		case counts && (was == nil || was.NameClaim != claim):
			d.nameClaims.put(&NameClaimView{NameClaim: claim, Owner: id.Owner})
		case !counts && was != nil:
			d.nameClaims.remove(was)
		default:
			continue
		}
		d.changed.nameClaims = append(d.changed.nameClaims, id)
	}
}

// nameClaimChanges compares some claims in two views.
func nameClaimChanges(old, now *View, ids []ID) (list []Change[NameClaimView]) {
	for _, id := range ids {
		was := old.nameClaim(id)
		if is := now.nameClaim(id); was != is {
			list = append(list, Change[NameClaimView]{was, is})
		}
	}
	slices.SortFunc(list, func(a, b Change[NameClaimView]) int { return compareNameClaims(a.either(), b.either()) })
	return slices.Compact(list)
}
