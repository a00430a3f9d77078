package overlay

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/uptime"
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

// releaseUplinks gives back the cards that the plan no longer has, and keeps the record of the others up to date. It
// comes before the plan is applied, which may delete their bridges.
func (o *Overlay) releaseUplinks(p *Plan) error {
	k, ok := o.kernel.(*netlinkKernel)
	if !ok || !o.hadUplinks {
		return nil
	}
	return o.cards.edit(func(all map[string]*card, _ func() error) error {
		var errs []error
		for _, dev := range slices.Sorted(maps.Keys(all)) {
			c := all[dev]
			if slices.Contains(p.Uplinks, Uplink{dev, c.Bridge}) {
				if !c.Returned {
					down, err := k.follow(dev, all)
					o.wasDown[dev], errs = o.wasDown[dev] || down, append(errs, err)
				}
				continue
			}
			if err := k.giveBack(dev, all); err != nil {
				errs = append(errs, fmt.Errorf("give %s back to the host: %w", dev, err))
				continue
			}
			o.log.Info("uplink returned to the host", "card", dev, "bridge", c.Bridge)
			delete(all, dev)
			if o.changedHost != nil {
				o.changedHost() // its address is on another device now
			}
		}
		return errors.Join(errs...)
	})
}

// uplinks makes the planned cards ports of their bridges. It returns what a person should know.
func (o *Overlay) uplinks(p *Plan) (problems []Problem, err error) {
	k, ok := o.kernel.(*netlinkKernel)
	if !ok || len(p.Uplinks) == 0 && !o.hadUplinks {
		return nil, nil
	}
	o.hadUplinks = true // look for those of an earlier process or plan
	err = o.cards.edit(func(all map[string]*card, save func() error) error {
		var errs []error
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
		o.leases.follow(all)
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
	conf, err := k.configOf(l)
	if err != nil {
		return err
	}
	wasDown := o.wasDown[u.Dev]
	delete(o.wasDown, u.Dev)
	switch master := l.Attrs().MasterIndex; {
	case br.Type() == spec.LinkBond && old == nil && len(conf.addrs) == 0:
		return nil
	case master == br.Attrs().Index && old != nil:
		err := unlessUp(k.h, l)
		if wasDown {
			err = errors.Join(err, k.restore(old, br))
		}
		if conf.learned() { // an earlier release has left these on the card
			err = errors.Join(err, k.inherit(true, l, br), k.keepIdentifier(conf.token(), br))
		}
		if len(conf.addrs)+len(conf.routes) == 0 {
			return err
		}
		// Its DHCP client or keepalived has put an address there.
		return errors.Join(err, k.moveConfig(old.take(conf, l), l, br))
	case master != 0 && master != br.Attrs().Index:
		return errors.New("it is a port of another link: take it out there, or name that link as the uplink")
	}
	if len(conf.addrs) > 0 && old == nil {
		now.Until = time.Now().Add(confirmWithin)
		now.UntilUptime = uptime.Host() + confirmWithin
	} else if old != nil {
		now.Until = old.Until // zero: confirmed before this boot
		now.UntilUptime = old.UntilUptime
		now.Autoconf = old.Autoconf
		now.Token = old.Token
	}
	if reads, managed := networkdReadsRAs(networkdLinks, l.Attrs().Index); managed && k.linkSysctl(acceptRA, l) == "0" {
		now.Autoconf = reads
	}
	now.noteAutoconf(conf)
	if old != nil && old.Boot == boot { // the bridge has its addresses, or was deleted with them
		now.Up, now.Addrs, now.Routes, now.Leases = old.Up, old.Addrs, old.Routes, old.Leases
		now.ClientID = old.ClientID
	}
	moved := now.take(conf, l)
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
	err = k.takeCard(now, l, br, conf, moved)
	if err == nil {
		err = k.restore(now, br)
	}
	if o.changedHost != nil {
		o.changedHost() // its address is on another device now
	}
	return err
}

// takeCard makes a card a port. The bridge gets its configuration, as moved.
func (k *netlinkKernel) takeCard(c *card, l, br netlink.Link, conf, moved linkConfig) error {
	had, err := k.configOf(br)
	if err != nil {
		return err
	}
	locals, err := k.linkLocals(l)
	if err != nil {
		return err
	}
	first := len(had.addrs) == 0 // or another card has set the bridge up
	if first || conf.learned() {
		if err := k.inherit(c.Autoconf, l, br); err != nil {
			return err
		}
	}
	if err := k.enslave(l, br); err != nil {
		return errors.Join(err, k.h.LinkSetUp(l), k.moveConfig(conf, nil, l))
	}
	err = errors.Join(unlessUp(k.h, l), unlessUp(k.h, br), k.moveConfig(moved, l, br))
	if first && len(conf.addrs) > 0 {
		err = errors.Join(err, k.setLinkLocals(br, locals))
		if c.Autoconf && k.linkSysctl(disableIPv6, br) == "0" {
			err = errors.Join(err, k.keepIdentifier(c.Token, br))
		}
	}
	return err
}

// restore gives a link what the record of a card has and the link lacks.
func (k *netlinkKernel) restore(c *card, l netlink.Link) error {
	have, err := k.configOf(l)
	if err != nil {
		return err
	}
	return k.moveConfig(k.recorded(c, have, l), nil, l)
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

// giveBack takes a card out of its bridge, with the addresses and routes that it has there now. The record stands in
// if the bridge has lost them, and completes them if nobody has confirmed.
func (k *netlinkKernel) giveBack(dev string, all map[string]*card) error {
	c := all[dev]
	if c.Returned {
		return nil
	}
	l, err := k.h.LinkByName(dev)
	if err != nil {
		return unlessGone(err)
	}
	br, err := k.h.LinkByName(c.Bridge)
	if l.Attrs().MasterIndex == 0 && !host.IsThisBoot(c.Boot) {
		return nil // the host has configured it anew
	}
	if isNoLink(err) {
		br = nil
	} else if err != nil {
		return err
	} else if master := l.Attrs().MasterIndex; master != br.Attrs().Index && (master != 0 || br.Type() != spec.LinkBond) {
		return nil // somebody else has taken it; on its way into a bond it is down for a moment
	}
	var conf linkConfig
	if br != nil {
		whole, err := k.configOf(br)
		if err != nil {
			return err
		}
		if conf = shareOf(dev, all, whole, br); len(conf.addrs) > 0 && len(conf.addrs) == len(whole.addrs) {
			_ = k.delLinkLocals(br) // they are the card's, and the bridge may stay on its LAN
		}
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
	err = errors.Join(k.h.LinkSetUp(l), k.resumeAutoconf(conf, l), k.moveConfig(conf.withLeases(c.Leases), br, l))
	if len(conf.addrs) == 0 || c.pending() || br.Attrs().RawFlags&unix.IFF_UP == 0 {
		have, e := k.configOf(l)
		err = errors.Join(err, e, k.moveConfig(k.recorded(c, have, l).withLeases(c.Leases), nil, l))
	}
	if !c.Up && (len(c.Addrs) > 0 || len(conf.addrs) == 0) {
		return errors.Join(err, k.h.LinkSetDown(l))
	}
	if conf.learned() {
		locals, e := k.linkLocals(l)
		err = errors.Join(err, e, k.setLinkLocals(l, locals))
	}
	return err
}

// Confirm keeps the cards that became uplinks where they are, and tries again with those that were
// given back. It returns their names. It refuses a card whose DHCP lease cannot be renewed.
func (o *Overlay) Confirm(ctx context.Context) (kept, again []string, err error) {
	// A pass may be moving a card, and has its lease once the records are free.
	if err := o.cards.edit(func(map[string]*card, func() error) error { return nil }); err != nil {
		return nil, nil, err
	}
	o.renewLeases(ctx, func(l movedLease) bool { return l.unconfirmed && (l.due.IsZero() || l.err != nil) })
	if err := ctx.Err(); err != nil {
		return nil, nil, err
	}
	err = o.cards.edit(func(all map[string]*card, _ func() error) error {
		var refusals []error
		for _, dev := range slices.Sorted(maps.Keys(all)) {
			switch c := all[dev]; {
			case c.Returned:
				again = append(again, dev)
				delete(all, dev)
			case c.pending():
				if err := o.leases.refusal(dev); err != nil {
					refusals = append(refusals, err)
					continue
				}
				kept = append(kept, dev)
				c.Until = time.Time{}
			}
		}
		return errors.Join(refusals...)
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
				if !now && c.waits() {
					waits = true
					continue
				}
				if err := k.giveBack(dev, all); err != nil {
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
			c.try("ip link set "+dev+" nomaster", c.k.giveBack(dev, all))
			delete(all, dev)
		}
		return nil
	})
}
