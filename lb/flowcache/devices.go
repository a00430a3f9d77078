package flowcache

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/procfs"
	"github.com/vishvananda/netlink"

	"nodenet/internal/paths"
)

// For each program that comes or goes, the kernel holds up all changes of links for a grace period of RCU, some
// milliseconds. That would slow down the start of every container and the end of the daemon. So only a few busy
// devices get the programs, and keep them for a while.
const (
	busyRate    = 200 // packets a second, in both directions together
	mostDevices = 16
	linger      = time.Minute
)

// counter is what is known of a device's traffic.
type counter struct {
	packets uint64    // since it was made
	rate    float64   // packets a second, between the last two looks
	busy    time.Time // when the rate was last high enough
	chosen  bool
}

// next returns the counter after some time.
func (c counter) next(packets uint64, elapsed time.Duration, now time.Time) counter {
	c.rate = 0
	if packets >= c.packets {
		c.rate = float64(packets-c.packets) / max(elapsed, lookEvery).Seconds()
	}
	if c.rate >= busyRate {
		c.busy = now
	}
	c.packets = packets
	return c
}

// weight keeps devices with about the same traffic from taking turns.
func (c counter) weight() float64 {
	if c.chosen {
		return 4 * c.rate
	}
	return c.rate
}

// counters follow the traffic of devices, by their names. The zero value is ready for use.
type counters struct {
	at time.Time
	of map[string]counter
}

// busy takes in the devices' packets, and returns the names of those that were busy lately, the busiest first.
func (cs *counters) busy(packets map[string]uint64, now time.Time) []string {
	next := make(map[string]counter, len(packets))
	var names []string
	for name, n := range packets {
		c, known := cs.of[name]
		if !known {
			c.packets = n
		}
		next[name] = c.next(n, now.Sub(cs.at), now)
		if now.Sub(next[name].busy) < linger {
			names = append(names, name)
		}
	}
	cs.at = now
	cs.of = next
	slices.SortFunc(names, func(a, b string) int {
		return cmp.Or(cmp.Compare(next[b].weight(), next[a].weight()), cmp.Compare(a, b))
	})
	return names
}

// choose notes which devices have the programs.
func (cs *counters) choose(names []string) {
	for name, c := range cs.of {
		c.chosen = slices.Contains(names, name)
		cs.of[name] = c
	}
}

// traffic finds the devices that are worth the programs. The zero value is ready for use.
type traffic struct {
	host, devices counters
	rising        bool   // the devices' counters were read for the first time, so their rates are not known yet
	bypassed      uint64 // packets that no tunnel has counted, see tunnel.go
}

// busiest returns their names by index. While the whole host is quiet, it reads one counter, whatever the number of
// links.
func (t *traffic) busiest(d Devices, now time.Time) (map[int]string, error) {
	proc, err := procfs.NewFS("/proc/thread-self")
	if err != nil {
		return nil, fmt.Errorf("open /proc: %w", err)
	}
	received, err := hostPackets(proc)
	if err != nil {
		return nil, err
	}
	t.rising = false
	if len(t.host.busy(map[string]uint64{"": received}, now)) == 0 {
		t.devices = counters{}
		return nil, nil
	}

	lines, err := proc.NetDev()
	if err != nil {
		return nil, fmt.Errorf("read the counters of links: %w", err)
	}
	packets := make(map[string]uint64, len(lines))
	encrypted := lines[paths.WireGuardDevice] // no tunnel counts the packets that overlay/shortcut redirects
	for name, line := range lines {
		packets[name] = line.RxPackets + line.TxPackets
		if slices.Contains(d.Tunnels, name) {
			packets[name] += t.bypassed + encrypted.RxPackets + encrypted.TxPackets
		}
	}
	t.rising = t.devices.of == nil
	chosen, err := eligible(d, t.devices.busy(packets, now))
	t.devices.choose(slices.Collect(maps.Values(chosen)))
	return chosen, err
}

// hostPackets counts those that have arrived on any link of the host.
func hostPackets(proc procfs.FS) (sum uint64, _ error) {
	processors, err := proc.NetSoftnetStat()
	if err != nil {
		return 0, fmt.Errorf("read the host's packet counters: %w", err)
	}
	for _, p := range processors {
		sum += uint64(p.Processed)
	}
	return sum, nil
}

// hasFilters reports whether a qdisc is ingress or clsact. Their filters run after the programs.
func hasFilters(q netlink.Qdisc) bool { return q.Attrs().Parent == netlink.HANDLE_INGRESS }

// eligible returns the first of some devices that are tunnels or ports of workloads, by index. It leaves out those on
// which the cache would bypass traffic control, such as a limit of the CNI plugin bandwidth. Packets still pass the
// queue of the device that they leave by.
func eligible(d Devices, names []string) (map[int]string, error) {
	candidates, bridges := portsAndTunnels(d, names)
	if len(candidates) == 0 {
		return nil, nil
	}
	qdiscs, err := netlink.QdiscList(nil)
	if err != nil {
		return nil, fmt.Errorf("list the queues of links: %w", err)
	}
	filtered := map[int]bool{}
	for _, q := range qdiscs {
		index := q.Attrs().LinkIndex
		filtered[index] = filtered[index] || hasFilters(q)
		if q.Type() != "noqueue" {
			delete(bridges, index)
		}
	}
	maps.DeleteFunc(bridges, func(_ int, l netlink.Link) bool { return checkOffloads(l) != nil })

	chosen := map[int]string{}
	for _, a := range candidates {
		allowed := bridges[a.MasterIndex] != nil || slices.Contains(d.Tunnels, a.Name)
		if allowed && !filtered[a.Index] && len(chosen) < mostDevices {
			chosen[a.Index] = a.Name
		}
	}
	return chosen, nil
}

// portsAndTunnels returns those among some devices, and the bridges of these ports by index.
func portsAndTunnels(d Devices, names []string) (found []*netlink.LinkAttrs, bridges map[int]netlink.Link) {
	bridges = map[int]netlink.Link{}
	for _, name := range names {
		l, err := netlink.LinkByName(name)
		if err != nil {
			continue // its workload has just ended
		}
		a := l.Attrs()
		if slices.Contains(d.Tunnels, name) {
			found = append(found, a)
			continue
		}
		if a.MasterIndex == 0 || l.Type() != "veth" && l.Type() != "tuntap" {
			continue
		}
		if bridges[a.MasterIndex] == nil {
			master, err := netlink.LinkByIndex(a.MasterIndex)
			if err != nil || master.Type() != "bridge" || !slices.Contains(d.Bridges, master.Attrs().Name) {
				continue
			}
			bridges[a.MasterIndex] = master
		}
		found = append(found, a)
	}
	return found, bridges
}
