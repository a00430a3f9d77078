package forward

import (
	"net/netip"
	"slices"
)

// sharedSpace (RFC 6598) has the resolvers of some VPNs and clouds. Azure's resolver has a public address.
var (
	sharedSpace   = netip.MustParsePrefix("100.64.0.0/10")
	azureResolver = netip.MustParseAddr("168.63.129.16")
)

// Private reports whether an upstream belongs to the operator's own network, and so may have local-use names.
func (f *Forward) Private() bool {
	list := f.upstreams.Load()
	return list != nil && slices.ContainsFunc(*list, func(u *upstream) bool {
		return u.private() && !u.looping.Load() && !f.isOwn(u.addr)
	})
}

func (t target) private() bool {
	a := t.addr.Addr().Unmap()
	return a.IsPrivate() || a.IsLoopback() || a.IsLinkLocalUnicast() || sharedSpace.Contains(a) || a == azureResolver
}
