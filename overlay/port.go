package overlay

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"nodenet/overlay/link"
)

// Port is a network card of the host as a port of a link of ours. Without a Master it is only
// kept up, for links on it.
type Port struct{ Dev, Master string }

// FormerPort is the state of a network card before it became a Port. A bond leaves its
// ports down.
type FormerPort struct {
	Up bool `json:"up"`
}

// errCarries keeps a card from becoming a port: the host would lose its address.
var errCarries = errors.New("it carries an address of the host")

// cards sets those up that links of ours are on: these cannot be up before.
func (d *differ) cards() {
	for _, p := range d.p.Ports {
		if p.Master == "" {
			d.set(link.Link{Name: p.Dev, Up: !d.obs.Links[p.Dev].Up})
		}
	}
}

// hostPorts makes network cards ports of links of ours, and gives back those that are none
// any more.
func (d *differ) hostPorts() {
	planned := map[string]bool{}
	for _, p := range d.p.Ports {
		planned[p.Dev] = true
		if p.Master == "" || d.p.moved[p.Dev] {
			continue
		}
		l, there := d.obs.Links[p.Dev]
		master, made := d.obs.Links[p.Master]
		var err error
		switch {
		case made && !master.Ours:
			continue // reported for the link itself
		case !there:
			err = errors.New("there is no such device")
		case l.Master == p.Master && !d.gone[p.Master]:
			d.set(link.Link{Name: p.Dev, Up: !l.Up})
			continue
		case l.Master != "" && l.Master != p.Master:
			err = fmt.Errorf("it is a port of %s", l.Master)
		case len(l.Addrs) > 0 && slices.Contains(d.p.Uplinks, Uplink{Dev: p.Dev, Bridge: p.Master}):
			continue // see Overlay.uplinks
		case len(l.Addrs) > 0:
			err = fmt.Errorf("%w, %s", errCarries, l.Addrs[0])
		default:
			d.set(link.Link{Name: p.Dev, Master: p.Master, Up: true})
			continue
		}
		d.conflicts = append(d.conflicts, fmt.Errorf("%s is not a port of %s: %w", p.Dev, p.Master, err))
	}
	for _, dev := range slices.Sorted(maps.Keys(d.p.former)) {
		l, there := d.obs.Links[dev]
		was := d.p.former[dev]
		master := d.obs.Links[l.Master]
		ours := master.Ours && master.Kind.Type() != link.BridgeType // uplinks of bridges have a record of their own
		unused := l.Master == "" && len(l.Addrs) == 0
		if there && !planned[dev] && (ours || unused && l.Up != was.Up) {
			d.minus("link", was.command(dev), func(k Kernel) error { return k.Release(dev, was) })
		}
	}
}

func (f FormerPort) command(dev string) string {
	if f.Up {
		return "ip link set " + dev + " nomaster up"
	}
	return "ip link set " + dev + " nomaster down"
}

// Release gives a port back to the host as it was.
func (k *netlinkKernel) Release(dev string, was FormerPort) error {
	l, err := k.h.LinkByName(dev)
	if err != nil {
		return unlessGone(err)
	}
	if l.Attrs().MasterIndex != 0 {
		if err := k.h.LinkSetNoMaster(l); err != nil {
			return err
		}
	}
	if was.Up {
		return k.h.LinkSetUp(l)
	}
	return k.h.LinkSetDown(l)
}

// portLog keeps the state of network cards before they became ports.
type portLog struct{ former[FormerPort] }

func portsIn(dir string) portLog { return portLog{former[FormerPort]{dir, "ports.json", "ports"}} }

// with returns the plan with the recorded ports, so that they are observed.
func (s portLog) with(p *Plan) (*Plan, error) {
	all, err := s.load()
	q := *p
	q.former, q.moved = all, cards{s.dir}.moved(p)
	return &q, err
}

// record saves the state of the cards that are about to become ports.
func (s portLog) record(p *Plan, obs *Observed) error {
	had := len(p.former)
	for _, o := range p.Ports {
		l, there := obs.Links[o.Dev]
		if _, known := p.former[o.Dev]; there && !known && !p.moved[o.Dev] && l.Master == "" && len(l.Addrs) == 0 {
			p.former[o.Dev] = FormerPort{Up: l.Up}
		}
	}
	if s.dir == "" || len(p.former) == had {
		return nil
	}
	return s.save(p.former)
}

// forget removes the ports that were given back.
func (s portLog) forget(p *Plan) error {
	left := map[string]FormerPort{}
	for _, o := range p.Ports {
		if was, ok := p.former[o.Dev]; ok {
			left[o.Dev] = was
		}
	}
	if len(left) == len(p.former) {
		return nil
	}
	return s.save(left)
}

// ports gives all back.
func (c *cleaner) ports(s portLog) error {
	all, err := s.load()
	if err != nil || len(all) == 0 {
		return err
	}
	failed := false
	for _, dev := range slices.Sorted(maps.Keys(all)) {
		if l, err := c.k.h.LinkByName(dev); err != nil || l.Attrs().MasterIndex != 0 {
			continue // gone, or somebody else's port by now
		}
		err := c.k.Release(dev, all[dev])
		failed = failed || err != nil
		c.try(all[dev].command(dev), err)
	}
	if failed {
		return nil
	}
	return s.save(nil)
}
