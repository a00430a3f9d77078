package api

import "nodenet/spec"

// TraefikRequest asks what Traefik's labels on a node's running containers would declare. It changes nothing.
type TraefikRequest struct {
	// Mapping replaces that of the node's Nodefile; nil: it does not.
	Mapping *spec.TraefikLabels `json:"mapping,omitempty"`
}

// TraefikRouter is what becomes of one router.
type TraefikRouter struct {
	Name       string              `json:"name"` // empty: the problem is about the container
	Containers []string            `json:"containers"`
	Routes     []spec.IngressRoute `json:"routes,omitempty"`
	// Closed are the routes that refuse all clients, so that no broader route gets the router's requests.
	Closed []string `json:"closed,omitempty"`
	// Problem is why the router, or a part of it, is not served.
	Problem string `json:"problem,omitempty"`
	// Unused is set if nothing is refused: another router takes the requests, or the container is not enabled.
	Unused bool `json:"unused,omitempty"`
	// Unattached is set while its containers are on no network of nodenet.
	Unattached bool `json:"unattached,omitempty"`
	// Needs are the other containers whose labels define its middlewares.
	Needs []string `json:"needs,omitempty"`
	// Certificates are about the names of its tls.domains, and about its public host names without a resolver.
	Certificates []TraefikCertificate `json:"certificates,omitempty"`
}
