package dns

import (
	"cmp"
	"context"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/cluster"
	"nodenet/dns/precedence"
	"nodenet/internal/state"
)

// This file connects the table of precedence to the server's zone and clients.

// followOwners gives a new index of clients its holders of names. old may be nil.
func (s *Server) followOwners(c, old *clientIndex, blocks []*block) {
	c.zone = strings.ToLower(s.searched)
	c.cluster = searchedCluster(blocks, c.zone)
	if s.opt.DockerDNS != nil {
		c.onBridge = hostDocker{s}.OnBridge
	}
	var before *state.View
	if old != nil {
		before = old.view
	}
	change, complete := precedence.Since(before, c.view, precedence.IsIndexed)
	if complete {
		c.owners = new(precedence.Index).With(change)
	} else {
		c.owners = old.owners.With(change)
	}
}

// searchedCluster returns the directive that serves a zone, or nil.
func searchedCluster(blocks []*block, zone string) *cluster.Cluster {
	for _, b := range blocks {
		for c := range plugin.Select[*cluster.Cluster](b.plugins) {
			if c.Serves(zone + ".") {
				return c
			}
		}
	}
	return nil
}

// Zone implements precedence.Names.
func (c *clientIndex) Zone() string { return c.zone }

// Holders implements precedence.Names.
func (c *clientIndex) Holders(name string) []*precedence.Holder {
	all := c.owners.Holders(name)
	isHidden := func(h *precedence.Holder) bool {
		return h.Namespace != "" && c.cluster != nil && !c.cluster.Exposes(h.Namespace)
	}
	if slices.ContainsFunc(all, isHidden) {
		return slices.DeleteFunc(slices.Clone(all), isHidden)
	}
	return all
}

// Uncounted implements precedence.Names. A DHCP client chooses its own name, so it gets none that a container has.
func (c *clientIndex) Uncounted(namespace, name string) []*precedence.Holder {
	if c.cluster == nil {
		return nil
	}
	isClaimed := slices.ContainsFunc(c.owners.Holders(name), func(h *precedence.Holder) bool { return h.Namespace == namespace })
	all := precedence.Holder{Namespace: namespace, Since: math.MaxInt64}
	for _, a := range c.cluster.WorkloadAddrs(namespace, name, c.zone+".") {
		of := c.shards[shardOf(a)][a].of
		if len(of) > 0 && !precedence.IsIndexed(of[0]) && (!of[0].Lease || !isClaimed) {
			all.Addrs = append(all.Addrs, a)
			all.Since = min(all.Since, precedence.SinceOf(of[0]))
		}
	}
	if len(all.Addrs) == 0 {
		return nil
	}
	return []*precedence.Holder{&all}
}

// HasService implements precedence.Names.
func (c *clientIndex) HasService(namespace, name string) bool {
	return c.cluster != nil && c.cluster.HasService(namespace, name)
}

// Has implements precedence.Names.
func (c *clientIndex) Has(name string) bool {
	return c.cluster != nil && c.cluster.Holds(name+"."+c.zone+".")
}

// client describes the sender of a query.
func (c *clientIndex) client(a netip.Addr) *precedence.Client {
	a = a.Unmap()
	switch who := c.shards[shardOf(a)][a]; {
	case who.ns != "":
		return precedence.ClientOf(c.view, who.first)
	case c.onBridge != nil && c.onBridge(a):
		return &precedence.Client{Kind: precedence.Workload}
	}
	return new(precedence.Client)
}

// Varies implements packed.Clients.
func (c *clientIndex) Varies(name string) bool { return c.owners.Varies(name) }

// Overrides implements packed.Clients. Most names need only a few lookups to say no.
func (c *clientIndex) Overrides(a netip.Addr, full string) bool {
	name := full[:len(full)-1]
	if relative, inZone := precedence.InZone(name, c.zone); inZone {
		return !c.owners.IsEmpty() && c.overridesZone(a.Unmap(), name, workloadIn(relative))
	}
	first, _, dotted := strings.Cut(name, ".")
	varies := c.owners.Varies(first)
	if dotted && !varies && !c.mayHave(name) {
		return false
	}
	client := c.client(a)
	maySearch := varies && len(client.Search) > 0 // see precedence.Failures
	return maySearch || precedence.Decide(client, name, c).Row != precedence.World
}

func (c *clientIndex) overridesZone(a netip.Addr, name, workload string) bool {
	if len(c.owners.Holders(workload)) == 0 {
		return false
	}
	who := c.shards[shardOf(a)][a].first
	if !c.owners.Varies(workload) && (who == nil || who.Kind != state.EndpointPodman) {
		return false
	}
	d := precedence.Decide(c.client(a), name, c)
	return d.Exact || d.Undecided
}

func workloadIn(relative string) string {
	name, _, _ := precedence.SplitRelative(relative)
	return name
}

// mayHave reports whether the cluster may have a name with several labels.
func (c *clientIndex) mayHave(name string) bool {
	switch last := name[strings.LastIndexByte(name, '.')+1:]; {
	case len(c.owners.Holders(name)) > 0, last == "svc", last == "pod", last == "node", last == "podman":
		return true
	case precedence.IsPublic(last), c.cluster == nil:
		return false
	default:
		return name[0] == '_' || strings.HasPrefix(name, plugin.Tasks) || c.cluster.HasNamespace(last)
	}
}

// ClientAt describes the client with an address.
func (s *Server) ClientAt(a netip.Addr) *precedence.Client {
	if c := s.clients.Load(); c != nil {
		return c.client(a)
	}
	return new(precedence.Client)
}

// describeTime is how long a query waits for the runtime's description of a container that has just started.
const describeTime = time.Second

// Decide returns what the name of a query means to its client.
func (s *Server) Decide(ctx context.Context, q precedence.Query) precedence.Decision {
	var limit context.Context
	for {
		c := s.clients.Load()
		if c == nil {
			return precedence.Decision{}
		}
		if relative, inZone := precedence.InZone(q.Name, c.zone); inZone && len(c.owners.Holders(workloadIn(relative))) == 0 {
			return precedence.Decision{Row: precedence.Cluster, Name: relative} // as the zone has it
		}
		client := c.client(q.From)
		if q.Completed && client.Kind == precedence.Podman {
			client.Kind = precedence.Workload
		}
		client.Project = cmp.Or(client.Project, q.Project)
		d := precedence.Decide(client, q.Name, c)
		if client.Node != string(c.view.Self) && !q.Traced {
			d.EndAddresses(client)
		}
		if !d.Undecided && !c.mayBeStarting(&d) {
			return s.failures.Apply(client, q, d, time.Now())
		}
		if limit == nil {
			var cancel context.CancelFunc
			limit, cancel = context.WithTimeout(ctx, describeTime)
			defer cancel()
		}
		if s.loop.Wait(limit, c.view.Rev+1) != nil {
			return s.failures.Apply(client, q, d, time.Now())
		}
	}
}

// NoteFailure says that a query has failed, although Decide has named an owner that runs.
func (s *Server) NoteFailure(q precedence.Query) { s.failures.Note(s.ClientAt(q.From), q, time.Now()) }

// mayBeStarting reports whether a stopped owner may be a container of this node whose endpoint has no names yet.
func (c *clientIndex) mayBeStarting(d *precedence.Decision) bool {
	isLocal := func(h *precedence.Holder) bool { return h.Node == string(c.view.Self) }
	return c.undescribed > 0 && d.IsStopped() && d.Namespace != "" && slices.ContainsFunc(d.Owner, isLocal)
}
