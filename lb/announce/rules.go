package announce

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/lb/nft"
)

// family is that of our table, which has nothing else.
const family = "netdev"

// holdTime is for how long the kernel goes on answering for an address without
// the daemon: longer than a restart takes, and not much longer, because its
// answers are not kept up to date then. They are renewed every renewEvery.
// A proxy entry (ip -6 neigh add proxy) or an address on a device would have no timeout, and two nodes would answer.
const (
	holdTime   = 10 * time.Second
	renewEvery = 3 * time.Second
)

// Rules make the kernel answer ARP and neighbour discovery, so that requests
// are answered while the daemon restarts:
//
//	table netdev nodenet {
//		set addrs-2 { type ipv4_addr; flags timeout; elements = { 192.0.2.200 timeout 10s } }
//		set addrs6-2 { type ipv6_addr; flags timeout; elements = { 2001:db8::200 timeout 10s } }
//		chain link-2 {
//			type filter hook ingress device "eth0" priority -500
//			arp operation request arp daddr ip @addrs-2 …   # turned into the reply
//			dup to "eth0" drop
//			icmpv6 type nd-neighbor-solicit icmpv6 taddr @addrs6-2 …
//			dup to "eth0" drop
//		}
//	}
//
// The timeout keeps the node of a dead daemon from answering against the node
// that took over. Requests that a rule answers reach no socket. The daemon
// answers the rest: announcements of others, solicitations without exactly one
// option, and everything on kernels without nft_dup_netdev. Set and rule for
// IPv6 exist where a link has such an address.
//
// Not safe for concurrent use.
type Rules struct {
	conn *nft.Conn
	now  []LinkAddrs // as the kernel has them; nil: not known
	time time.Duration
}

// OpenRules opens the nftables of the calling thread's network namespace.
func OpenRules() (*Rules, error) {
	c, err := nft.Open()
	if err != nil {
		return nil, err
	}
	for _, ip := range []string{"ip", "ip6"} { // releases before 0.2.0 left these after a drain
		old := nft.TableSpec{Family: ip, Name: nft.TableName + "-handover"}
		if exists, _ := c.HasTable(old.Family, old.Name); exists { // a kernel may lack the family
			_ = c.Apply(nft.Ops{Delete: []nft.TableSpec{old}}) // the next start tries again
		}
	}
	return &Rules{conn: c, time: holdTime}, nil
}

// Close leaves the rules as they are.
func (r *Rules) Close() error { return r.conn.Close() }

// Addrs lists the addresses that the kernel answers for now.
func (r *Rules) Addrs() ([]netip.Addr, error) {
	sets, err := r.conn.Sets(family)
	var out []netip.Addr
	for _, s := range sets {
		for _, e := range s.Elems {
			if a := nft.ReadAddr(e.Key); a.IsValid() {
				out = append(out, a)
			}
		}
	}
	return out, err
}

// Set makes the kernel answer for exactly these addresses, for holdTime from
// now. Where links and their order are the same, only elements change; otherwise
// the table is replaced in one transaction.
func (r *Rules) Set(want []LinkAddrs) error {
	// Renewing fails when somebody flushed the rules, or when an element was gone
	// before, because the machine slept.
	if r.now == nil || !slices.EqualFunc(r.now, want, LinkAddrs.sameRules) || r.renew(want) != nil {
		r.now = nil
		if err := r.replace(want); err != nil {
			return fmt.Errorf("make the kernel answer for addresses: %w", err)
		}
	}
	r.now = append([]LinkAddrs{}, want...)
	return nil
}

// sameRules reports whether two links have the same sets and rules.
func (a LinkAddrs) sameRules(b LinkAddrs) bool {
	six := a.has6()
	return a.Link.Index == b.Link.Index && a.Link.Name == b.Link.Name && a.Link.MAC == b.Link.MAC &&
		six == b.has6() && (!six || a.Link.Local == b.Link.Local)
}

func (a LinkAddrs) has6() bool { return slices.ContainsFunc(a.Addrs, netip.Addr.Is6) }

// versions are those that a link has a set and a rule for.
func (a LinkAddrs) versions() []nft.Version {
	if a.has6() {
		return nft.Versions[:]
	}
	return nft.Versions[:1]
}

// set has a link's addresses of one IP version.
func (r *Rules) set(a LinkAddrs, v nft.Version) nft.Set {
	s := nft.Set{Name: v.Name("addrs") + "-" + strconv.Itoa(a.Link.Index), Key: []nft.Kind{nft.AddrKind(v)},
		Timeout: r.time}
	for _, addr := range a.Addrs {
		if nft.VersionOf(addr) == v {
			s.Add(nft.NewKey().Addr(addr), "")
		}
	}
	return s
}

// renew replaces the elements, which starts their timeouts again.
func (r *Rules) renew(want []LinkAddrs) error {
	var o nft.Ops
	for i, a := range want {
		for _, v := range a.versions() {
			s := r.set(a, v)
			o.Sets = append(o.Sets, nft.SetOp{Family: family, Set: s, Del: r.set(r.now[i], v).Elems, Add: s.Elems})
		}
	}
	return r.conn.Apply(o)
}

// replace writes the whole table again. Without addresses there is none.
func (r *Rules) replace(want []LinkAddrs) error {
	t := nft.TableSpec{Family: family, Name: nft.TableName}
	if len(want) == 0 {
		return r.conn.Apply(nft.Ops{Delete: []nft.TableSpec{t}})
	}
	for _, a := range want {
		l := a.Link
		c := nft.Chain{Name: "link-" + strconv.Itoa(l.Index), Type: "filter", Hook: "ingress", Device: l.Name,
			Priority: -500}
		for _, v := range a.versions() {
			s := r.set(a, v)
			t.Sets = append(t.Sets, s)
			c.Rules = append(c.Rules, nft.Rule{nft.Reply{V: v, Set: s.Name, Index: l.Index, MAC: l.MAC, Source: l.Local}})
		}
		t.Chains = append(t.Chains, c)
	}
	return r.conn.Apply(nft.Ops{Replace: []nft.TableSpec{t}})
}

// Cleanup deletes the table netdev nodenet of the calling thread's network
// namespace. It names that table; if it is not there, that is no error.
func Cleanup(ctx context.Context) ([]string, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	r, err := OpenRules()
	if err != nil {
		return nil, err
	}
	defer func() { _ = r.Close() }()
	gone, err := r.conn.DeleteTables(family)
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EOPNOTSUPP) {
		return nil, nil
	}
	return gone, err
}
