package lab

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// nowhere is an unused Ethernet address. With a permanent neighbour entry for it, packets
// to a node vanish without an error, as when a cable between two switches is cut.
var nowhere = net.HardwareAddr{0x02, 0, 0, 0, 0xde, 0xad}

// Cut is a connection that does not carry packets. To is empty when the
// node's cable is out.
type Cut struct {
	From string `json:"from"`
	To   string `json:"to,omitempty"`
}

// Cut drops what a and b send each other over the LAN; with oneWay only what
// a sends to b. An empty b pulls a's cable out: its interface loses carrier.
func (l *Lab) Cut(a, b string, oneWay bool) error {
	rec, err := l.read()
	if err != nil {
		return err
	}
	na, err := rec.node(a)
	if err != nil {
		return err
	}
	if b == "" {
		return setPort(rec, na, false)
	}
	nb, err := rec.node(b)
	if err != nil {
		return err
	}
	if na == nb {
		return fmt.Errorf("cut %s from itself: want two nodes", a)
	}
	if na.Site != nb.Site {
		return fmt.Errorf("cut %s from %s: they share no LAN; 'nodectl lab cut %[1]s' disconnects one node", a, b)
	}
	if err := setCut(na, nb.Addr, true); err != nil || oneWay {
		return err
	}
	return setCut(nb, na.Addr, true)
}

// Heal undoes Cut, in both directions. An empty b heals all of a's cuts;
// both empty: every cut of the lab.
func (l *Lab) Heal(a, b string) error {
	rec, err := l.read()
	if err != nil {
		return err
	}
	for _, name := range []string{a, b} {
		if name != "" {
			if _, err := rec.node(name); err != nil {
				return err
			}
		}
	}
	cuts, err := l.Cuts()
	if err != nil {
		return err
	}
	for _, c := range cuts {
		if !healed(c, a, b) {
			continue
		}
		from, err := rec.node(c.From)
		if err == nil && c.To == "" {
			err = setPort(rec, from, true)
		} else if err == nil {
			var to *Node
			if to, err = rec.node(c.To); err == nil {
				err = setCut(from, to.Addr, false)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// healed reports whether Heal(a, b) undoes a cut.
func healed(c Cut, a, b string) bool {
	switch {
	case a == "":
		return true
	case b == "":
		return c.From == a || c.To == a
	}
	return c.From == a && c.To == b || c.From == b && c.To == a
}

// Cuts returns the cuts that the kernel holds, sorted as the nodes are.
func (l *Lab) Cuts() ([]Cut, error) {
	rec, err := l.read()
	if err != nil {
		return nil, err
	}
	var cuts []Cut
	for _, n := range rec.Nodes {
		byAddr := map[netip.Addr]string{}
		for _, other := range rec.Nodes {
			if other.Site == n.Site {
				byAddr[other.Addr] = other.Name
			}
		}
		err := onLink(rec.lan(n), n.Name, func(port netlink.Link) error {
			if port.Attrs().Flags&net.FlagUp == 0 {
				cuts = append(cuts, Cut{From: n.Name})
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
		err = onAddressed(n, func(eth0 netlink.Link) error {
			neighs, err := netlink.NeighList(eth0.Attrs().Index, unix.AF_INET)
			if err != nil {
				return fmt.Errorf("list neighbours of %s: %w", n.Name, err)
			}
			for _, nb := range neighs {
				addr, _ := netip.AddrFromSlice(nb.IP)
				if to := byAddr[addr.Unmap()]; to != "" && bytes.Equal(nb.HardwareAddr, nowhere) {
					cuts = append(cuts, Cut{From: n.Name, To: to})
				}
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return cuts, nil
}

// setCut sets or removes the neighbour entry that sends all packets to an address into
// the void.
func setCut(from *Node, to netip.Addr, cut bool) error {
	return onAddressed(from, func(eth0 netlink.Link) error {
		nb := &netlink.Neigh{LinkIndex: eth0.Attrs().Index, Family: unix.AF_INET, State: unix.NUD_PERMANENT,
			IP: to.AsSlice(), HardwareAddr: nowhere}
		if !cut {
			if err := netlink.NeighDel(nb); err != nil && !errors.Is(err, unix.ENOENT) {
				return fmt.Errorf("heal %s to %s: %w", from.Name, to, err)
			}
		} else if err := netlink.NeighSet(nb); err != nil {
			return fmt.Errorf("cut %s from %s: %w", from.Name, to, err)
		}
		return nil
	})
}

// onAddressed calls fn with the link that has a node's address: eth0, or the bridge whose uplink it is.
func onAddressed(n *Node, fn func(netlink.Link) error) error {
	return onLink(n.Netns, "eth0", func(link netlink.Link) (err error) {
		if bridge := link.Attrs().MasterIndex; bridge != 0 {
			if link, err = netlink.LinkByIndex(bridge); err != nil {
				return fmt.Errorf("find the bridge of eth0 in %s: %w", n.Name, err)
			}
		}
		return fn(link)
	})
}

// setPort sets a node's port of the LAN up or down.
func setPort(rec *record, n *Node, up bool) error {
	return onLink(rec.lan(n), n.Name, func(link netlink.Link) error {
		set, word := netlink.LinkSetDown, "down"
		if up {
			set, word = netlink.LinkSetUp, "up"
		}
		if err := set(link); err != nil {
			return fmt.Errorf("set LAN port %s %s: %w", n.Name, word, err)
		}
		return nil
	})
}
