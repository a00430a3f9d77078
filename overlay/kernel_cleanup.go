package overlay

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/rtnl"
	"nodenet/overlay/link"
)

// Cleanup removes exactly what nodenet owns in the network namespace of the
// calling thread: routes of protocol 78 in every table, and such rules, and
// links with our alias; then it restores the sysctls recorded in
// stateDir, where they still have the value that we gave them. Forwarding stays on
// while other programs need it. It returns its
// changes as shell commands. A second call does nothing. What fails is in the
// error, and the rest is done all the same.
func Cleanup(ctx context.Context, stateDir string, log *slog.Logger) ([]string, error) {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	k, err := newNetlinkKernel()
	if err != nil {
		return nil, err
	}
	defer k.Close()
	c := cleaner{k: k, log: log, uses: forwardingUses(stateDir)}
	links, err := rtnl.Dump(k.h.LinkList)
	if err != nil {
		return nil, fmt.Errorf("list links: %w", err)
	}
	for _, step := range []func([]netlink.Link) error{func([]netlink.Link) error { return c.uplinks(cards{stateDir}) },
		c.rules, c.proxies, c.routes, c.links,
		func([]netlink.Link) error { return c.ports(portsIn(stateDir)) },
		func(links []netlink.Link) error { return c.sysctls(sysctlsIn(stateDir), links) }} {
		if err := ctx.Err(); err != nil {
			return c.done, errors.Join(append(c.errs, err)...)
		}
		if err := step(links); err != nil {
			c.errs = append(c.errs, err)
		}
	}
	return c.done, errors.Join(c.errs...)
}

// CutOff sets the tunnels and bridges of an encrypted node down, in the network namespace of the calling thread. It comes
// before a cleanup: without their routes and rules, running workloads would send to other nodes unencrypted.
func CutOff() error {
	links, err := rtnl.Dump(netlink.LinkList)
	if err != nil {
		return fmt.Errorf("list links: %w", err)
	}
	links = slices.DeleteFunc(links, func(l netlink.Link) bool { return !link.IsOurs(l) })
	encrypted, spanning := false, map[string]bool{} // by alias
	for _, l := range links {
		role := link.RoleOfLink(l)
		if encrypted = encrypted || role == link.Carrier; role == link.Tunnel {
			spanning[l.Attrs().Alias] = true
		}
	}
	var errs []error
	for _, l := range links {
		if encrypted && spanning[l.Attrs().Alias] && link.RoleOfLink(l) != link.Port {
			if err := unlessGone(netlink.LinkSetDown(l)); err != nil {
				errs = append(errs, fmt.Errorf("set %s down: %w", l.Attrs().Name, err))
			}
		}
	}
	return errors.Join(errs...)
}

type cleaner struct {
	k    *netlinkKernel
	log  *slog.Logger
	uses former[forwardingUse]
	done []string
	errs []error
}

func (c *cleaner) try(text string, err error) {
	if err != nil {
		c.errs = append(c.errs, fmt.Errorf("%s: %w", text, err))
		return
	}
	c.log.Info("cleanup", "op", text)
	c.done = append(c.done, text)
}

func (c *cleaner) rules([]netlink.Link) error {
	rules, err := c.k.rules()
	for _, r := range slices.Backward(rules) {
		c.try(r.command("del"), c.k.DelRule(r))
	}
	return err
}

// proxies go while routes say which ones are ours.
func (c *cleaner) proxies([]netlink.Link) error {
	obs, err := c.k.Observe(&Plan{})
	for _, n := range obs.Neighbors {
		if n.Proxy {
			c.try(n.command("del"), c.k.DelNeighbor(n))
		}
	}
	return err
}

func (c *cleaner) routes(links []netlink.Link) error {
	names := newOverlapFinder(nil, links).name
	for _, family := range rtnl.Families {
		routes, err := allRoutes(c.k.h, family)
		if err != nil {
			return fmt.Errorf("list routes: %w", err)
		}
		for _, n := range routes {
			if n.Protocol != link.RouteProtocol {
				continue
			}
			r, _ := routeOf(n, names)
			text := "ip route del " + r.spec()
			if err := c.k.h.RouteDel(&n); !errors.Is(err, unix.ESRCH) {
				c.try(text, err)
			}
		}
	}
	return nil
}

func (c *cleaner) links(links []netlink.Link) error {
	// Ports first: a bridge that goes last takes nothing with it.
	for _, bridges := range []bool{false, true} {
		for _, l := range links {
			if name := l.Attrs().Name; link.IsOurs(l) && (l.Type() == link.BridgeType) == bridges {
				c.try("ip link del "+name, c.k.DelLink(name))
			}
		}
	}
	return nil
}

func (c *cleaner) sysctls(s sysctlLog, links []netlink.Link) error {
	changes, err := s.current()
	if err != nil || s.dir == "" {
		return err
	}
	stay := map[string]sysctlChange{}
	for _, path := range slices.Sorted(maps.Keys(changes)) {
		ch := changes[path]
		var now, user string
		err := c.k.thread.Do(func() error {
			b, err := os.ReadFile(sysctlFile(path))
			now = strings.TrimSpace(string(b))
			return err
		})
		if errors.Is(err, os.ErrNotExist) || err == nil && now != ch.Set {
			continue // gone, or changed by others since
		}
		if err == nil {
			user, err = c.userOf(path, changes, links)
		}
		if user != "" {
			stay[path] = ch
			c.done = append(c.done, fmt.Sprintf("# %s stays %s, for %s", path, ch.Set, user))
			continue
		}
		if err == nil {
			err = c.k.SetSysctl(Sysctl{Path: path, Value: ch.Before})
		}
		if err == nil && ch.NoRedirects {
			err = c.k.SetSysctl(Sysctl{Path: acceptRedirects, Value: "0"})
		}
		if err != nil {
			stay[path] = ch
		}
		c.try(fmt.Sprintf("sysctl -w %s=%s", path, ch.Before), err)
	}
	if len(stay) == 0 { // the next start finds the host as it was
		err = c.uses.save(nil)
	}
	return errors.Join(err, s.save(stay))
}
