package cni

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/containernetworking/cni/pkg/types"

	"nodenet/api"
	"nodenet/config"
	"nodenet/spec"
	"nodenet/spec/word"
)

// kind is how the daemon's endpoints are marked that this plugin attached.
const kind = "cni"

// podmanKind is the mark of Podman's containers, whose labels the daemon reads from Podman.
const podmanKind = "podman"

// confLabel is the label by which GC tells the attachments of one
// configuration from those of another on the same network.
const confLabel = spec.LabelCNIConf

// request is a configuration and an invocation in the daemon's terms.
type request struct {
	api.AttachRequest
	routes []*types.Route // for the result of an IPAM call; nil: the default route
	dns    types.DNS      // empty: the daemon's
}

// buildRequest translates. A setting that would change the container's network and is
// not supported is an error.
func buildRequest(c *netConf, v *invocation, ipamOnly bool) (request, error) {
	r := request{dns: c.DNS}
	r.ID, r.Netns, r.Kind = v.containerID, v.netns, kind
	r.Interfaces = []spec.Interface{{Name: v.ifName}}
	r.Labels = map[string]string{confLabel: c.Name}
	if err := c.checkKeys(); err != nil {
		return r, err
	}
	var err error
	switch {
	case ipamOnly, c.Type == nameHostLocal:
		r.Interfaces[0].Mode = spec.ModeIPAM
		err = r.hostLocal(c)
	case c.Type == nameNodenet, c.Type == nameBridge && c.Name == nomadNetwork:
		err = r.nodenet(c)
	case c.Type == nameBridge:
		err = r.bridge(c)
	case c.Type == "":
		err = faultf(types.ErrInvalidNetworkConfig, "network configuration has no type")
	default:
		err = faultf(types.ErrInvalidNetworkConfig, "type %q: this plugin is %s, %s or %s", c.Type,
			nameNodenet, nameBridge,
			nameHostLocal)
	}
	if err != nil {
		return r, err
	}
	r.name(c, v)
	if v.isPodman() && r.Interfaces[0].Mode != spec.ModeIPAM {
		r.Kind = podmanKind
		r.Labels[spec.LabelCNIGiven] = strings.Join(slices.Sorted(maps.Keys(r.Labels)), " ")
	}
	return r, r.wanted(c, v)
}

// nomadNetwork is the name of the configuration that Nomad makes itself for jobs with
// `mode = "bridge"`. It has the same subnet on every server. With this program in the place
// of bridge, such jobs are on a network of the cluster.
const nomadNetwork = "nomad"

// nodenet attaches to a network of the cluster.
func (r *request) nodenet(c *netConf) error {
	if c.Type == nameNodenet && c.IPAM != nil && !isZero(c.keys["ipam"]) && c.IPAM.Type != nameNodenet {
		return types.NewError(types.ErrUnsupportedField,
			"unsupported field \"ipam\" in a configuration of type \"nodenet\"",
			"addresses come from the network named in the Nodefile: remove ipam")
	}
	if len(c.RuntimeConfig.IPRanges) > 0 {
		return faultf(types.ErrUnsupportedField, "capability ipRanges: addresses come from the network named in the "+
			"Nodefile")
	}
	r.Interfaces[0].Network = cmp.Or(c.Network, config.DefaultNetwork)
	r.Interfaces[0].Trusted = c.Trusted
	return nil
}

// name fills in names, namespace and labels of the workload.
func (r *request) name(c *netConf, v *invocation) {
	r.Name, r.Namespace = v.workloadName()
	if r.Name == "" {
		r.Name = shortID(v.containerID)
	}
	if r.Namespace == "" {
		r.Namespace = c.Namespace
	}
	maps.Copy(r.Labels, v.workloadLabels())
	maps.Copy(r.Labels, c.Labels)
	for _, kv := range c.Args.CNI.Labels {
		if kv.Key != "" {
			r.Labels[kv.Key] = kv.Value
		}
	}
	r.Labels[confLabel] = c.Name
	if uid := v.podUID(); uid != "" {
		r.Labels[spec.LabelPodUID] = uid
	}
	for _, a := range c.RuntimeConfig.Aliases.of(c.Name) {
		r.AddAlias(a)
	}
}

// wanted fills in address, MAC and published ports. Capabilities come before args,
// and args before CNI_ARGS, the oldest way.
func (r *request) wanted(c *netConf, v *invocation) error {
	i := &r.Interfaces[0]
	for _, ips := range [][]string{c.RuntimeConfig.IPs, c.Args.CNI.IPs, split(v.args["IP"])} {
		if len(ips) > 0 {
			if err := r.addresses(ips); err != nil {
				return err
			}
			break
		}
	}
	if mac := cmp.Or(c.RuntimeConfig.MAC, c.Args.CNI.MAC, v.args["MAC"]); mac != "" {
		var err error
		if i.MAC, err = word.MAC(mac); err != nil {
			return faultf(types.ErrInvalidNetworkConfig, "%v", err)
		}
	}
	if i.Mode == spec.ModeIPAM {
		return nil // ports are published by the plugin that makes the interface
	}
	for n, m := range c.RuntimeConfig.PortMappings {
		p, err := m.publish()
		if err != nil {
			return faultf(err.Code, "runtimeConfig.portMappings[%d]: %s", n, err.Msg)
		}
		if p.HostPort != 0 && !slices.ContainsFunc(r.Publish, p.SameMapping) {
			r.Publish = append(r.Publish, p)
		}
	}
	return nil
}

// addresses takes the addresses that are asked for, with or without a prefix length.
func (r *request) addresses(ips []string) error {
	i := &r.Interfaces[0]
	for _, ip := range ips {
		host, _, _ := strings.Cut(ip, "/")
		a, err := netip.ParseAddr(host)
		switch {
		case err != nil:
			return faultf(types.ErrInvalidNetworkConfig, "%q is not an address", ip)
		case !word.IsPlain(a):
			return faultf(types.ErrInvalidNetworkConfig, "%s: want a plain IPv4 or IPv6 address", ip)
		case r.Define == nil && i.Addr(a.Is6()).Prefix.IsValid():
			return faultf(types.ErrUnsupportedField, "%d addresses: one of each IP version is supported", len(ips))
		}
		i.Addrs = append(i.Addrs, spec.Wanted(a))
	}
	return nil
}

func split(s string) []string {
	return strings.FieldsFunc(s, func(r rune) bool { return r == ',' || r == ' ' })
}

func (m portMapping) publish() (spec.Publish, *types.Error) {
	p := spec.Publish{Protocol: cmp.Or(strings.ToLower(m.Protocol), "tcp"), Source: spec.FromCNI}
	if !word.IsProtocol(p.Protocol) {
		return p, faultf(types.ErrUnsupportedField, "protocol %q: tcp, udp and sctp are supported", m.Protocol)
	}
	if m.HostPort < 0 || m.HostPort > 65535 || m.ContainerPort < 1 || m.ContainerPort > 65535 {
		return p, faultf(types.ErrInvalidNetworkConfig, "port %d to %d: want 1 to 65535", m.HostPort, m.ContainerPort)
	}
	p.HostPort, p.Port = uint16(m.HostPort), uint16(m.ContainerPort)
	if m.HostIP == "" {
		return p, nil
	}
	a, err := netip.ParseAddr(m.HostIP)
	switch {
	case err != nil:
		return p, faultf(types.ErrInvalidNetworkConfig, "hostIP %q is not an address", m.HostIP)
	case a.Zone() != "" || a.IsMulticast() || a.Is6() && a.IsLinkLocalUnicast():
		return p, faultf(types.ErrInvalidNetworkConfig, "hostIP %s is not an address of a host that others reach", a)
	default:
		p.HostAddr = a.Unmap()
	}
	return p, nil
}
