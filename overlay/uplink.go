package overlay

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/hostaddr"
	"nodenet/internal/base/rtnl"
	"nodenet/overlay/host"
	"nodenet/overlay/link"
	"nodenet/spec"
)

// A network card that becomes the port of a bridge or bond loses its addresses. Where these are the
// host's own, they move to the bridge with their routes, and a mistake would cut the machine off.
// So the former state is on disk first, and comes back unless somebody confirms:
//
//	daemon ── writes uplinks.json ── starts `nodectl uplink-guard` ── moves the card
//	guard  ── waits for Until ── not confirmed ── gives the card back
//
// The guard is a process of its own, which needs no daemon. After a reboot the kernel has
// forgotten the bridge: a confirmed card moves again, another one stays as the host has it.

// confirmWithin is how long Confirm may take.
const confirmWithin = time.Minute

// Uplink is a network card as a port of a network's bridge, or of a bond. Those of a bond that never carried
// addresses are left to hostPorts.
type Uplink struct{ Dev, Bridge string }

// card is a card that became an uplink, and what it had before.
type card struct {
	Bridge string         `json:"bridge"`
	Up     bool           `json:"up"`
	Addrs  []netip.Prefix `json:"addresses,omitempty"`
	Routes []hostRoute    `json:"routes,omitempty"`
	Boot   string         `json:"boot"`
	// Until is when the card is given back; zero: somebody has confirmed, or need not.
	Until    time.Time `json:"until,omitzero"`
	Returned bool      `json:"returned,omitempty"` // nobody has confirmed
}

// hostRoute is a route that somebody else made.
type hostRoute struct {
	Prefix   netip.Prefix `json:"prefix"`
	Via      netip.Addr   `json:"via,omitzero"`
	OnLink   bool         `json:"onLink,omitempty"`
	Src      netip.Addr   `json:"source,omitzero"`
	Metric   uint32       `json:"metric,omitempty"`
	Table    int          `json:"table,omitempty"`
	MTU      int          `json:"mtu,omitempty"`
	Protocol int          `json:"protocol"`
}

func (c *card) pending() bool { return !c.Until.IsZero() && !c.Returned }

// keep adds addresses and routes to those that the card gets back.
func (c *card) keep(addrs []netip.Prefix, routes []hostRoute) {
	for _, a := range addrs {
		if !slices.Contains(c.Addrs, a) {
			c.Addrs = append(c.Addrs, a)
		}
	}
	for _, r := range routes {
		if !slices.Contains(c.Routes, r) {
			c.Routes = append(c.Routes, r)
		}
	}
}

// cards is uplinks.json in the state directory. Daemon and guard change it.
type cards struct{ dir string }

func (s cards) record() former[*card] { return former[*card]{s.dir, "uplinks.json", "uplinks"} }

// moved returns the cards whose addresses are elsewhere, or on their way back. Only uplinks and the guard may
// change these: in between they look unused. Without a readable record it could be any uplink.
func (s cards) moved(p *Plan) map[string]bool {
	moved := map[string]bool{}
	all, err := s.record().load()
	for _, u := range p.Uplinks {
		moved[u.Dev] = err != nil || all[u.Dev] != nil
	}
	return moved
}

// edit hands the cards by name to a function, and saves what it changes. The function calls save
// before it changes the kernel.
func (s cards) edit(do func(all map[string]*card, save func() error) error) error {
	if s.dir == "" {
		return do(map[string]*card{}, func() error { return nil })
	}
	lock, err := os.Open(s.dir)
	if err != nil {
		return fmt.Errorf("lock uplinks: %w", err)
	}
	defer lock.Close()
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX); err != nil {
		return fmt.Errorf("lock uplinks: %w", err)
	}
	record := s.record()
	all, err := record.load()
	if err != nil {
		return err
	}
	save := func() error { return record.save(all) }
	return errors.Join(do(all, save), save())
}

// uplinks makes the planned cards ports of their bridges, and gives back those that are none any
// more. It returns what a person should know.
func (o *Overlay) uplinks(p *Plan) (problems []Problem, err error) {
	k, ok := o.kernel.(*netlinkKernel)
	if !ok || len(p.Uplinks) == 0 && !o.hadUplinks {
		return nil, nil
	}
	o.hadUplinks = true // look for those of an earlier process or plan
	err = o.cards.edit(func(all map[string]*card, save func() error) error {
		var errs []error
		for _, dev := range slices.Sorted(maps.Keys(all)) {
			if c := all[dev]; !slices.Contains(p.Uplinks, Uplink{dev, c.Bridge}) {
				if err := k.giveBack(dev, c); err != nil {
					errs = append(errs, fmt.Errorf("give %s back to the host: %w", dev, err))
					continue
				}
				o.log.Info("network card given back to the host", "card", dev, "bridge", c.Bridge)
				delete(all, dev)
			}
		}
		for _, u := range p.Uplinks {
			if err := o.uplink(k, u, all, save); err != nil {
				errs = append(errs, fmt.Errorf("make %s the uplink of %s: %w", u.Dev, u.Bridge, err))
			}
			switch c := all[u.Dev]; {
			case c == nil:
			case c.Returned:
				problems = append(problems, Problem{Text: fmt.Sprintf("%s has its addresses back, because nobody confirmed that this "+
					"machine is reachable with it as a port of %s", u.Dev, u.Bridge),
					Fix: "run `nodectl confirm` to try again, and once more to keep it"})
			case c.pending():
				if !o.guarded { // the guard of an earlier process may have ended with it
					errs = append(errs, o.startGuard())
				}
				problems = append(problems, Problem{Text: fmt.Sprintf("%s is a port of %s now, and gets its addresses back at %s",
					u.Dev,
					u.Bridge, c.Until.Format(time.TimeOnly)), Fix: "run `nodectl confirm` to keep it so"})
			}
		}
		o.hadUplinks = len(all) > 0
		return errors.Join(errs...)
	})
	return problems, err
}

// uplink makes one card a port, unless it is one.
func (o *Overlay) uplink(k *netlinkKernel, u Uplink, all map[string]*card, save func() error) error {
	l, err := k.h.LinkByName(u.Dev)
	if isNoLink(err) {
		return nil // a problem of the plan
	}
	if err != nil {
		return err
	}
	br, err := k.h.LinkByName(u.Bridge)
	if err != nil || !link.IsOurs(br) {
		return unlessGone(err) // the plan's links come first
	}
	old, boot := all[u.Dev], host.Boot()
	if old != nil && host.IsThisBoot(old.Boot) {
		old.Boot = boot
	}
	if old != nil && old.pending() && old.Boot != boot {
		old.Returned = true // somebody helped himself by a reboot
	}
	if old != nil && old.Returned {
		return nil
	}
	now := &card{Bridge: u.Bridge, Up: l.Attrs().RawFlags&unix.IFF_UP != 0, Boot: boot}
	if now.Addrs, now.Routes, err = k.configOf(l); err != nil {
		return err
	}
	switch master := l.Attrs().MasterIndex; {
	case br.Type() == spec.LinkBond && old == nil && len(now.Addrs) == 0:
		return nil
	case master == br.Attrs().Index && old != nil:
		if len(now.Addrs) == 0 {
			return unlessUp(k.h, l)
		}
		// Its DHCP client has put an address back.
		old.keep(now.Addrs, now.Routes)
		return k.moveConfig(now.Addrs, now.Routes, l, br)
	case master != 0 && master != br.Attrs().Index:
		return errors.New("it is a port of another link: take it out there, or name that link as the uplink")
	}
	if len(now.Addrs) > 0 && old == nil {
		now.Until = time.Now().Add(confirmWithin)
	} else if old != nil {
		now.Until = old.Until // zero: confirmed before this boot
	}
	if old != nil && old.Boot == boot { // the bridge has its addresses, or was deleted with them
		now.Up = old.Up
		now.keep(old.Addrs, old.Routes)
	}
	all[u.Dev] = now
	if err := save(); err != nil {
		return err
	}
	if now.pending() {
		if err := o.startGuard(); err != nil {
			delete(all, u.Dev)
			return fmt.Errorf("start the process that would give it back: %w", err)
		}
		o.log.Warn("the host's addresses move to another link", "card", u.Dev, "bridge", u.Bridge, "until", now.Until,
			"fix", "run `nodectl confirm` to keep them there")
	}
	if err := k.h.LinkSetGroup(br, spec.UplinkGroup); err != nil {
		return err
	}
	if err := k.enslave(l, br); err != nil {
		return errors.Join(err, k.h.LinkSetUp(l), k.moveConfig(now.Addrs, now.Routes, nil, l))
	}
	err = errors.Join(unlessUp(k.h, l), unlessUp(k.h, br), k.moveConfig(now.Addrs, now.Routes, l, br))
	if o.changedHost != nil {
		o.changedHost() // its address is on another device now
	}
	return err
}

// enslave makes a card a port. A bond takes only cards that are down, and gets the MAC of this one:
// the LAN knows the host by it.
func (k *netlinkKernel) enslave(l, master netlink.Link) error {
	if master.Type() == spec.LinkBond {
		if err := k.h.LinkSetHardwareAddr(master, l.Attrs().HardwareAddr); err != nil {
			return fmt.Errorf("set the MAC of %s: %w", master.Attrs().Name, err)
		}
		if err := k.h.LinkSetDown(l); err != nil {
			return err
		}
	}
	return k.h.LinkSetMaster(l, master)
}

// startGuard starts the process that gives cards back.
func (o *Overlay) startGuard() error {
	if o.guard == nil {
		return errors.New("there is none")
	}
	err := o.guard()
	o.guarded = err == nil
	return err
}

func unlessUp(h *netlink.Handle, l netlink.Link) error {
	if l.Attrs().RawFlags&unix.IFF_UP != 0 {
		return nil
	}
	return h.LinkSetUp(l)
}

// configOf returns the addresses and routes that the host has given a card. Those that follow from
// an address, and that the kernel makes itself, are left out.
func (k *netlinkKernel) configOf(l netlink.Link) (addrs []netip.Prefix, routes []hostRoute, err error) {
	all, err := hostaddr.Read(k.h, l, netlink.FAMILY_ALL)
	if err != nil {
		return nil, nil, err
	}
	for _, a := range all {
		if p := a.Prefix; (p.Addr().Is4() || a.Flags&unix.IFA_F_PERMANENT != 0) && !p.Addr().IsLinkLocalUnicast() {
			addrs = append(addrs, p)
		}
	}
	for _, family := range rtnl.Families {
		all, err := allRoutes(k.h, family)
		if err != nil {
			return nil, nil, err
		}
		for _, n := range all {
			r, ok := routeOf(n, nil)
			if ok && n.LinkIndex == l.Attrs().Index && n.Type == unix.RTN_UNICAST && n.Protocol != unix.RTPROT_KERNEL &&
				n.Protocol != unix.RTPROT_RA && n.Protocol != link.RouteProtocol {
				routes = append(routes, hostRoute{r.Prefix, r.Via, r.OnLink, r.Src, r.Metric, r.Table, r.MTU, int(n.Protocol)})
			}
		}
	}
	// A gateway must be reachable before the routes by it.
	slices.SortStableFunc(routes, func(a, b hostRoute) int { return falseFirst(a.Via.IsValid()) - falseFirst(b.Via.IsValid()) })
	return addrs, routes, nil
}

// moveConfig takes addresses and routes from one link to another one, which is up. They do not
// expire there: a DHCP client renews them on the first link.
func (k *netlinkKernel) moveConfig(addrs []netip.Prefix, routes []hostRoute, from, to netlink.Link) error {
	var errs []error
	for _, a := range addrs {
		if from != nil {
			errs = append(errs, unlessGone(k.h.AddrDel(from, &netlink.Addr{IPNet: rtnl.IPNet(a)})))
		}
		errs = append(errs, k.h.AddrReplace(to, &netlink.Addr{IPNet: rtnl.IPNet(a)}))
	}
	for _, r := range routes {
		n, err := k.route(Route{Prefix: r.Prefix, Via: r.Via, Dev: to.Attrs().Name, OnLink: r.OnLink, Src: r.Src,
			Metric: r.Metric,
			MTU:    r.MTU, Table: r.Table})
		if err == nil {
			n.Protocol = netlink.RouteProtocol(r.Protocol)
			err = k.h.RouteReplace(n)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("route %s: %w", r.Prefix, err))
		}
	}
	return errors.Join(errs...)
}

// giveBack makes a card what it was before.
func (k *netlinkKernel) giveBack(dev string, c *card) error {
	if c.Returned {
		return nil
	}
	l, err := k.h.LinkByName(dev)
	if err != nil {
		return unlessGone(err)
	}
	br, err := k.h.LinkByName(c.Bridge)
	if isNoLink(err) {
		br = nil
	} else if err != nil {
		return err
	} else if master := l.Attrs().MasterIndex; master != br.Attrs().Index && (master != 0 || br.Type() != spec.LinkBond) {
		return nil // somebody else has taken it; on its way into a bond it is down for a moment
	}
	if err := k.h.LinkSetNoMaster(l); err != nil {
		return err
	}
	if br != nil && br.Type() == spec.LinkBond { // which goes on with other ports, on the same LAN
		m, _ := mac(spec.DeriveMAC("bond", c.Bridge+" "+l.Attrs().HardwareAddr.String()))
		if err := k.h.LinkSetHardwareAddr(br, m); err != nil {
			return fmt.Errorf("set the MAC of %s: %w", c.Bridge, err)
		}
	}
	if !c.Up {
		return errors.Join(k.moveConfig(c.Addrs, nil, br, l), k.h.LinkSetDown(l))
	}
	return errors.Join(k.h.LinkSetUp(l), k.moveConfig(c.Addrs, c.Routes, br, l))
}

// Confirm keeps the cards that became uplinks where they are, and tries again with those that were
// given back. It returns their names.
func (o *Overlay) Confirm() (kept, again []string, err error) {
	err = o.cards.edit(func(all map[string]*card, _ func() error) error {
		for _, dev := range slices.Sorted(maps.Keys(all)) {
			switch c := all[dev]; {
			case c.Returned:
				again = append(again, dev)
				delete(all, dev)
			case c.pending():
				kept = append(kept, dev)
				c.Until = time.Time{}
			}
		}
		return nil
	})
	o.loop.Wake()
	return kept, again, err
}

// GuardUplinks gives cards back that nobody confirms in time. With now it does not wait. It
// returns when there is nothing left to confirm.
func GuardUplinks(ctx context.Context, stateDir string, now bool) error {
	k, err := newNetlinkKernel()
	if err != nil {
		return err
	}
	defer k.Close()
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	for {
		waits := false
		err := cards{stateDir}.edit(func(all map[string]*card, save func() error) error {
			var errs []error
			for dev, c := range all {
				if !c.pending() {
					continue
				}
				if !now && time.Now().Before(c.Until) {
					waits = true
					continue
				}
				if err := k.giveBack(dev, c); err != nil {
					errs = append(errs, fmt.Errorf("give %s back to the host: %w", dev, err))
				}
				c.Returned = true
			}
			return errors.Join(errs...)
		})
		if err != nil || !waits {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
	}
}

// uplinks gives all cards back.
func (c *cleaner) uplinks(s cards) error {
	if _, err := os.Stat(filepath.Join(s.dir, "uplinks.json")); s.dir == "" || err != nil {
		return nil
	}
	return s.edit(func(all map[string]*card, _ func() error) error {
		for _, dev := range slices.Sorted(maps.Keys(all)) {
			c.try("ip link set "+dev+" nomaster", c.k.giveBack(dev, all[dev]))
			delete(all, dev)
		}
		return nil
	})
}
