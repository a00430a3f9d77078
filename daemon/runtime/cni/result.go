package cni

import (
	"net"
	"net/netip"

	"github.com/containernetworking/cni/pkg/types"
	types100 "github.com/containernetworking/cni/pkg/types/100"
	"github.com/containernetworking/cni/pkg/version"

	"nodenet/api"
)

// versionResult answers VERSION, in the version asked for. The library's answer always
// has its latest one.
type versionResult struct {
	CNIVersion        string   `json:"cniVersion"`
	SupportedVersions []string `json:"supportedVersions"`
}

// prevResult returns the result of the plugins before this one in the chain; empty: none.
func (c *netConf) prevResult() (*types100.Result, error) {
	if len(c.RawPrevResult) == 0 || !atLeast(c.CNIVersion, "0.3.0") {
		return &types100.Result{}, nil
	}
	c.RawPrevResult["cniVersion"] = c.CNIVersion // some runtimes leave it out
	err := version.ParsePrevResult(&c.PluginConf)
	if err == nil {
		var r *types100.Result
		if r, err = types100.NewResultFromResult(c.PrevResult); err == nil {
			return r, nil
		}
	}
	return nil, faultf(types.ErrDecodingFailure, "prevResult: %v", err)
}

// result describes the interface in the requested version, after the result of
// earlier plugins.
func (c *netConf) result(r *request, at *api.Attachment) (types.Result, error) {
	res, err := c.prevResult()
	if err != nil {
		return nil, err
	}
	i := &at.Interfaces[0]
	var inside *int // an IPAM call has no interface
	if i.HasLink() {
		in := &types100.Interface{Name: i.Name, Mac: i.MAC, Sandbox: r.Netns}
		if atLeast(c.CNIVersion, "1.1.0") {
			in.Mtu = i.MTU
		}
		if i.HasPort() {
			res.Interfaces = append(res.Interfaces, &types100.Interface{Name: i.Bridge, Mac: i.BridgeMAC},
				&types100.Interface{Name: i.HostIf, Mac: i.HostMAC})
		}
		res.Interfaces = append(res.Interfaces, in)
		inside = types100.Int(len(res.Interfaces) - 1)
		if r.Define != nil && r.Define.Device() != i.Bridge { // where the gateway is
			res.Interfaces = append(res.Interfaces, &types100.Interface{Name: r.Define.Device(), Mac: i.BridgeMAC})
		}
		if r.dns.IsEmpty() {
			r.dns = types.DNS{Nameservers: at.DNS.Nameservers, Search: at.DNS.Search, Options: at.DNS.Options}
		}
	}
	if res.DNS.IsEmpty() {
		res.DNS = r.dns
	}
	for _, a := range i.Addrs {
		res.IPs = append(res.IPs, &types100.IPConfig{Interface: inside, Address: ipNet(a.Prefix),
			Gateway: a.Gateway.AsSlice()})
	}
	if r.routes == nil {
		for _, x := range i.Routes {
			r.routes = append(r.routes, &types.Route{Dst: ipNet(x.Prefix), GW: x.Via.AsSlice()})
		}
	}
	res.Routes = append(res.Routes, r.routes...)
	return res.GetAsVersion(c.CNIVersion)
}

func ipNet(p netip.Prefix) net.IPNet {
	return net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}
