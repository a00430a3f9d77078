package certs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"nodenet/internal/controller"
	"nodenet/internal/state"
)

// Certificates of a public authority come by ACME. One node orders them, one after the other. The authority checks
// a host name by a request that any node can answer, or by a record in DNS.
//
//	chosen node ─► order ─► authority ─┬─► any node: /.well-known/acme-challenge or acme-tls/1
//	     │                             └─► name server: TXT record
//	     └─► Sealed records: challenge, history, certificate

// orderState is what the node that orders keeps in memory.
type orderState struct {
	asked     map[string]asked // by host name
	holder    state.NodeID     // of the lock that this node waits for
	waitSince time.Time
	tidied    time.Time // see removeLeftovers
}

// RunOrders gets the certificates of public authorities.
func (c *Certs) RunOrders(ctx context.Context) error {
	return c.Keep(ctx, controller.Task{Name: "certificates of a public CA", Every: 10 * time.Second, Do: c.order,
		Only: func(r *state.Record) bool { return r.ID.Kind == state.KindIngress || r.ID.Kind == state.KindSealed }})
}

// order gets what is missing or about to end, for the host names that are this node's task.
func (c *Certs) order(ctx context.Context) error {
	c.unlock(ctx) // one that is left from a crash
	c.removeLeftovers(ctx)
	if err := errors.Join(c.offerDomains(ctx), c.dropHistories(ctx), c.dropCacheEnds(ctx)); err != nil {
		return err
	}
	v := c.Store.Snapshot().View()
	if err := c.offerNames(ctx, v, c.vault.read()); err != nil { // or a host name could be ordered before its wildcard
		return err
	}
	all := orderersOf(v, c.vault.read())
	hosts := slices.DeleteFunc(c.publicHosts(v), func(host string) bool { return all.of(host) != c.Self })
	if len(hosts) == 0 {
		return nil
	}
	c.refresh()
	err := c.askAdvice(ctx, hosts)
	// Orders by DNS come last and without the lock: they may take minutes, and other nodes answer nothing for them.
	byDNS := func(host string) bool { return c.DNS.For(host) != nil }
	err = errors.Join(err, c.orderLocked(ctx, slices.DeleteFunc(slices.Clone(hosts), byDNS)))
	for _, host := range hosts {
		if byDNS(host) && c.wanted(ctx, host) {
			err = errors.Join(err, c.try(ctx, host))
		}
	}
	return err
}

// orderLocked makes the orders that are wanted, if it gets the cluster's lock.
func (c *Certs) orderLocked(ctx context.Context, hosts []string) error {
	first := slices.IndexFunc(hosts, func(host string) bool { return c.wanted(ctx, host) })
	if first < 0 {
		return nil
	}
	defer c.unlock(ctx)
	if locked, err := c.lock(ctx); !locked {
		return err
	}
	for _, host := range hosts[first:] {
		c.refresh() // another node may have ordered it in the meantime
		if c.wanted(ctx, host) {
			if err := c.try(ctx, host); err != nil {
				return err
			}
		}
	}
	return nil
}

// refresh reads the certificates of public authorities from the tables.
func (c *Certs) refresh() {
	c.updating.Lock()
	defer c.updating.Unlock()
	values := c.vault.read()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.public = readPublic(values, c.public)
}

// wanted reports whether this node should order a certificate now.
func (c *Certs) wanted(ctx context.Context, host string) bool {
	values := c.vault.read()
	h := c.historyHere(values, host)
	return ctx.Err() == nil && c.due(host, &h) && !c.Now().Before(h.next()) && c.ordered(host) &&
		orderersOf(c.Store.Snapshot().View(), values).of(host) == c.Self
}

// historyHere is the history without the failures of another set-up than this node's.
func (c *Certs) historyHere(values map[string][]byte, host string) history {
	h := c.historyOf(values, host)
	if h.Failure.Setup != c.setup(host) {
		h.Failure = failure{}
	}
	return h
}

// setup is a text that changes with this node's settings for the orders of a host name.
func (c *Certs) setup(host string) string { return c.DNS.For(host).Setup() + c.EAB.KeyID + c.EAB.Email }

// try orders a certificate and stores what became of it. Its errors are those of the tables.
func (c *Certs) try(ctx context.Context, host string) error {
	cl := c.newClient()
	defer cl.close()
	a := attempt{Certs: c, cl: cl, host: host, history: c.historyHere(c.vault.read(), host)}
	h := &a.history
	old, renewal := c.publicOf(host)
	failedBefore := h.Failure.Count > 0
	err := a.run(ctx)
	// Many sites have only one of the two ports open, so the other challenge follows at once.
	if a.refused && !failedBefore && len(h.Checks) < maxChecks && c.DNS.For(host) == nil && ctx.Err() == nil {
		h.Failure = failure{Count: 1, First: causeOf(err), Last: causeOf(err), Node: c.Config.Node.Name}
		err = a.run(ctx)
	}
	switch {
	case err == nil:
		h.Failure, h.Issued, h.Early = failure{}, c.Now(), renewal && !aged(old.Leaf, c.Now())
		c.refresh()
	case ctx.Err() != nil:
		return nil
	case errors.Is(err, errCached): // the history now names the record, so the next order waits
	default:
		retries := orderRetries
		if a.refused {
			retries = checkRetries
		}
		h.RetryAfter, h.Failure.Node, h.Failure.Setup = cl.retryAfter, c.Config.Node.Name, c.setup(host)
		h.fail(causeOf(err), retries, old, c.Now())
	}
	return c.saveHistory(context.WithoutCancel(ctx), host, h)
}

// attempt is the orders of one try.
type attempt struct {
	*Certs
	cl      *client
	host    string
	history history
	refused bool // the authority's check in the last order has failed
}

// orderWait bounds an order, apart from the wait for name servers.
const orderWait = 10 * time.Minute

func (a *attempt) run(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, orderWait+a.DNS.For(a.host).Patience())
	defer cancel()
	a.refused = false
	return a.obtain(ctx, a.cl, a.host, func(account acme.Account, authz acme.Authorization) error {
		return a.prove(ctx, account, authz)
	})
}

// prove has the authority check the host name, once.
func (a *attempt) prove(ctx context.Context, account acme.Account, authz acme.Authorization) error {
	h, domain := &a.history, a.DNS.For(a.host)
	types := []string{acme.ChallengeTypeHTTP01, acme.ChallengeTypeTLSALPN01}
	if h.Challenge == types[1] {
		slices.Reverse(types)
	}
	if domain != nil {
		types = []string{acme.ChallengeTypeDNS01}
	}
	ch, ok := firstOffered(authz, types)
	if !ok {
		return fmt.Errorf("the CA does not offer the challenge %s", strings.Join(types, " or "))
	}
	check := func() error { return a.check(ctx, account, authz, ch) }
	if domain != nil {
		return a.proveByDNS(ctx, domain, ch.DNS01KeyAuthorization(), check)
	}
	defer func() { _ = a.dropChallenges(context.WithoutCancel(ctx)) }() // or else the next order does
	if err := a.publishChallenge(ctx, a.host, ch); err != nil {
		return err
	}
	return check()
}

// check asks the CA to validate a challenge whose response is in place, and waits for the result.
func (a *attempt) check(ctx context.Context, account acme.Account, authz acme.Authorization, ch acme.Challenge) error {
	h := &a.history
	// It counts as failed until it has succeeded, because the daemon may end in between.
	h.Checks = append(h.Checks, a.Now())
	if err := a.saveHistory(ctx, a.host, h); err != nil {
		return err
	}
	if _, err := a.cl.InitiateChallenge(ctx, account, ch); err != nil {
		return err
	}
	if _, err := a.cl.PollAuthorization(ctx, account, authz); err != nil {
		a.refused = true
		if h.Challenge = acme.ChallengeTypeHTTP01; ch.Type == h.Challenge {
			h.Challenge = acme.ChallengeTypeTLSALPN01
		}
		return fmt.Errorf("the CA's check (%s) failed: %s", ch.Type, cmp.Or(problemOf(err).Detail, err.Error()))
	}
	h.Checks, h.Challenge = h.Checks[:len(h.Checks)-1], ch.Type
	return nil
}

func firstOffered(authz acme.Authorization, types []string) (acme.Challenge, bool) {
	for _, t := range types {
		if i := slices.IndexFunc(authz.Challenges, func(ch acme.Challenge) bool { return ch.Type == t }); i >= 0 {
			return authz.Challenges[i], true
		}
	}
	return acme.Challenge{}, false
}

// historyLife is how long a history stays after its last pause when no route has the host name.
const historyLife = 24 * time.Hour

// dropHistories removes those of host names that are no longer used, if this node is the chosen one.
func (c *Certs) dropHistories(ctx context.Context) error {
	if !c.chosen() {
		return nil
	}
	hosts, values, drop := c.publicHosts(c.Store.Snapshot().View()), c.vault.read(), map[string][]byte{}
	for name := range values {
		kind, host, _ := strings.Cut(name, "/")
		if kind += "/"; kind != historyPrefix && kind != failedPrefix || slices.Contains(hosts, host) {
			continue
		}
		if h := c.historyOf(values, host); len(h.Checks) == 0 && c.Now().After(h.next().Add(historyLife)) {
			drop[name] = nil
		}
	}
	if len(drop) == 0 {
		return nil
	}
	return c.vault.write(ctx, drop)
}
