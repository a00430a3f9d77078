// Package attach gives workloads their interfaces, addresses and names, and takes
// them back when a workload is gone.
package attach

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"nodenet/api"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/spec"
)

// inflight keeps two verbs from working on one attachment at a time. The zero
// value is ready.
type inflight struct {
	mu   sync.Mutex
	busy map[string]chan struct{} // closed at the end
}

// try begins work on an attachment and returns nil, or else a channel that is
// closed at the end of the work under way.
func (f *inflight) try(id string) <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	if busy, ok := f.busy[id]; ok {
		return busy
	}
	if f.busy == nil {
		f.busy = map[string]chan struct{}{}
	}
	f.busy[id] = make(chan struct{})
	return nil
}

// begin waits for its turn: runtimes add the interfaces of a container at the same time.
func (f *inflight) begin(ctx context.Context, id string) error {
	for busy := f.try(id); busy != nil; busy = f.try(id) {
		select {
		case <-busy:
		case <-ctx.Done():
			return api.Errorf(api.CodeNotReady, "%s is being attached or detached: try again", id)
		}
	}
	return nil
}

func (f *inflight) end(id string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	close(f.busy[id])
	delete(f.busy, id)
}

// Options of Attachments.
type Options struct {
	controller.Env
	Space   controller.Writer // for writes that take addresses
	Alloc   *ipam.Allocator
	Links   Links
	Bridges Bridges
	Ports   Ports
	// CheckLabels validates the service that labels declare.
	CheckLabels func(namespace string, labels map[string]string) error
	Held        func(network string, a netip.Addr) bool // whether the DHCP server has offered an address
	Advertise   func() netip.Addr                       // the node's own address
	Resolver    func(namespace string) api.DNSConfig    // for a workload's resolv.conf
	Boot        string                                  // see ThisBoot
	// LabelsFollow reports whether a runtime will describe a new attachment; nil: none does.
	LabelsFollow func(*spec.Attachment) bool
	// LacksAPI reports whether that runtime cannot be asked, now or in a moment; nil: each can.
	LacksAPI func(*spec.Attachment) bool
	// Filtered returns once the packet rules of a revision are in the kernel; nil: nothing waits for them.
	Filtered func(ctx context.Context, rev uint64) error
	// Gateways returns the next hops of the default routes in a network namespace; nil: they are unknown.
	Gateways func(netns string) ([]netip.Addr, error)
	// RouteServices gives a container its routes to services; see overlay.Overlay.
	RouteServices func(*spec.Attachment, spec.ServiceRange) error
	// IPv6Disabled reads a workload's disable_ipv6; see overlay.Overlay. Nil: none has it set.
	IPv6Disabled func(netns, ifName string) bool
	Crashes      Crashes // may be nil
	Pods         Pods    // may be nil
}

// Crashes are those of this node's workloads; see crash.Crashes.
type Crashes interface {
	WatchPrograms()
	Dismiss(api.DetachRequest)
}

// Pods are those of Kubernetes on this node.
type Pods interface {
	// Complete gives the attachment of a pod its labels and ports, and leaves others unchanged.
	Complete(context.Context, *spec.Attachment)
}

// Links makes, removes and compares interfaces; see overlay.Overlay.
type Links interface {
	Attach(context.Context, *spec.Attachment) error
	Detach(ctx context.Context, endpoints ...string) error
	CheckAttached(context.Context, *spec.Attachment) error
	// Unplug removes a link on a network card from a network namespace; empty: from the node's own.
	Unplug(netns, ifName string) error
	Exists(hostIf string) bool
	// InUse returns the MAC of a machine on the LAN that has the interface's address; empty: none.
	InUse(context.Context, *spec.Interface) (mac string, err error)
	MAC(netns, ifName string) (string, error)
	TakeOver(bridge string, gateway netip.Addr) (mac string)
	MTU(network string) int
	Unplugged() <-chan string // host's ends of links that are gone
	// Names returns the names of the links in a network namespace by their MAC.
	Names(netns string) (map[string]string, error)
}

// Ports are the published ports of this node.
type Ports interface {
	// CheckFree refuses ports that a process of this host has.
	CheckFree(...spec.Publish) error
	// For returns the records of the ports that an endpoint is attached with.
	For(*state.Snapshot, *state.Endpoint, []spec.Publish) ([]state.Op, error)
}

// Attachments are the workloads of this node. It is safe for concurrent use.
type Attachments struct {
	Options
	attaching inflight                          // IDs of attachments
	existing  atomic.Pointer[map[string]string] // see NoteExisting
	routed    routed
}

// New returns the workloads of this node.
func New(o Options) *Attachments {
	return &Attachments{Options: o, routed: routed{wake: make(chan struct{}, 1)}}
}

// Attach adds interfaces to a network namespace, with addresses and a name. It
// returns when they can be used: the records are durable, and this node's
// bridges, load balancer and DNS have them. On failure nothing is left behind.
func (c *Attachments) Attach(ctx context.Context, r api.AttachRequest) (*api.Attachment, error) {
	if err := c.WaitDeclared(ctx); err != nil {
		return nil, err
	}
	if err := c.inherit(&r); err != nil {
		return nil, err
	}
	if err := checkRequest(&r); err != nil {
		return nil, err
	}
	if c.Pods != nil {
		c.Pods.Complete(ctx, &r.Attachment)
	}
	c.keepIPv6Off(&r)
	a := &r.Attachment
	a.Kind = cmp.Or(a.Kind, state.EndpointAttach)
	a.Boot, a.Created = c.Boot, spec.Time(time.Now().Unix())
	if err := c.CheckLabels(a.Namespace, a.Labels); err != nil {
		return nil, api.Invalid("attach %s: %v", a.ID, err)
	}
	if err := c.Ports.CheckFree(r.Publish...); err != nil {
		return nil, err
	}
	if err := c.attaching.begin(ctx, a.ID); err != nil {
		return nil, err
	}
	defer c.attaching.end(a.ID)

	if err := c.makeWay(ctx, &r); err != nil {
		return nil, err
	}
	before := c.Store.Snapshot().View()
	saved, err := c.reserveFree(ctx, before, &r)
	if err != nil {
		return nil, err
	}
	var rev uint64
	err = c.connect(ctx, a, before, saved)
	if err == nil {
		rev, err = c.Store.Write(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
			eps := c.endpoints(sn, a)
			ops, err := c.Ports.For(sn, eps[0], r.Publish)
			for _, ep := range eps {
				ops = append(ops, state.Put(state.Owner, state.KindEndpoint, ep.ID, *ep))
			}
			return ops, err
		})
	}
	if err != nil {
		return nil, errors.Join(err, c.undo(ctx, a))
	}
	if c.Crashes != nil && a.Kind == state.EndpointAttach && len(a.Labels) > 0 {
		c.Crashes.WatchPrograms() // before the program starts, since it may crash at once
	}
	c.Settle(ctx, rev)
	for _, i := range a.Interfaces {
		c.Log.Info("attached", "id", a.ID, "interface", i.Name, "network", i.Network, "addrs", i.Addrs, "mode", i.Mode)
	}
	return c.answer(a), nil
}

// undo removes what an attempt to attach has made.
func (c *Attachments) undo(ctx context.Context, a *spec.Attachment) error {
	var made []*state.Endpoint
	for n := range a.Interfaces {
		made = append(made, c.endpoint(a, &a.Interfaces[n]))
	}
	return c.remove(context.WithoutCancel(ctx), made...)
}

// find returns the endpoints of an attachment of this node. An ID may name a
// single one.
func (c *Attachments) find(r api.DetachRequest) (id string, eps []*state.Endpoint) {
	sn := c.Store.Snapshot()
	if r.ID == "" && r.Name != "" { // an endpoint without a name is found by its ID only
		ns := cmp.Or(r.Namespace, spec.DefaultNamespace)
		for _, e := range state.FindOwn[state.Endpoint](sn, state.ByName(r.Name)) {
			if (e.Name == r.Name || e.Container != nil && e.Title() == r.Name) && e.Namespace == ns {
				r.ID = spec.AttachmentID(e.ID)
				break
			}
		}
	}
	for _, e := range state.FindOwn[state.Endpoint](sn, state.ByWorkload(spec.AttachmentID(r.ID))) {
		if r.ID != "" && (e.ID == r.ID || spec.AttachmentID(e.ID) == r.ID) {
			eps = append(eps, e)
		}
	}
	return r.ID, eps
}

// Detach removes an attachment, or one interface of it. One that is not there is
// no error: CNI calls DEL twice, after reboots and with namespaces long gone.
func (c *Attachments) Detach(ctx context.Context, r api.DetachRequest) error {
	if r.ID == "" && r.Name == "" {
		return api.Invalid("detach: neither ID nor name given")
	}
	if err := c.WaitDeclared(ctx); err != nil {
		return err
	}
	if c.Crashes != nil {
		c.Crashes.Dismiss(r)
	}
	id, _ := c.find(r)
	if id == "" {
		return nil
	}
	if err := c.attaching.begin(ctx, spec.AttachmentID(id)); err != nil {
		return err
	}
	defer c.attaching.end(spec.AttachmentID(id))
	// Only now: an attach may have been under way.
	_, eps := c.find(api.DetachRequest{ID: id})
	if r.Ended && slices.ContainsFunc(eps, func(e *state.Endpoint) bool { return c.remains(ctx, e) }) {
		return api.Errorf(api.CodeExists, "%s is still there: its network namespace exists", id)
	}
	if len(eps) == 0 {
		// An earlier call may have got no further than the record.
		return c.Links.Detach(ctx, id, id+"/"+defaultIfName)
	}
	if err := c.remove(ctx, eps...); err != nil {
		return err
	}
	c.Log.Info("detached", "id", id)
	return nil
}

// Check compares an attachment with the kernel (CNI's CHECK).
func (c *Attachments) Check(ctx context.Context, r api.DetachRequest) (*api.Attachment, error) {
	_, eps := c.find(r)
	if len(eps) == 0 {
		return nil, api.Errorf(api.CodeNotFound, "no endpoint %s on this node", cmp.Or(r.ID, r.Name))
	}
	a := c.attachment(eps...)
	a.Interfaces[0].Routes = append(a.Interfaces[0].Routes, r.Routes...)
	if err := c.Links.CheckAttached(ctx, a); err != nil {
		return nil, &api.Error{Message: err.Error(), Code: api.CodeDiffers}
	}
	return c.answer(a), nil
}

// answer adds the resolver configuration to an attachment.
func (c *Attachments) answer(a *spec.Attachment) *api.Attachment {
	out := &api.Attachment{Attachment: *a, DNS: c.Resolver(a.Namespace)}
	for n := range out.Interfaces {
		i := &out.Interfaces[n]
		i.MTU = cmp.Or(i.MTU, c.Links.MTU(i.Network))
	}
	var b strings.Builder
	for _, s := range out.DNS.Nameservers {
		fmt.Fprintf(&b, "nameserver %s\n", s)
	}
	fmt.Fprintf(&b, "search %s\noptions %s\n", strings.Join(out.DNS.Search, " "), strings.Join(out.DNS.Options, " "))
	out.ResolvConf = b.String()
	return out
}
