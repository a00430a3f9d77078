// Package hostfw deals with the firewalls of other programs on the host: Docker's, ufw, firewalld and an
// administrator's own. An accept in our tables cannot undo their drops.
//
//	ruleset.go, rule.go   parse their rules, once for each generation; legacy.go those of iptables-legacy
//	walk.go               follows a sample packet through them
//	forward.go, input.go  find chains that drop our packets, and name the fix
//	cuts.go               finds single rules that cut workloads from each other
//	encrypted.go          does so for what WireGuard brings
//	trial.go              lets packets decide whether a corrected firewall passes them
//	arrivals.go           lets packets show that DNS or the web entry is closed; closed.go names chain and fix
//	integrate.go          keeps rules of ours in their chains; order.go puts them around the operator's
//	containers.go         keeps the unpublished ports of Docker's containers closed
//	docker.go             reads what Docker 28 and 29 do by themselves
//	lan.go                names the packets of workloads on a bridge of the host
//	outside.go            and those of backends outside our networks
//	bridges.go            keeps br_netfilter from dropping translated packets there
package hostfw

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"nodenet/internal/health"
	"nodenet/lb/nft"
)

// Options configure a Keeper.
type Options struct {
	Logger *slog.Logger
	// Traffic returns what other firewalls have to let pass: our devices, and the networks with plain routes.
	Traffic func() (devices []string, plain []netip.Prefix)
	// Host describes the host for the containers on bridges of their runtimes. Nil: they get no rules.
	Host func() (Host, error)
	// Wake asks for a call of Check, see Due. It must not block.
	Wake func()
}

// Devices are ours, as they are programmed.
type Devices struct {
	Bridges, Tunnels []string
	Ranges           []netip.Prefix // of the bridges, for IPv4
	IPv6             bool           // a bridge has it
	Encrypted        Encrypted
	// HostBridges have the host's addresses, and lead to other machines.
	HostBridges []string
	LANs        []LAN
	Segments    []LAN // with `overlay ethernet`, whose ports and remotes also lead to other machines
	// Outside are backends that clients outside reach by none of our devices.
	Outside []netip.Addr
	Spans   []Span
}

func (d Devices) all() []string { return slices.Concat(d.Tunnels, d.Bridges) }

// Keeper keeps our rules in other firewalls, and knows which of them drop our packets. Check, Due and Again belong to
// one goroutine; the other methods are safe for concurrent use.
type Keeper struct {
	opt     Options
	log     *slog.Logger
	passing sync.Mutex  // held while rules in others' chains change
	recheck atomic.Bool // something that Check depends on has changed outside nftables
	kernel  *kernel     // of the last Check, with its snapshot
	checked time.Time   // when the last Check ended

	mu        sync.Mutex
	firewalls []string       // see Integrate
	drops     []ForeignChain // see Check
	dropsFix  string         // for the first of them
	cuts      []cut          // see checkCuts
	encrypted string         // Encrypted.Link at the last Check
	cutOff    []ForeignChain // that drop its packets
	trial     trial          // of a corrected firewall
	unguarded error          // why the rules for containers of runtimes are not in place
	shared    []passRule     // for the LANs and the backends outside, at the last Check
	bridges   []string       // Devices.HostBridges then
	switched  error          // why the rules for these are not in place

	devices      Devices // of the last Check; under mu
	awaitsDocker bool    // see AwaitDocker; under mu

	awaiting []chan struct{} // see AwaitCheck; under mu
}

// New returns a Keeper that has not looked at the kernel yet.
func New(o Options) *Keeper { return &Keeper{opt: o, log: o.Logger} }

// Due reports, once, that something outside nftables has changed which needs a Check, or that the time of Again is over.
func (b *Keeper) Due() bool {
	return b.recheck.Swap(false) || b.Again() > 0 && time.Since(b.checked) >= trialEvery
}

// Again returns after how long the next Check has news although nothing changes; 0: never.
func (b *Keeper) Again() time.Duration {
	if b.trial.began.IsZero() && len(b.cuts) == 0 && !slices.Contains(b.drops, legacyForward) {
		return 0
	}
	return trialEvery // a change of an ipset or of iptables-legacy causes no event
}

// checkAgain asks for a Check.
func (b *Keeper) checkAgain() {
	b.recheck.Store(true)
	b.opt.Wake()
}

// AwaitCheck asks for a Check, and returns when that has ended or ctx does. The status then reflects all earlier changes.
func (b *Keeper) AwaitCheck(ctx context.Context) {
	done := make(chan struct{})
	b.mu.Lock()
	b.awaiting = append(b.awaiting, done)
	b.mu.Unlock()
	b.checkAgain()
	select {
	case <-done:
	case <-ctx.Done():
		b.mu.Lock()
		b.awaiting = slices.DeleteFunc(b.awaiting, func(c chan struct{}) bool { return c == done })
		b.mu.Unlock()
	}
}

// Check restores our rules and looks for chains that would drop our workloads' packets. The caller passes the same
// Conn each time, because it owns the table of a trial.
func (b *Keeper) Check(c *nft.Conn, d Devices) {
	b.mu.Lock()
	awaiting := b.awaiting
	b.awaiting = nil
	b.mu.Unlock()
	defer func() {
		b.checked = time.Now()
		for _, done := range awaiting {
			close(done)
		}
	}()

	if b.kernel == nil || b.kernel.Conn != c {
		b.kernel = kernelOf(c)
	}
	k := b.kernel
	b.integrateNewDocker(k)
	b.keepContainerRules(k) // first: it limits what the passes let through
	b.mu.Lock()
	b.devices = d
	b.encrypted, b.shared = d.Encrypted.Link, append(lanRules(d.LANs), outsideRules(d.Outside)...)
	b.mu.Unlock()
	b.keepBridgeRules(k, d.HostBridges)
	b.restorePasses(k)
	b.checkEncrypted(k, d.Encrypted)
	b.checkCuts(k, d.Spans)
	drops, err := k.forwardDrops(d)
	if err != nil {
		b.log.Debug("other firewalls not inspected", "err", err)
		return
	}
	was, fix := len(b.drops), ""
	if len(drops) > 0 {
		fix = k.fixFor(drops[0], b.passRules())
	} else if was > 0 && len(b.Integrated()) == 0 && !b.passes(k, d) { // rules of our own have no conditions
		return
	}
	b.endTrial(k)
	b.mu.Lock()
	b.drops, b.dropsFix = drops, fix
	b.mu.Unlock()
	switch {
	case was == 0 && len(drops) > 0:
		b.log.Error("another firewall drops forwarded "+packets(drops)+", those of workloads too", "chain",
			drops[0].String(), "fix", fix)
	case was > 0 && len(drops) == 0:
		b.log.Info("no other firewall drops workloads' packets any more")
	}
}

var (
	tunnelDropped  = health.Failure("firewall-tunnel")
	containersOpen = health.Failure("containers-exposed")
	bridgeDropped  = health.Failure("firewall-bridge")
)

// AddStatus makes a status without an error red if containers are unguarded or our packets are dropped.
func (b *Keeper) AddStatus(s *health.Report) {
	if problem, fix := b.EncryptedDrop(); problem != "" && !s.Failed() {
		s.Add(tunnelDropped, "", problem, fix)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.unguarded != nil && !s.Failed() {
		s.Add(containersOpen, "", "unpublished ports of Docker's containers may be open: "+b.unguarded.Error(),
			"load the modules nft_compat and xt_conntrack, or run `iptables -P FORWARD DROP` and `nodectl firewall "+
				"integrate docker`")
	}
	if b.switched != nil && !s.Failed() {
		s.Add(bridgeDropped, "", "br_netfilter drops connections to services whose backends are behind "+
			strings.Join(b.bridges, ", ")+": "+b.switched.Error(),
			"run `sysctl -w net.bridge.bridge-nf-call-iptables=0` if no other program needs it, or use Linux 5.10 or newer")
	}
	if len(b.drops) > 0 && slices.Contains(b.firewalls, b.drops[0].Firewall) {
		addCuts(s, b.cuts) // a rule comes before ours, so `integrate` is no fix
	}
	addForwardDrops(s, b.drops, b.dropsFix, b.trial)
	addCuts(s, b.cuts)
}

// Cleanup deletes our rules in the chains of other firewalls and those for the host's bridges, and returns them.
func Cleanup(c *nft.Conn) (gone []string, _ error) {
	k := kernelOf(c)
	have, err := k.listPlaces()
	if err != nil {
		return nil, err
	}
	ops := planFirewalls(have, nil, accepts{})
	if err := k.pass(ops); err != nil {
		return nil, err
	}
	for _, o := range ops {
		gone = append(gone, "nftables rule "+strings.TrimPrefix(o.String(), "delete rule "))
	}
	tables, err := k.setBridgeRules(nil)
	for _, t := range tables {
		for name, family := range nft.Families {
			if family == t.Family {
				gone = append(gone, "nftables table "+name+" "+t.Name)
			}
		}
	}
	return gone, err
}
