package provider

import (
	"context"
	"errors"
	"fmt"
	"time"

	"nodenet/internal/base/backoff"
	"nodenet/internal/placement"
	"nodenet/internal/state"
)

const (
	verifyEvery  = time.Minute // the owner asks for the holder
	standbyEvery = time.Hour   // other candidates do, which finds an expired token before a failover needs it
	maxFailures  = 3           // in a row, after which the node leaves the prefix to others
)

var (
	retries = backoff.Policy{First: time.Second, Most: time.Minute}
	// A rate limit is shared with the user's other tools, and quick retries would keep it used up.
	limitRetries = backoff.Policy{First: 5 * time.Second, Most: time.Minute}
)

// progress is this node's work on one prefix.
type progress struct {
	running bool
	due     time.Time // of the next step

	chosen uint64 // the revision that elected this node; 0: it is not the owner
	rivals rivals
	take   lastTake

	holder   string    // the provider's last response, unless that is stale; empty: unknown
	askAt    time.Time // when that is too old
	lostAt   time.Time // when another machine took the prefix from this owner; see holdDown
	waiting  string    // why the owner does not take it
	err      error
	failures int
	refused  bool // err is that of a take
	pause    time.Duration
}

// rivals sums up the other candidates. When it changes, one of them may have taken the prefix.
type rivals struct {
	live int
	term uint64 // the highest
}

// follow makes a step due if a view suggests that the provider's last response is outdated.
func (p *progress) follow(v *state.View, r *placement.ProviderRoute) {
	var now rivals
	for i := range v.Nodes {
		if c := v.Nodes[i].Claim(r.Claim.Prefix); c.Prefix.IsValid() && !v.Nodes[i].Self {
			now.term = max(now.term, c.Term)
			if v.Nodes[i].Responds() {
				now.live++
			}
		}
	}
	if now.term > p.rivals.term {
		p.holder = ""
		p.take = lastTake{at: time.Now()}
	}
	mine := r.Owner == v.Self
	if mine && (p.chosen == 0 || now != p.rivals) && p.err == nil {
		p.due, p.askAt = time.Time{}, time.Time{}
	}
	if mine && p.chosen == 0 && time.Until(p.due) > p.pause { // the others have failed too
		p.due = time.Now().Add(p.pause)
	}
	if !mine && p.chosen != 0 && p.failures >= maxFailures && p.refused { // a read-only token would pass the next check at once
		p.due = time.Now().Add(retries.Most)
	}
	if !mine {
		p.chosen, p.waiting, p.lostAt = 0, "", time.Time{}
	} else if p.chosen == 0 {
		p.chosen = v.Rev
	}
	p.rivals = now
}

// holds reports whether the prefix was last seen on this node, perhaps before a restart.
func (p *progress) holds(r *placement.ProviderRoute, self state.NodeID) bool {
	return p.holder == holderSelf || p.holder == "" && r.Holder == self
}

// step asks for the holder, takes the prefix if this node should, and records the outcome.
func (f *Failover) step(ctx context.Context, p *progress, own state.ProviderClaim, r *placement.ProviderRoute) {
	took, err := f.converge(ctx, p, own, r)
	if ctx.Err() != nil {
		return
	}
	if err != nil && p.err == nil {
		f.Log.Warn("cloud provider: request failed", "target", own.Target(), "err", err)
	}
	p.schedule(err)
	// An outage of the API is no reason to move a prefix away from its holder.
	holds := p.holds(r, f.Self)
	err = f.publish(ctx, func(c *state.ProviderClaim) {
		if c.Prefix != own.Prefix {
			return
		}
		c.Failed = p.err != nil && !holds && (c.Failed || p.failures >= maxFailures)
		if p.err == nil && p.holder == holderSelf && (took || c.Term <= p.rivals.term) {
			c.Term = max(c.Term, p.rivals.term) + 1
		}
	})
	if err != nil {
		p.schedule(fmt.Errorf("write the node's record: %w", err))
	}
}

// schedule sets the time of the next step.
func (p *progress) schedule(err error) {
	now := time.Now()
	p.err = err
	if err == nil {
		p.failures, p.pause = 0, 0
	} else {
		p.askAt = time.Time{}
	}
	switch {
	case errors.Is(err, errRateLimit), err == nil && p.waiting != "": // call has the backoff for a rate limit
		p.due = now.Add(passEvery)
	case err != nil:
		p.failures, p.pause = p.failures+1, retries.Next(p.pause)
		p.due = now.Add(p.pause)
	case p.chosen == 0:
		p.due = now.Add(standbyEvery)
	default:
		p.due = p.askAt
	}
}

func (f *Failover) converge(ctx context.Context, p *progress, own state.ProviderClaim,
	r *placement.ProviderRoute) (took bool, err error) {
	p.waiting, p.refused = "", false
	if !time.Now().Before(p.askAt) {
		holder, err := f.call(ctx, verbHolder, own)
		if err != nil {
			return false, err
		}
		held := p.holder == holderSelf
		if err := p.read(holder, r, f.Store.Snapshot().View()); err != nil {
			return false, err
		}
		if p.chosen != 0 && held && p.holder != holderSelf {
			f.Log.Warn("cloud provider: routed away from this node", "target", own.Target(), "holder", holder)
			p.lostAt = time.Now()
		}
	}
	if p.chosen == 0 || p.holder == holderSelf {
		return false, nil
	}
	p.waiting = f.obstacle(ctx, p, r)
	if p.waiting != "" {
		return false, nil
	}
	if _, err := f.call(ctx, verbTake, own); errors.Is(err, errNotOwner) {
		p.waiting = err.Error()
		return false, nil
	} else if err != nil {
		p.refused = true
		return false, err
	}
	from := p.holder
	if err := f.confirm(ctx, p, own, r); err != nil {
		return false, err
	}
	f.Log.Info("cloud provider: routed to this node", "target", own.Target(), "from", from)
	return true, nil
}

// confirm checks a take, because scripts easily lose an error. If the check itself fails, the next one comes after
// verifyEvery.
func (f *Failover) confirm(ctx context.Context, p *progress, own state.ProviderClaim, r *placement.ProviderRoute) error {
	p.take = lastTake{at: time.Now(), own: true, ineffective: p.take.ineffective}
	p.holder = holderSelf
	if holder, err := f.call(ctx, verbHolder, own); err == nil {
		return p.read(holder, r, f.Store.Snapshot().View())
	}
	return nil
}

var errNotOwner = errors.New("another node is elected")

// call runs the program when it is its turn.
func (f *Failover) call(ctx context.Context, do verb, c state.ProviderClaim) (string, error) {
	f.turn <- struct{}{}
	defer func() { <-f.turn }()
	if time.Now().Before(f.limitedUntil) {
		return "", errRateLimit
	}
	if do == verbTake && f.owner(c.Prefix) != f.Self {
		return "", errNotOwner
	}
	out, err := f.run(ctx, do, c)
	if errors.Is(err, errRateLimit) {
		if time.Since(f.limitedUntil) > limitRetries.Most {
			f.limitPause = 0
		}
		f.limitPause = limitRetries.Next(f.limitPause)
		f.limitedUntil = time.Now().Add(f.limitPause)
	}
	return out, err
}
