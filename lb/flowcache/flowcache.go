// Package flowcache lets the TCP packets of busy workloads skip bridge, routing and nftables.
//
//	port or tunnel ─► forward ─── entry ───────────────────────────────────► port or tunnel
//	                     └─ none ─► slow path: bridge, rules, route ─► learn ─┘
//
// The cache decides nothing, like the microflow cache of Open vSwitch. One eBPF program learns where the kernel
// has sent a packet. The other sends the next packets of that connection there too, for a moment, if they arrive
// by the same device with the same MACs. So changed rules and routes take effect without any invalidation.
//
// A packet is not learned if it leaves with other addresses or ports, with a mark or with a priority. A rule
// can therefore keep a connection on the slow path, see Veto.
//
// The programs are attached by links (TCX, Linux 6.6), which the kernel removes when the process ends.
package flowcache

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/reconcile"
	"nodenet/internal/base/supervise"
)

// Veto is a priority for packets that must not be learned. Queueing disciplines treat it like 0, because they
// look at the lower four bits and the upper sixteen.
const Veto = 0x10

const (
	// lifetime is that of an entry. TCP waits at least as long before it sends a segment again
	// (TCP_RTO_MIN), so that one takes the slow path.
	lifetime = 200 * time.Millisecond
	// lookEvery is the time between two looks at the devices' counters while a tunnel is busy.
	lookEvery = 2 * time.Second
)

// Devices name where the cache may work: on the tunnels, and on the ports of the bridges. The zero value turns it off.
type Devices struct{ Bridges, Tunnels []string }

// Cache keeps the programs on the busiest devices of the process's network namespace. It is safe for concurrent use.
type Cache struct {
	log      *slog.Logger
	loop     *reconcile.Loop[Devices]
	lifetime time.Duration
	names    atomic.Pointer[[]string] // see Attached

	mu       sync.Mutex          // held during a pass
	programs *ebpf.Collection    // nil: not needed so far
	links    map[int][]link.Link // by the index of their device
	traffic  traffic
	stopped  bool // by Stop, or because the kernel refused the programs
}

// New returns a cache that does nothing until Set and Run. With a nil part, panics are only logged.
func New(log *slog.Logger, part *supervise.Part) *Cache {
	c := &Cache{log: log, lifetime: lifetime, links: map[int][]link.Link{}}
	c.names.Store(new([]string))
	c.loop = reconcile.New(reconcile.Options[Devices]{Name: "flow cache", Logger: log, Part: part, Apply: c.pass})
	return c
}

// Set replaces the devices, as of a revision. It also empties the cache: if new rules track a connection again,
// they must get both of its directions. It never blocks, and keeps the lists.
func (c *Cache) Set(rev uint64, d Devices) { c.loop.Set(rev, d) }

// Attached returns the sorted names of the devices that have the programs. The caller must not change the list.
func (c *Cache) Attached() []string { return *c.names.Load() }

// Run works until ctx ends, and then removes the programs. It may be called once.
func (c *Cache) Run(ctx context.Context) error {
	defer c.Stop()
	return c.loop.Run(ctx)
}

// Stop removes the programs for good. That takes some milliseconds for each device.
func (c *Cache) Stop() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stopped = true
	c.close()
}

func (c *Cache) close() {
	_ = c.keep(nil) // only attaching fails
	if c.programs != nil {
		c.programs.Close()
		c.programs = nil
	}
}

// pass moves the programs to the devices that are busy now. A failure is no error of the node, since packets
// arrive without the cache too.
func (c *Cache) pass(_ context.Context, d Devices, why reconcile.Why) (time.Duration, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.stopped || len(d.Tunnels) == 0 {
		c.close()
		return 0, nil
	}
	if why == reconcile.Changed && c.programs != nil {
		forget(c.programs)
	}
	want, err := c.traffic.busiest(d, time.Now())
	if err != nil {
		c.log.Debug("flow cache: devices not listed", "err", err)
	} else if err := c.keep(want); errors.Is(err, unix.ENOMEM) || errors.Is(err, unix.EMFILE) {
		c.log.Warn("busy connections take the slow path until the next try", "err", err)
		c.close()
		return 0, nil
	} else if err != nil {
		c.log.Info("busy connections stay on the slow path: the flow cache needs Linux 6.6 and bpf(2)", "err", err)
		c.stopped = true
		c.close()
	}
	if c.traffic.all.of == nil { // the tunnels are quiet
		return reconcile.Until(reconcile.Poll), nil
	}
	return lookEvery, nil
}

// keep leaves the programs on exactly these devices, which are names by index.
func (c *Cache) keep(want map[int]string) error {
	for index := range c.links {
		if want[index] == "" {
			c.detach(index)
		}
	}
	for index, name := range want {
		if c.links[index] != nil {
			continue
		}
		if err := c.attach(index); errors.Is(err, unix.ENODEV) { // its workload has just ended
			c.detach(index)
		} else if err != nil {
			return fmt.Errorf("device %s: %w", name, err)
		}
	}
	names := slices.Sorted(maps.Values(want))
	c.names.Store(&names)
	return nil
}

func (c *Cache) attach(index int) (err error) {
	if c.programs == nil {
		if c.programs, err = load(c.lifetime); err != nil {
			return err
		}
	}
	for name, hook := range map[string]ebpf.AttachType{"forward": ebpf.AttachTCXIngress, "learn": ebpf.AttachTCXEgress} {
		l, err := link.AttachTCX(link.TCXOptions{Interface: index, Program: c.programs.Programs[name], Attach: hook})
		if err != nil {
			return err
		}
		c.links[index] = append(c.links[index], l)
	}
	return nil
}

func (c *Cache) detach(index int) {
	for _, l := range c.links[index] {
		l.Close()
	}
	delete(c.links, index)
}
