package names

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"time"

	mdns "github.com/miekg/dns"
	"golang.org/x/sync/errgroup"

	"nodenet/api"
	"nodenet/dns/plugin"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec/word"
)

const (
	flushMethod = "dns.flush"
	flushTime   = 15 * time.Second // for one node
	flushAtOnce = 64               // nodes
)

// Flush makes all nodes drop cached responses, and returns a result for each.
func (c *Names) Flush(ctx context.Context, r api.DNSFlush) ([]api.NodeDNSFlush, error) {
	name, err := flushName(r.Name)
	if err != nil {
		return nil, err
	}
	nodes := c.Store.Snapshot().View().Nodes
	out := make([]api.NodeDNSFlush, len(nodes))
	var g errgroup.Group
	g.SetLimit(flushAtOnce)
	for i := range nodes {
		g.Go(func() error {
			n := &nodes[i]
			asked := api.Asked{Node: n.Name, ID: string(n.ID), State: n.State.String(), Address: n.Advertise,
				Version: n.Version, Drained: n.DrainedSince()}
			if n.Self {
				asked.State = state.Alive.String()
			}
			flushed, err := c.flushOn(ctx, n, name)
			if err != nil {
				asked.Error, asked.Code = err.Error(), api.CodeOf(err)
			}
			out[i] = api.NodeDNSFlush{Asked: asked, Flushed: flushed}
			return ctx.Err()
		})
	}
	return out, g.Wait()
}

// flushName returns the name that a user's text has in the caches. Empty text stays empty.
func flushName(text string) (string, error) {
	if text == "" {
		return "", nil
	}
	if a, err := netip.ParseAddr(text); err == nil {
		return "", api.Invalid("dns flush: %s is an address: write a domain name, or %s for its PTR record",
			word.Shown(text), strings.TrimSuffix(plugin.ReverseName(a.Unmap()), "."))
	}
	if strings.Contains(text, "*") {
		return "", api.Invalid("dns flush: %q is a wildcard: write one domain name, or none to flush all", text)
	}
	name, err := word.Punycode(text)
	if err != nil {
		return "", api.Invalid("dns flush: %v", err)
	}
	// A URL would be a valid name that matches nothing. Classless reverse names have a slash (RFC 2317).
	foreign := func(c byte) bool { return c <= ' ' || c > '~' || strings.IndexByte(`:,;@"'()\`, c) >= 0 }
	name = mdns.CanonicalName(name)
	_, valid := mdns.IsDomainName(name)
	if !valid || slices.ContainsFunc([]byte(name), foreign) || strings.Contains(name, "/") && !plugin.IsReverse(name) {
		return "", api.Invalid("dns flush: %q is not a domain name: write e.g. www.example.com", text)
	}
	return name, nil
}

func (c *Names) flushOn(ctx context.Context, n *state.NodeView, name string) (int, error) {
	if n.Self {
		return c.flush(ctx, n.ID, name)
	}
	if n.State == state.Dead {
		return 0, api.Errorf(api.CodeNoAnswer, "node %s is dead: if it is only cut off, repeat the flush when it is back",
			n.Name)
	}
	flushed, err := controller.Ask[int](ctx, c.Peers, n.ID, flushMethod, flushTime, name)
	if err != nil {
		return 0, api.Errorf(api.CodeNoAnswer, "node %s does not respond: %v: repeat the flush when it is back",
			n.Name, err)
	}
	return flushed, nil
}

func (c *Names) flush(_ context.Context, _ state.NodeID, name string) (int, error) {
	flushed := c.DNS.Flush(name)
	c.Log.Info("dns cache flushed", "name", word.Shown(name), "responses", flushed)
	return flushed, nil
}
