package hostfw

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"nodenet/lb/nft"
)

// When somebody has corrected a firewall that dropped packets of our devices, the packets
// that clients and workloads send decide whether status turns green: those of new
// connections are noted before and after the chains of other firewalls.
//
//	forward −500 offered ─► 0 Docker, ufw, iptables ─► 1 passed ─► permit
//
// The table is there for this time only. The kernel removes it with the socket.

const (
	trialName  = "nodenet-trial"
	trialEvery = 5 * time.Second  // how long packets are noted before one looks
	trialMost  = 10 * time.Minute // then whoever drops them does so on purpose
)

// crossing are the devices by which a packet comes and goes.
var crossing = []nft.Kind{nft.KindIfname, nft.KindIfname}

func trialTable(devices []string) nft.TableSpec {
	note := func(name string, priority int) stage {
		n := nft.Note{Fields: []nft.Field{nft.Iif, nft.Oif}, Set: name, Seconds: 60}
		return stage{hook: "forward", priority: priority, rules: []nft.Rule{
			{nft.MatchState{States: nft.Established | nft.Related}, nft.Accept}, {nft.In("links", nft.Iif), n, nft.Accept},
			{nft.In("links", nft.Oif), n},
		}}
	}
	// The newest chain of a priority is the first.
	return observer(trialName, []stage{note("offered", -500), note("passed", 1)},
		nft.SetOf("links", []nft.Kind{nft.KindIfname}, devices, nft.Key(nil).Ifname),
		nft.Set{Name: "offered", Key: crossing, Learned: 1024}, nft.Set{Name: "passed", Key: crossing, Learned: 1024})
}

// lost returns the ways on which packets were offered and none passed.
func (k *kernel) lost() (out []string, err error) {
	t := trialTable(nil)
	var seen [2][]nft.Elem
	for i := range seen {
		if seen[i], err = k.Elements(t.Family, t.Name, &t.Sets[i+1]); err != nil {
			return nil, nft.Explain(err)
		}
	}
	for _, e := range seen[0] {
		if !slices.ContainsFunc(seen[1], func(p nft.Elem) bool { return p.Key == e.Key }) {
			from, to := e.Key[:nft.KindIfname.Size()], e.Key[nft.KindIfname.Size():]
			out = append(out, fmt.Sprintf("from %s to %s", strings.TrimRight(from, "\x00"), strings.TrimRight(to, "\x00")))
		}
	}
	return out, nil
}

// trial is the time since the rules of other firewalls look right.
type trial struct {
	began, looked time.Time
	lost          []string // ways on which packets are dropped nevertheless
}

// passes reports whether packets pass, once other firewalls have rules for all our devices.
// Without packets the rules are believed.
func (b *Keeper) passes(k *kernel, d Devices) bool {
	// Without a chain that can drop, a trial would only count the packets that nodenet's policies deny.
	chains, err := k.filters("forward")
	if err == nil && len(chains) == 0 && !slices.Contains(b.drops, legacyForward) {
		return true
	}
	t, now := b.trial, time.Now()
	switch {
	case t.began.IsZero():
		t.began = now
	case now.Sub(t.looked) < trialEvery:
		return false
	default:
		if t.lost, err = k.lost(); err != nil || len(t.lost) == 0 || now.Sub(t.began) > trialMost {
			return true
		}
	}
	t.looked = now
	b.mu.Lock()
	b.trial = t
	b.mu.Unlock()
	if err := k.Apply(nft.Ops{Replace: []nft.TableSpec{trialTable(d.all())}}); err != nil {
		b.log.Debug("packets through other firewalls are not noted", "err", err) // before Linux 5.12
		return true
	}
	return false
}

// endTrial removes the table of a trial, if there is one.
func (b *Keeper) endTrial(k *kernel) {
	if b.trial.began.IsZero() {
		return
	}
	_ = k.Apply(nft.Ops{Delete: []nft.TableSpec{trialTable(nil)}}) // it goes with the socket otherwise
	b.mu.Lock()
	b.trial = trial{}
	b.mu.Unlock()
}
