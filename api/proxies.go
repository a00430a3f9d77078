package api

import "net/netip"

// PathProxies responds with IngressProxies. With ?service=NAME.NS, it is about that service alone.
const PathProxies = "/v1/ingress/proxies"

// IngressProxies are the addresses that an application behind the ingress has to trust as proxies.
type IngressProxies struct {
	Services  []string     `json:"services"`  // as NAME.NAMESPACE, sorted
	Addresses []netip.Addr `json:"addresses"` // from which any node connects to their backends, sorted
}
