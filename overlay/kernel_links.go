package overlay

import (
	"cmp"
	"errors"
	"fmt"
	"net"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/overlay/link"
	"nodenet/spec"
)

func (k *netlinkKernel) AddLink(l link.Link) error {
	a := netlink.NewLinkAttrs()
	a.Name, a.MTU = l.Name, l.MTU
	if l.MAC != "" {
		m, err := mac(l.MAC)
		if err != nil {
			return err
		}
		a.HardwareAddr = m
	}
	parent := l.Parent
	if s, ok := l.Kind.(link.Stacked); ok {
		parent = s.Below()
	}
	if parent != "" {
		p, err := k.h.LinkByName(parent)
		if err != nil {
			return fmt.Errorf("find %s: %w", parent, err)
		}
		a.ParentIndex = p.Attrs().Index
	}
	k.indexes.Delete(l.Name)
	err := k.h.LinkAdd(l.Kind.Make(a))
	if claim := l.Claim(); errors.Is(err, unix.EEXIST) && claim != "" {
		return fmt.Errorf("%s has %s: %w", cmp.Or(k.rival(l.Kind), "a link of another container"), claim, err)
	}
	if err != nil {
		return err
	}
	// The kernel ignores an alias (IFLA_IFALIAS) in a create request; see differ.adopt.
	made, err := k.h.LinkByName(l.Name)
	if err != nil {
		return unlessGone(err)
	}
	if l.MAC != "" && made.Attrs().HardwareAddr.String() != l.MAC {
		return fmt.Errorf("another program replaced it at once: %w", ErrForeign)
	}
	if made.Attrs().MTU == l.MTU {
		l.MTU = 0
	}
	return k.change(made, link.Link{Name: l.Name, Network: l.Network, MTU: l.MTU})
}

func (k *netlinkKernel) SetLink(c link.Link) error {
	l, err := k.h.LinkByName(c.Name)
	if err != nil {
		return unlessGone(err) // the next pass makes it again
	}
	return k.change(l, c)
}

// change makes the changes that are set in c.
func (k *netlinkKernel) change(l netlink.Link, c link.Link) error {
	if c.Network != "" {
		if err := k.h.LinkSetAlias(l, link.AliasPrefix+c.Network); err != nil {
			return fmt.Errorf("set alias: %w", err)
		}
	}
	if c.MAC != "" {
		m, err := mac(c.MAC)
		if err != nil {
			return err
		}
		if err := k.h.LinkSetHardwareAddr(l, m); err != nil {
			return fmt.Errorf("set MAC: %w", err)
		}
	}
	if c.MTU != 0 {
		if err := k.h.LinkSetMTU(l, c.MTU); err != nil {
			return fmt.Errorf("set MTU: %w", err)
		}
	}
	if v, ok := c.Kind.(link.VXLAN); ok {
		if err := k.setSource(l, v.Local); err != nil {
			return err
		}
	}
	if kind, ok := c.Kind.(link.Changeable); ok {
		if err := kind.Change(k.h, l); err != nil {
			return err
		}
	}
	if c.Master != "" {
		br, err := k.h.LinkByName(c.Master)
		if err != nil {
			return fmt.Errorf("find bridge %s: %w", c.Master, err)
		}
		if br.Type() == spec.LinkBond && l.Attrs().Flags&net.FlagUp != 0 {
			if err := k.h.LinkSetDown(l); err != nil { // a bond takes no port that is up
				return fmt.Errorf("set %s down: %w", c.Name, err)
			}
		}
		if err := k.h.LinkSetMasterByIndex(l, br.Attrs().Index); err != nil {
			return fmt.Errorf("put %s on bridge %s: %w", c.Name, c.Master, err)
		}
	}
	if c.Hairpin {
		if err := k.h.LinkSetHairpin(l, true); err != nil {
			return fmt.Errorf("set hairpin mode of %s: %w", c.Name, err)
		}
	}
	if c.Isolated {
		if err := k.h.LinkSetIsolated(l, true); err != nil {
			return fmt.Errorf("isolate port %s: %w", c.Name, err)
		}
	}
	if c.Up {
		if err := k.h.LinkSetUp(l); err != nil {
			return fmt.Errorf("set %s up: %w", c.Name, k.inUse(link.KindOf(l), err))
		}
	}
	return nil
}

func (k *netlinkKernel) DelLink(name string) error {
	k.indexes.Delete(name)
	l, err := k.h.LinkByName(name)
	if err == nil {
		err = k.h.LinkDel(l)
	}
	return unlessGone(err)
}

func isNoLink(err error) bool {
	var nf netlink.LinkNotFoundError
	return errors.As(err, &nf) || errors.Is(err, unix.ENODEV)
}
