package overlay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/netns"
	"nodenet/overlay/link"
	"nodenet/spec"
)

// attachWait bounds how long an interface waits for its bridge, and for its port
// to forward, when the caller's context has no nearer end.
const attachWait = 5 * time.Second

// hostMAC is the MAC of the host's end of an endpoint's veth pair.
func hostMAC(endpoint string) string { return spec.DeriveMAC("host port", endpoint) }

// errNotNetlink is returned where a Kernel of Options cannot do attachments.
var errNotNetlink = errors.New("attachments need the real kernel")

func (o *Overlay) netlink() (*netlinkKernel, error) {
	k, ok := o.kernel.(*netlinkKernel)
	if !ok {
		return nil, errNotNetlink
	}
	return k, nil
}

// Attach makes the interfaces of an attachment, fills in their MTU and the host's
// side, and returns when their ports forward. It waits for bridges, since a plan
// that was just Set may not be applied yet. On an error nothing is left behind.
func (o *Overlay) Attach(ctx context.Context, a *spec.Attachment) error {
	ctx, cancel := context.WithTimeout(ctx, attachWait)
	defer cancel()
	for n := range a.Interfaces {
		i := &a.Interfaces[n]
		if err := o.connect(ctx, a, i); err != nil {
			errs := []error{fmt.Errorf("attach %s to network %s: %w", a.ID, i.Network, err)}
			for _, made := range a.Interfaces[:n] {
				if made.Kind != "" {
					errs = append(errs, o.Unplug(a.Netns, cmp.Or(made.Peer, made.Name)))
					continue
				}
				errs = append(errs, o.Detach(ctx, a.EndpointID(made.Name)))
			}
			return errors.Join(errs...)
		}
	}
	return nil
}

// connect makes one interface.
func (o *Overlay) connect(ctx context.Context, a *spec.Attachment, i *spec.Interface) error {
	if !i.HasLink() && i.Mode != spec.ModeNone {
		return nil // there is nothing to make
	}
	k, err := o.netlink()
	if err != nil {
		return err
	}
	if i.Peer == "" && i.Tap == nil {
		if err := k.refuseOwn(a.Netns); err != nil {
			return err
		}
	}
	if !i.HasLink() {
		return netns.In(a.Netns, loopbackUp)
	}
	br, err := o.waitBridge(ctx, k, i)
	if err != nil {
		return err
	}
	if i.Peer != "" {
		o.announcePeer(k, br, i)
	}
	if i.Kind != "" {
		return o.plugCard(k, a, i)
	}
	i.HostIf, i.HostMAC = spec.HostIfName(a.EndpointID(i.Name)), hostMAC(a.EndpointID(i.Name))
	i.MTU, i.BridgeMAC = cmp.Or(i.MTU, br.Attrs().MTU), br.Attrs().HardwareAddr.String()
	if p := o.loop.Desired(); p != nil && p.network(i.Network).LAN && i.Peer == "" && len(i.Routes) == 0 && !i.NoDefaultRoute &&
		i.Addr(false).Prefix.IsValid() {
		i.Routes = p.byNode(p.resolver()) // the LAN has no router that would be the way to everything
	}
	defer k.work(i.HostIf)()
	// Only the host's end is kept apart from the reconciler's passes.
	o.opMu.RLock()
	if i.Tap != nil {
		err = k.plugTap(a, i)
	} else {
		err = k.plug(a, i, br)
	}
	o.opMu.RUnlock()
	if p := o.loop.Desired(); p != nil && cmp.Or(p.portMTU(i.Network), br.Attrs().MTU) != br.Attrs().MTU {
		o.loop.Wake() // the MTU is changing, and that pass may have missed the new port
	}
	if err != nil || i.Tap != nil || i.Peer != "" || i.Down { // the caller sets its end up, and only then the port forwards
		return err
	}
	err = netns.In(a.Netns, func() error {
		l, err := setupInside(i)
		if err == nil {
			err = k.waitForwarding(ctx, i.HostIf)
		}
		if v4 := i.Addr(false).Prefix; err == nil && v4.IsValid() {
			err = announce(l, v4.Addr())
		}
		return err
	})
	if err != nil {
		return errors.Join(err, k.DelLink(i.HostIf))
	}
	return nil
}

// refuseOwn makes sure that a path is not the node's own network namespace.
func (k *netlinkKernel) refuseOwn(path string) error {
	other, err := os.Stat(path)
	if err != nil {
		return fmt.Errorf("open network namespace %s: %w", path, err)
	}
	if os.SameFile(k.own, other) {
		return fmt.Errorf("network namespace %s is the node's own", path)
	}
	return nil
}

// WaitBridge waits for an interface's bridge as Attach does.
func (o *Overlay) WaitBridge(ctx context.Context, i *spec.Interface) error {
	k, err := o.netlink()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, attachWait)
	defer cancel()
	_, err = o.waitBridge(ctx, k, i)
	return err
}

// waitBridge returns the bridge when the filters guard it, and it is up and carries the gateway address, if
// the plan has it there.
func (o *Overlay) waitBridge(ctx context.Context, k *netlinkKernel, i *spec.Interface) (netlink.Link, error) {
	if err := o.awaitGateFor(ctx, i.Network); err != nil {
		return nil, err
	}
	for {
		passed := o.loop.Passed()
		gateway, device, foreign, lan := netip.Prefix{}, i.Bridge, false, false
		if p := o.loop.Desired(); p != nil {
			if err := p.ovsError(i.Network); err != nil {
				return nil, err
			}
			lan = slices.ContainsFunc(p.Networks, func(n Network) bool { return n.Bridge == i.Bridge && n.Host })
			foreign = !lan && slices.ContainsFunc(p.Networks, func(n Network) bool { return n.Bridge == i.Bridge && n.Foreign })
			device = cmp.Or(p.network(i.Network).Device, i.Bridge)
			br, _ := p.link(device)
			for _, a := range br.Addrs {
				if len(i.Addrs) > 0 && a.Addr() == i.Addrs[0].Gateway {
					gateway = a
				}
			}
		}
		why := ""
		l, err := k.h.LinkByName(i.Bridge)
		switch {
		case isNoLink(err):
			why = "does not exist"
		case err != nil:
			return nil, fmt.Errorf("find bridge %s: %w", i.Bridge, err)
		case l.Type() != cmp.Or(i.Kind, link.BridgeType):
			return nil, fmt.Errorf("%s is a %s, not a %s: %w", i.Bridge, l.Type(), cmp.Or(i.Kind, link.BridgeType), ErrForeign)
		case foreign:
			return nil, fmt.Errorf("conflicting bridge %s: %w; %s", i.Bridge, ErrForeign, fixFor(ErrForeign))
		case !link.IsOurs(l) && !lan:
			why = "is not one that nodenet created"
		case l.Attrs().RawFlags&unix.IFF_UP == 0:
			why = "is down"
		case gateway.IsValid() && !o.hasAddr(device, gateway):
			why = "lacks the gateway address " + gateway.Addr().String()
		default:
			return l, nil
		}
		select {
		case <-passed:
		case <-ctx.Done():
			err := fmt.Errorf("bridge %s %s: %w", i.Bridge, why, ctx.Err())
			if status := o.Status().Line(); status.Error != "" {
				err = fmt.Errorf("%w; the overlay's last error: %s", err, status.Error)
			}
			return nil, err
		}
	}
}

// hasAddr reports whether a link had an address when the kernel was last observed.
func (o *Overlay) hasAddr(dev string, want netip.Prefix) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.ContainsFunc(o.observed.Links[dev].Addrs, func(a netip.Prefix) bool { return a.Addr() == want.Addr() })
}

// Detach removes the interfaces of endpoints, by their IDs: the host's end, and
// with it the end in the namespace, which may be gone.
func (o *Overlay) Detach(_ context.Context, endpoints ...string) error {
	k, err := o.netlink()
	if err != nil {
		return err
	}
	o.opMu.RLock()
	defer o.opMu.RUnlock()
	var errs []error
	for _, id := range endpoints {
		defer k.work(spec.HostIfName(id))()
		if err := k.removePort(id); err != nil && !errors.Is(err, ErrForeign) {
			errs = append(errs, fmt.Errorf("detach %s: %w", id, err))
		}
	}
	return errors.Join(errs...)
}

// Exists reports whether the host's end of a veth pair is in the kernel, with or
// without our alias. After an error other than "not found" it returns true: an
// address in use must not be given away because of that.
func (o *Overlay) Exists(hostIf string) bool {
	k, err := o.netlink()
	if err != nil {
		return false
	}
	_, err = k.h.LinkByName(hostIf)
	return !isNoLink(err)
}

// Unplugged returns the names of veth devices that the kernel deleted, host's
// ends of attachments among them: a network namespace takes them along when it
// ends. Some may be missing.
func (o *Overlay) Unplugged() <-chan string {
	if k, err := o.netlink(); err == nil {
		return k.unplugged
	}
	return nil
}
