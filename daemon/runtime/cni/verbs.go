package cni

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/containernetworking/cni/pkg/types"
	types100 "github.com/containernetworking/cni/pkg/types/100"
	"github.com/containernetworking/cni/pkg/version"

	"nodenet/api"
	"nodenet/config"
	"nodenet/spec"
)

// plugin is one run.
type plugin struct {
	env      func(string) string
	ipamOnly bool // called as host-local
	daemon   func(socket string) Daemon
	log      io.Writer

	version string // of the configuration, or the newest
}

// run carries out the verb in the environment. A nil result is an empty answer.
func (p *plugin) run(stdin io.Reader) (any, error) {
	v, err := readEnv(p.env)
	c, cerr := readConf(stdin)
	p.version = cmp.Or(c.CNIVersion, version.Current())
	if v.command == cmdVersion { // its input may be anything: old runtimes send none
		return versionResult{CNIVersion: p.version, SupportedVersions: versions}, nil
	}
	if err := cmp.Or(err, cerr); err != nil {
		return nil, err
	}
	if v.command == cmdCheck && !atLeast(p.version, "0.4.0") || (v.command == cmdGC || v.command == cmdStatus) &&
		!atLeast(p.version, "1.1.0") {
		return nil, faultf(types.ErrIncompatibleCNIVersion, "%s does not exist in CNI version %s", v.command, p.version)
	}
	if c.Type == Loopback {
		return loopback(&c, &v)
	}
	socket := cmp.Or(c.Socket, p.env("NODENET_SOCKET"), config.DefaultSocket)
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	d := p.daemon(socket)
	switch v.command {
	case cmdAdd:
		return p.add(ctx, d, &c, &v)
	case cmdDel:
		return nil, p.del(ctx, d, &c, &v)
	case cmdCheck:
		return nil, p.check(ctx, d, &c, &v)
	case cmdGC:
		return nil, p.gc(ctx, d, &c)
	default:
		return nil, p.status(ctx, d, &c)
	}
}

func (p *plugin) add(ctx context.Context, d Daemon, c *netConf, v *invocation) (any, error) {
	r, err := buildRequest(c, v, p.ipamOnly)
	if err != nil {
		return nil, err
	}
	if r.Interfaces[0].Mode != spec.ModeIPAM && p.env("CNI_NETNS_OVERRIDE") == "" && sameNetns(v.netns) {
		return nil, faultf(types.ErrInvalidNetNS, "CNI_NETNS=%s is the host's own network namespace", v.netns)
	}
	at, err := d.Attach(ctx, r.AttachRequest)
	if err != nil {
		return nil, daemonFault("attach "+v.endpointID(), err)
	}
	out, err := c.result(&r, &at)
	if err != nil {
		// The runtime will not call DEL for it.
		return nil, errors.Join(err, d.Detach(ctx, api.DetachRequest{ID: v.endpointID()}))
	}
	return out, nil
}

// del succeeds also when there is nothing, or nothing any more, to remove. It
// does not look at the rest of the configuration, which may have changed or
// become invalid since ADD.
func (p *plugin) del(ctx context.Context, d Daemon, c *netConf, v *invocation) error {
	if err := c.release(v.containerID, v.ifName); err != nil {
		return faultf(types.ErrIOFailure, "release the address that host-local gave to %s: %v", v.endpointID(), err)
	}
	err := d.Detach(ctx, api.DetachRequest{ID: v.endpointID()})
	if api.CodeOf(err) == api.CodeNotFound {
		return nil
	}
	return daemonFault("detach "+v.endpointID(), err)
}

func (p *plugin) check(ctx context.Context, d Daemon, c *netConf, v *invocation) error {
	r, err := buildRequest(c, v, p.ipamOnly)
	if err != nil {
		return err
	}
	id := v.endpointID()
	at, err := d.Check(ctx, api.DetachRequest{ID: id, Routes: r.Interfaces[0].Routes})
	if api.CodeOf(err) == api.CodeNotFound {
		return types.NewError(types.ErrUnknownContainer, "check "+id, err.Error())
	}
	if err != nil {
		return daemonFault("check "+id, err)
	}
	prev, err := c.prevResult()
	if err != nil {
		return err
	}
	if len(prev.IPs)+len(prev.Interfaces) == 0 {
		return faultf(types.ErrInvalidNetworkConfig, "CHECK needs a prevResult")
	}
	for _, a := range at.Interfaces[0].Addrs {
		had := func(ip *types100.IPConfig) bool { return ip.Address.String() == a.Prefix.String() }
		if !slices.ContainsFunc(prev.IPs, had) {
			return faultf(codeDiffers, "check %s: the attachment has %s, prevResult does not", id, a.Prefix)
		}
	}
	return nil
}

// gc detaches whatever this configuration attached on this node and the runtime does not
// list any more, once its network namespace is gone: another runtime may use
// the same configuration.
func (p *plugin) gc(ctx context.Context, d Daemon, c *netConf) error {
	st, err := d.Status(ctx)
	if err != nil {
		return daemonFault("request the node's status", err)
	}
	eps, err := d.Endpoints(ctx)
	if err != nil {
		return daemonFault("list endpoints", err)
	}
	valid := make(map[string]bool, len(c.ValidAttachments))
	for _, a := range append(c.ValidAttachments, c.ValidOld...) {
		valid[a.ContainerID+"/"+a.IfName] = true
	}
	var errs []error
	for _, e := range eps {
		if e.Kind != kind && e.Kind != podmanKind || e.Node != st.Node || e.Labels[confLabel] != c.Name || valid[e.ID] {
			continue
		}
		switch err := d.Detach(ctx, api.DetachRequest{ID: e.ID, Ended: true}); {
		case api.CodeOf(err) == api.CodeExists:
			continue
		case err != nil:
			errs = append(errs, fmt.Errorf("detach %s: %w", e.ID, err))
			continue
		}
		fmt.Fprintf(p.log, "nodenet: collected attachment %s\n", e.ID)
	}
	if err := errors.Join(errs...); err != nil {
		return types.NewError(types.ErrInternal, "collect stale attachments", err.Error())
	}
	return nil
}

// status returns an error when an ADD would fail now.
func (p *plugin) status(ctx context.Context, d Daemon, c *netConf) error {
	v := invocation{command: cmdAdd, containerID: "status", ifName: "eth0"}
	if _, err := buildRequest(c, &v, p.ipamOnly); err != nil {
		return err
	}
	st, err := d.Status(ctx)
	if err != nil {
		return types.NewError(codeUnavailable, "the nodenet daemon does not respond", err.Error())
	}
	if p.ipamOnly || c.Type != nameNodenet {
		return nil // the network comes with the configuration
	}
	want := cmp.Or(c.Network, config.DefaultNetwork)
	if !slices.ContainsFunc(st.Networks, func(n api.NetworkStatus) bool { return n.Name == want }) {
		return types.NewError(codeUnavailable, "network "+quote(want)+" does not exist on node "+st.Node,
			"declare it in the Nodefile: network "+want+" PREFIX")
	}
	return nil
}
