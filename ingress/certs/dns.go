package certs

import (
	"context"
	"slices"
	"strings"
	"time"

	"nodenet/ingress/certs/dns01"
	"nodenet/internal/placement"
	"nodenet/internal/state"
)

// Only some nodes need the credentials for a domain. Each stores the list of its domains under domainsPrefix and its
// ID, and one of those with a domain orders for its names.
const domainsPrefix = "dns01/"

// offerDomains stores this node's domains. The chosen node also drops those of nodes that have left the cluster.
func (c *Certs) offerDomains(ctx context.Context) error {
	var own []byte
	if len(c.DNS) > 0 {
		own = encode(c.DNS.Names())
	}
	values, change := c.vault.read(), map[string][]byte{}
	if name := domainsPrefix + string(c.Self); !slices.Equal(values[name], own) {
		change[name] = own
	}
	for name := range values {
		id, ok := strings.CutPrefix(name, domainsPrefix)
		if ok && state.NodeID(id) != c.Self && c.Store.Snapshot().Gone().Node(state.NodeID(id)) && c.chosen() {
			change[name] = nil
		}
	}
	if len(change) == 0 {
		return nil
	}
	return c.vault.write(ctx, change)
}

// orderers are the nodes that order certificates.
type orderers struct {
	v       *state.View
	chosen  state.NodeID              // for the names of no domain
	domains map[state.NodeID][]string // of the members that have some
}

func orderersOf(v *state.View, values map[string][]byte) orderers {
	o := orderers{v: v, chosen: placement.Chosen(v, task, nil), domains: map[state.NodeID][]string{}}
	for i := range v.Nodes {
		if n := &v.Nodes[i]; !n.Left && values[domainsPrefix+string(n.ID)] != nil {
			o.domains[n.ID] = decode[[]string](values[domainsPrefix+string(n.ID)])
		}
	}
	return o
}

// able returns the nodes that can prove a host name by DNS, sorted.
func (o orderers) able(host string) (ids []state.NodeID) {
	for id, domains := range o.domains {
		if slices.ContainsFunc(domains, func(domain string) bool { return dns01.Covers(domain, host) }) {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// of returns the node that orders for a host name; empty: none can.
func (o orderers) of(host string) state.NodeID {
	if able := o.able(host); len(able) > 0 {
		return placement.Chosen(o.v, task, func(n *state.NodeView) bool { return n.Available() && slices.Contains(able, n.ID) })
	}
	if strings.HasPrefix(host, "*.") {
		return ""
	}
	return o.chosen
}

// txtRecord is a record that this node has added to DNS. It is stored until it has been removed, also over a crash:
// below a name that only a wildcard of the zone answers for, a leftover record makes the name stop resolving
// (RFC 4592 section 2.2.2, cert-manager/cert-manager#806).
type txtRecord struct {
	Host  string `json:"host"`
	Value string `json:"value"`
}

func (c *Certs) recordPrefix() string { return "txt/" + string(c.Self) + "/" }

func (c *Certs) addRecord(ctx context.Context, r txtRecord) error {
	if err := c.vault.write(ctx, map[string][]byte{c.recordPrefix() + r.Value: encode(r)}); err != nil {
		return err
	}
	return c.DNS.For(r.Host).Add(ctx, r.Host, r.Value)
}

// removeRecord removes a record from DNS. If that fails, removeLeftovers tries again.
func (c *Certs) removeRecord(ctx context.Context, r txtRecord) {
	var err error
	if domain := c.DNS.For(r.Host); domain != nil {
		err = domain.Remove(ctx, r.Host, r.Value)
	}
	if err == nil {
		err = c.vault.write(ctx, map[string][]byte{c.recordPrefix() + r.Value: nil})
	}
	if err != nil && ctx.Err() == nil {
		c.Log.Warn("the DNS record of an order is not removed yet", "host", r.Host, "err", err)
	}
}

// tidyEvery is the pause between tries to remove leftover records.
const tidyEvery = time.Hour

// removeLeftovers removes the records of earlier orders, after a start and then at an interval.
func (c *Certs) removeLeftovers(ctx context.Context) {
	if c.Now().Sub(c.orders.tidied).Abs() < tidyEvery {
		return
	}
	c.orders.tidied = c.Now()
	for name, text := range c.vault.read() {
		if strings.HasPrefix(name, c.recordPrefix()) {
			c.removeRecord(ctx, decode[txtRecord](text))
		}
	}
}
