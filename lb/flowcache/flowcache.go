// Package flowcache lets the TCP and UDP packets of busy workloads skip bridge, routing and nftables.
//
//	port or tunnel ─► forward ─── entry ───────────────────────────────────► port or tunnel
//	                     └─ none ─► slow path: bridge, rules, route ─► learn ─┘
//
// The cache decides nothing, like the microflow cache of Open vSwitch. One eBPF program learns where the kernel
// has sent a packet, and how it translated it. The other does the same to the next packets of that connection, for a
// moment, if they arrive by the same device with the same MACs. So changed rules and routes take effect without any
// invalidation.
//
// A packet is not learned if it leaves with a mark, with a priority, or with both ends translated. A rule can
// therefore keep a connection on the slow path, see Veto. TCP also needs a grant, see grants.go.
//
// The programs are attached by links (TCX, Linux 6.6), which the kernel removes when the process ends.
package flowcache

import (
	"cmp"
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

	"nodenet/internal/base/backoff"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/base/supervise"
)

const (
	// lifetime is that of an entry. TCP waits at least as long before it sends a segment again
	// (TCP_RTO_MIN), so that one takes the slow path.
	lifetime = 200 * time.Millisecond
	// udpSpeedup shortens it for UDP. Conntrack times such a flow from the last packet that it has got.
	udpSpeedup = 8
	// busyPackets of one direction take the slow path before a connection is learned.
	busyPackets = 32
	// lookEvery is the time between two looks at the devices' counters while the cache runs.
	lookEvery = 2 * time.Second
)

// ErrUnsupported means that the kernel cannot run the programs.
var ErrUnsupported = errors.New("it needs Linux 6.6 and bpf(2)")

// Options configure a Cache. Logger is required.
type Options struct {
	Logger *slog.Logger
	Part   *supervise.Part // nil: panics are only logged
	// Counted gets the traffic of services that nftables has missed. Nil: it is not called.
	Counted func(map[Service]Usage)
	// FastTunnel adds programs on the NIC. They cache its connections too, and add and strip the header of VXLAN.
	FastTunnel bool
	Prove      Prove // required with FastTunnel
}

// Devices name where the cache may work: on the tunnels, and on the ports of the bridges. The zero value turns it off.
type Devices struct {
	Bridges, Tunnels []string
	NIC              string // towards other nodes
	Encrypted        bool   // it does not get the tunnels' packets
	Marks            bool   // other programs may give connections a mark or a helper
	EachUDP          bool   // their rules need each forwarded UDP packet
	// Off and TunnelOff are the reasons why no packet may skip the rules, or why none may skip a tunnel. Nil: they may.
	Off, TunnelOff error
}

// Status is what the cache does.
type Status struct {
	Attached []string // sorted names of the ports and tunnels that have the programs
	Share    string   // of their packets that were fast lately, in words; empty: there were few
	// Off and TunnelOff are why the cache, or the fast tunnel that was asked for, does not run. Nil: it does, or will
	// with enough traffic.
	Off, TunnelOff error
}

// Cache keeps the programs on the busiest devices of the process's network namespace. It is safe for concurrent use.
type Cache struct {
	opt      Options
	tuning   tuning
	loop     *reconcile.Loop[Devices]
	status   atomic.Pointer[Status]
	kernel   atomic.Pointer[kernel] // nil while no device has the programs
	prover   prover
	counting sync.Mutex // held until Options.Counted has got a reading

	mu       sync.Mutex          // held during a pass
	links    map[int][]link.Link // by the index of their device
	underlay underlay
	traffic  traffic
	tally    tally          // at the last look
	working  sync.WaitGroup // the goroutines of kernel
	endWork  context.CancelFunc
	refused  error // why the kernel has refused the programs
	stopped  bool
}

// New returns a cache that does nothing until Set and Run.
func New(o Options) *Cache {
	c := &Cache{opt: o, tuning: tuning{lifetime, busyPackets, o.FastTunnel}, prover: prover{prove: o.Prove},
		links: map[int][]link.Link{}}
	c.status.Store(new(Status))
	c.loop = reconcile.New(reconcile.Options[Devices]{Name: "flow cache", Logger: o.Logger, Part: o.Part, Apply: c.pass})
	return c
}

// Set replaces the devices, as of a revision. It also empties the cache: if new rules track a connection again,
// they must get both of its directions. It never blocks, and keeps the lists.
func (c *Cache) Set(rev uint64, d Devices) { c.loop.Set(rev, d) }

// Status returns the outcome of the last pass. The caller must not change its list.
func (c *Cache) Status() Status { return *c.status.Load() }

// Forget empties the cache. When it returns, the next packet of each connection passes all rules.
func (c *Cache) Forget() {
	if err := c.kernel.Load().forget(); err != nil {
		c.opt.Logger.Debug("flow cache: not emptied", "err", err)
	}
}

// Count passes the traffic so far to Options.Counted.
func (c *Cache) Count() { c.count(false) }

func (c *Cache) count(prune bool) {
	c.counting.Lock()
	defer c.counting.Unlock()
	grown, err := c.kernel.Load().takeUsage(prune)
	if err != nil {
		c.opt.Logger.Debug("flow cache: counters not read", "err", err)
	}
	if len(grown) > 0 && c.opt.Counted != nil {
		c.opt.Counted(grown)
	}
}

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
	c.status.Store(new(Status))
}

// close removes the programs, and then settles what they have left to do.
func (c *Cache) close() {
	k := c.kernel.Load()
	if k == nil {
		return
	}
	c.underlay.close(k)
	for index := range c.links {
		c.detach(index)
	}
	c.Count()
	c.kernel.Store(nil)
	c.endWork()
	k.close()
	c.working.Wait()
	c.prover.proofs = nil
	c.tally = tally{}
}

// pass moves the programs to the devices that are busy now. A failure is no error of the node, since packets
// arrive without the cache too.
func (c *Cache) pass(_ context.Context, d Devices, why reconcile.Why) (time.Duration, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.stopped {
		return 0, nil
	}
	status := Status{Off: cmp.Or(d.Off, c.refused)}
	if k := c.kernel.Load(); k != nil && status.Off == nil && why == reconcile.Changed {
		status.Off = k.setRules(d)
		k.keeper.revoke()
		c.Forget()
	}
	if status.Off == nil && len(d.Bridges) > 0 {
		status = c.look(d)
	}
	if len(status.Attached) == 0 {
		c.close()
	}
	if c.opt.FastTunnel && status.Off != nil {
		status.TunnelOff = status.Off
	}
	c.status.Store(&status)

	switch {
	case len(d.Bridges) == 0 || d.Off != nil || c.refused != nil:
		return 0, nil
	case len(status.Attached) > 0 || c.traffic.rising:
		return lookEvery, nil
	}
	return reconcile.Until(reconcile.Poll), nil
}

// look reads the counters, and attaches the programs to the busiest devices.
func (c *Cache) look(d Devices) (s Status) {
	c.count(true)
	if now, err := c.kernel.Load().tally(); err == nil {
		lately := now.since(c.tally)
		c.tally = now
		c.traffic.bypassed += lately[direct]
		s.Share = cmp.Or(lately.share(len(c.underlay.tunnels) > 0), c.Status().Share)
	}
	want, err := c.traffic.busiest(d, time.Now())
	if err != nil {
		c.opt.Logger.Debug("flow cache: devices not listed", "err", err)
		return c.Status()
	}
	if len(want) == 1 && !c.opt.FastTunnel { // its packets have no other end with the programs
		want = nil
	}
	if len(want) > 0 {
		s.Off = checkLiberal()
	}
	if s.Off == nil {
		s.Off = c.explain(c.keep(d, want))
	}
	if s.Off != nil {
		return Status{Off: s.Off}
	}
	if s.Attached = slices.Sorted(maps.Values(want)); len(s.Attached) == 0 {
		s.Share = ""
	}
	if c.opt.FastTunnel {
		s.TunnelOff = c.keepUnderlay(d)
	}
	return s
}

// explain logs why the programs were not attached, and returns that in short. Only a lack of resources may pass.
func (c *Cache) explain(err error) error {
	if err == nil {
		return nil
	}
	if errors.Is(err, unix.ENOMEM) || errors.Is(err, unix.EMFILE) || errors.Is(err, errRules) {
		c.opt.Logger.Warn("busy connections take the slow path until the next try", "err", err)
		return err
	}
	c.opt.Logger.Info("busy connections stay on the slow path: the flow cache needs Linux 6.6 and bpf(2)", "err", err)
	c.refused = ErrUnsupported
	return c.refused
}

// keepUnderlay leaves the programs on the NIC while some device has the others. It returns what prevents that, or why
// packets do not skip the tunnels.
func (c *Cache) keepUnderlay(d Devices) error {
	k := c.kernel.Load()
	index, err := inspectNIC(d.NIC)
	if err != nil {
		c.underlay.close(k)
		return err
	}
	var ours []ebpf.ProgramID
	if k != nil {
		ours = slices.Collect(maps.Values(k.ids))
	}
	tunnels, obstacle := inspectTunnels(d, ours)
	if k == nil {
		return obstacle
	}
	if err := c.underlay.keep(k, index, tunnels); err != nil {
		c.underlay.close(k)
		return err
	}
	return cmp.Or(obstacle, c.prover.err())
}

// keep leaves the programs on exactly these devices, which are names by index.
func (c *Cache) keep(d Devices, want map[int]string) error {
	for index := range c.links {
		if want[index] == "" {
			c.detach(index)
		}
	}
	for index, name := range want {
		if c.links[index] != nil {
			continue
		}
		if err := c.attach(d, index); errors.Is(err, unix.ENODEV) { // its workload has just ended
			c.detach(index)
		} else if err != nil {
			return fmt.Errorf("device %s: %w", name, err)
		}
	}
	return nil
}

func (c *Cache) attach(d Devices, index int) error {
	k, err := c.open(d)
	if err != nil {
		return err
	}
	hooks := map[string]ebpf.AttachType{forwardProgram: ebpf.AttachTCXIngress, learnProgram: ebpf.AttachTCXEgress}
	for name, hook := range hooks {
		o := link.TCXOptions{Interface: index, Program: k.objects.Programs[name], Attach: hook}
		if name == learnProgram { // overlay/shortcut redirects the packets that leave by a tunnel
			o.Anchor = link.Head()
		}
		l, err := link.AttachTCX(o)
		if err != nil {
			return err
		}
		c.links[index] = append(c.links[index], l)
	}
	return nil
}

// open loads the programs unless they are loaded.
func (c *Cache) open(d Devices) (*kernel, error) {
	if k := c.kernel.Load(); k != nil {
		return k, nil
	}
	k, err := openKernel(c.opt.Logger, c.tuning, d)
	if err != nil {
		return nil, err
	}
	c.kernel.Store(k)
	ctx, cancel := context.WithCancel(context.Background())
	c.endWork = cancel
	c.working.Go(func() { c.opt.Part.Do(func() { k.keeper.run(sweepLifetimes * c.tuning.lifetime) }) })
	if c.opt.FastTunnel {
		c.working.Go(func() { c.opt.Part.Do(func() { c.keepProving(ctx, k) }) })
	}
	return k, nil
}

func (c *Cache) keepProving(ctx context.Context, k *kernel) {
	for backoff.Sleep(ctx, proveEvery) {
		if err := c.prover.round(ctx, k); err != nil {
			c.opt.Logger.Debug("flow cache: peers not probed", "err", err)
		}
	}
}

func (c *Cache) detach(index int) {
	for _, l := range c.links[index] {
		l.Close()
	}
	delete(c.links, index)
	c.kernel.Load().keeper.noteDetached(index)
}
