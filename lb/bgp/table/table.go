// Package table keeps prefixes in a kernel routing table, from which the host's routing daemon announces them. No
// packet is routed by that table.
package table

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/reconcile"
	"nodenet/internal/base/rtnl"
)

const (
	// Protocol marks the routes. The overlay deletes unplanned routes of its own protocol, 78, from every table.
	Protocol = 79
	// loopback is the index of lo in every namespace. The routes point there and are no blackholes: FRR's import-table
	// copies them into the main table, where a blackhole would fail the host's own connections before translation.
	loopback = 1
)

// Table is a routing table in the calling thread's network namespace. It is not safe for concurrent use.
type Table struct {
	ID    int
	Guard Guard
	Grace time.Duration // for which the routes outlive the daemon

	have     map[netip.Prefix]bool
	verifyAt time.Time
}

// Apply adds the wanted routes and, with prune, deletes the others. It keeps want, which must not change. Without a
// call at each Heartbeat the routes expire.
func (t *Table) Apply(ctx context.Context, want map[netip.Prefix]bool, prune bool) error {
	if life := t.Grace + 3*Heartbeat; t.Guard.send(life) != nil {
		t.verifyAt = time.Time{} // the last guard may have flushed the table
		if err := t.Guard.launch(ctx, life); err != nil {
			return fmt.Errorf("start the guard of table %d: %w", t.ID, err)
		}
	}
	if time.Now().Before(t.verifyAt) && maps.Equal(want, t.have) {
		return nil
	}
	t.verifyAt = time.Time{}
	routes, err := list()
	if err != nil {
		return err
	}
	used, err := t.inUse(routes)
	if err != nil {
		return err
	}
	if used {
		_, err := flush()
		return errors.Join(fmt.Errorf("routing table %d has a rule or routes of another program: "+
			"choose an unused `table` in the bgp block", t.ID), err)
	}
	if err := t.change(routes, want, prune); err != nil || !prune {
		return err
	}
	t.have, t.verifyAt = want, reconcile.Next(reconcile.Resync)
	return nil
}

// inUse reports whether packets may be routed by the table. Our routes would drop them.
func (t *Table) inUse(routes []netlink.Route) (bool, error) {
	rules, err := rtnl.Dump(func() ([]netlink.Rule, error) { return netlink.RuleList(netlink.FAMILY_ALL) })
	if err != nil {
		return false, fmt.Errorf("list routing rules: %w", err)
	}
	return slices.ContainsFunc(rules, func(r netlink.Rule) bool { return r.Table == t.ID }) ||
		slices.ContainsFunc(routes, func(r netlink.Route) bool { return r.Table == t.ID && !ours(&r) }), nil
}

func (t *Table) change(routes []netlink.Route, want map[netip.Prefix]bool, prune bool) error {
	missing := maps.Clone(want)
	for _, r := range routes {
		switch p, _ := rtnl.PrefixOf(r.Dst); {
		case r.Table == t.ID && want[p]:
			delete(missing, p)
		case ours(&r) && prune:
			if err := remove(&r); err != nil {
				return err
			}
		}
	}
	for p := range missing {
		err := netlink.RouteReplace(&netlink.Route{Dst: rtnl.IPNet(p), Table: t.ID, Protocol: Protocol, LinkIndex: loopback})
		noIPv6 := p.Addr().Is6() && (errors.Is(err, unix.EACCES) || errors.Is(err, unix.EOPNOTSUPP))
		if err != nil && !noIPv6 { // such a host serves no IPv6 prefix either
			return fmt.Errorf("add route %s to table %d: %w", p, t.ID, err)
		}
	}
	return nil
}

func ours(r *netlink.Route) bool { return r.Protocol == Protocol && r.LinkIndex == loopback }

func list() ([]netlink.Route, error) {
	routes, err := rtnl.Dump(func() (routes []netlink.Route, _ error) {
		err := netlink.RouteListFilteredIter(netlink.FAMILY_ALL, &netlink.Route{}, netlink.RT_FILTER_TABLE,
			func(r netlink.Route) bool {
				if r.Table != unix.RT_TABLE_MAIN { // which may hold the whole internet on such a host
					routes = append(routes, r)
				}
				return true
			})
		return routes, err
	})
	if err != nil {
		return nil, fmt.Errorf("list routes: %w", err)
	}
	return routes, nil
}

func remove(r *netlink.Route) error {
	if err := netlink.RouteDel(r); err != nil && !errors.Is(err, unix.ESRCH) {
		return fmt.Errorf("delete route %s from table %d: %w", r.Dst, r.Table, err)
	}
	return nil
}

// flush deletes our routes from all tables, and describes each.
func flush() (done []string, _ error) {
	routes, err := list()
	for _, r := range routes {
		if !ours(&r) {
			continue
		}
		if err := remove(&r); err != nil {
			return done, err
		}
		done = append(done, fmt.Sprintf("ip route del %s table %d", r.Dst, r.Table))
	}
	return done, err
}
