package neighbor

import (
	"context"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"sync"
	"time"
)

const (
	answerTime = 250 * time.Millisecond // that a host has to answer; the probe is repeated halfway
	silentFor  = 5 * time.Second        // for how long Claimant trusts that nobody answered
	maxAhead   = 512                    // addresses that Claimant probes before it is asked for them
)

// Conflicts finds the hosts that use IPv4 addresses on one interface, for many addresses at once (RFC 5227). Its
// probes are outside the Budget: a client waits for each, and a skipped one could assign an address twice. It is safe
// for concurrent use.
type Conflicts struct {
	Device string

	mu      sync.Mutex
	prober  *Prober // nil: the device has to be looked up
	own     map[netip.Addr]bool
	checks  map[netip.Addr]*check
	asked   []time.Time // calls of Claimant within answerTime
	sweeper *time.Timer // nil: there is no check
}

// check is the search for one address.
type check struct {
	*Probe // nil: this host has the address
	began  time.Time
	own    MAC
}

// Owner returns the MAC of the host that has an address now. Nil: nobody answers.
func (c *Conflicts) Owner(ctx context.Context, addr netip.Addr) (net.HardwareAddr, error) {
	c.mu.Lock()
	k, err := c.begin(addr)
	c.mu.Unlock()
	if err != nil {
		return nil, err
	}
	return k.owner(ctx)
}

// RoutineOwner is Owner for a periodic check, which no client waits for. It fails with ErrBudget if there is no room.
func (c *Conflicts) RoutineOwner(ctx context.Context, addr netip.Addr, budget *Budget) (net.HardwareAddr, error) {
	link, _, err := c.device()
	if err != nil {
		return nil, err
	}
	prober := Prober{Link: link, Budget: budget}
	defer prober.Close()
	response, err := prober.Ask(ctx, Query{Target: addr, Anonymous: true, Class: Routine}, 2, answerTime/2)
	if response == nil {
		return nil, err
	}
	return response.MAC[:], nil
}

// Claimant is Owner for a caller that assigns the addresses of a subnet in order. When calls come in a burst, it
// probes the following addresses too, so that later calls need not wait.
func (c *Conflicts) Claimant(ctx context.Context, addr netip.Addr, subnet netip.Prefix) (net.HardwareAddr, error) {
	k, err := c.beginAhead(addr, subnet)
	if err != nil {
		return nil, err
	}
	return k.owner(ctx)
}

func (c *Conflicts) beginAhead(addr netip.Addr, subnet netip.Prefix) (k *check, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	due := func(a netip.Addr) bool { return c.checks[a] == nil || now.Sub(c.checks[a].began) > silentFor }
	if k = c.checks[addr]; due(addr) || k.Response() != nil { // a host that has answered may be gone
		if k, err = c.begin(addr); err != nil {
			return nil, err
		}
	}
	for len(c.asked) > 0 && now.Sub(c.asked[0]) > answerTime {
		c.asked = c.asked[1:]
	}
	for range min(4*len(c.asked), maxAhead) {
		if addr = addr.Next(); !subnet.Contains(addr) {
			break
		}
		if due(addr) {
			_, _ = c.begin(addr) // the call for that address tries again
		}
	}
	c.asked = append(c.asked, now)
	return k, nil
}

// begin starts a check, unless one is waiting for its answer. c.mu is held.
func (c *Conflicts) begin(addr netip.Addr) (*check, error) {
	if k := c.checks[addr]; k != nil && k.Response() == nil && time.Since(k.began) < answerTime {
		return k, nil
	}
	if c.prober == nil {
		if err := c.findDevice(); err != nil {
			return nil, fmt.Errorf("listen for ARP on %s: %w", c.Device, err)
		}
	}
	prober := c.prober
	if c.own[addr] { // the host does not answer itself
		return &check{own: prober.Link.MAC}, nil
	}
	query := Query{Target: addr, Anonymous: true}
	probe, err := prober.Send(query)
	if err != nil {
		c.forgetDevice() // it may have been replaced
		return nil, err
	}
	k := &check{Probe: probe, began: time.Now()}
	c.checks[addr] = k
	time.AfterFunc(answerTime/2, func() {
		if probe.Response() == nil {
			_, _ = prober.Send(query) // the first one may still be answered
		}
	})
	return k, nil
}

func (k *check) owner(ctx context.Context) (net.HardwareAddr, error) {
	if k.Probe == nil {
		return k.own[:], nil
	}
	response, err := k.Wait(ctx, max(0, time.Until(k.began.Add(answerTime))))
	if response == nil {
		return nil, err
	}
	return response.MAC[:], nil
}

func (c *Conflicts) device() (Link, *net.Interface, error) {
	ifi, err := net.InterfaceByName(c.Device)
	if err != nil {
		return Link{}, nil, err
	}
	link, err := LinkOf(ifi)
	return link, ifi, err
}

// findDevice reads the interface and its addresses. c.mu is held.
func (c *Conflicts) findDevice() error {
	link, ifi, err := c.device()
	if err != nil {
		return err
	}
	addrs, err := ifi.Addrs()
	if err != nil {
		return err
	}
	c.prober = &Prober{Link: link}
	c.checks = map[netip.Addr]*check{}
	c.own = map[netip.Addr]bool{}
	for _, a := range addrs {
		if p, err := netip.ParsePrefix(a.String()); err == nil {
			c.own[p.Addr()] = true
		}
	}
	c.sweeper = time.AfterFunc(time.Second, c.sweep)
	return nil
}

// forgetDevice leaves the Prober to close itself, because checks may still wait for it. c.mu is held.
func (c *Conflicts) forgetDevice() {
	c.sweeper.Stop()
	c.sweeper = nil
	c.prober = nil
	c.checks = nil
}

// sweep drops old checks. Without any, the next one reads the interface again.
func (c *Conflicts) sweep() {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.checks, func(_ netip.Addr, k *check) bool { return time.Since(k.began) > silentFor })
	switch {
	case c.sweeper == nil:
	case len(c.checks) == 0:
		c.forgetDevice()
	default:
		c.sweeper.Reset(time.Second)
	}
}
