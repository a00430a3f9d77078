package flowcache

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
)

// For each program that comes or goes, the kernel holds up all changes of links for a grace period of RCU, some
// milliseconds. That would slow down the start of every container and the end of the daemon. So only a few busy
// devices get the programs, and keep them for a while.
const (
	busyRate    = 200 // packets a second, in both directions together
	mostDevices = 16
	linger      = time.Minute
)

// device is a tunnel or a port.
type device struct {
	index   int
	name    string
	packets uint64 // since it was made
}

// counter is what is known of a device's traffic.
type counter struct {
	device
	rate   float64   // packets a second, between the last two looks
	busy   time.Time // when the rate was last high enough
	chosen bool
}

// weight keeps devices with about the same traffic from taking turns.
func (c counter) weight() float64 {
	if c.chosen {
		return 4 * c.rate
	}
	return c.rate
}

// counters follow the traffic of some devices. The zero value is ready for use.
type counters struct {
	at time.Time
	of map[int]counter
}

// choose returns the names of the busiest devices, by index.
func (cs *counters) choose(devices []device, now time.Time) map[int]string {
	var all []counter
	for _, d := range devices {
		c, known := cs.of[d.index]
		if known && d.packets >= c.packets {
			c.rate = float64(d.packets-c.packets) / max(now.Sub(cs.at), lookEvery).Seconds()
		}
		if c.device = d; c.rate >= busyRate {
			c.busy = now
		}
		all = append(all, c)
	}
	slices.SortStableFunc(all, func(a, b counter) int { return cmp.Compare(b.weight(), a.weight()) })
	cs.at, cs.of = now, map[int]counter{}
	chosen := map[int]string{}
	for _, c := range all {
		if c.chosen = len(chosen) < mostDevices && now.Sub(c.busy) < linger; c.chosen {
			chosen[c.index] = c.name
		}
		cs.of[c.index] = c
	}
	return chosen
}

// traffic finds the devices that are worth the programs. The zero value is ready for use.
type traffic struct {
	tunnels, all counters
	bypassed     uint64 // packets that no tunnel has counted, see tunnel.go
}

// busiest returns their names by index. While the tunnels are quiet, it does not list the host's links.
func (t *traffic) busiest(d Devices, now time.Time) (map[int]string, error) {
	var tunnels []device
	for _, name := range d.Tunnels {
		if l, err := netlink.LinkByName(name); err == nil { // it may not be there yet
			tunnels = append(tunnels, deviceOf(l))
		}
	}
	t.addBypassed(tunnels, d)
	if len(t.tunnels.choose(tunnels, now)) == 0 {
		t.all = counters{}
		return nil, nil
	}
	all, err := eligible(d)
	if err != nil {
		return nil, err
	}
	t.addBypassed(all, d)
	return t.all.choose(all, now), nil
}

// addBypassed keeps tunnels busy while packets skip them.
func (t *traffic) addBypassed(devices []device, d Devices) {
	for i := range devices {
		if slices.Contains(d.Tunnels, devices[i].name) {
			devices[i].packets += t.bypassed
		}
	}
}

// hasFilters reports whether a qdisc is ingress or clsact. Their filters run after the programs.
func hasFilters(q netlink.Qdisc) bool { return q.Attrs().Parent == netlink.HANDLE_INGRESS }

// eligible lists the tunnels and the ports of workloads, without those on which the cache would bypass traffic
// control, such as a limit of the CNI plugin bandwidth. Packets still pass the queue of the device that they leave by.
func eligible(d Devices) (out []device, _ error) {
	links, err := netlink.LinkList()
	qdiscs, qerr := netlink.QdiscList(nil)
	if err := errors.Join(err, qerr); err != nil {
		return nil, fmt.Errorf("list links and their queues: %w", err)
	}
	bridges, filtered := map[int]bool{}, map[int]bool{}
	for _, l := range links {
		bridges[l.Attrs().Index] = l.Type() == "bridge" && slices.Contains(d.Bridges, l.Attrs().Name)
	}
	for _, q := range qdiscs {
		a := q.Attrs()
		bridges[a.LinkIndex] = bridges[a.LinkIndex] && q.Type() == "noqueue"
		filtered[a.LinkIndex] = filtered[a.LinkIndex] || hasFilters(q)
	}
	for _, l := range links {
		a := l.Attrs()
		port := bridges[a.MasterIndex] && (l.Type() == "veth" || l.Type() == "tuntap")
		if (port || slices.Contains(d.Tunnels, a.Name)) && !filtered[a.Index] {
			out = append(out, deviceOf(l))
		}
	}
	return out, nil
}

func deviceOf(l netlink.Link) device {
	d := device{index: l.Attrs().Index, name: l.Attrs().Name}
	if s := l.Attrs().Statistics; s != nil {
		d.packets = s.RxPackets + s.TxPackets
	}
	return d
}
