package api

import "nodenet/spec"

// TraefikRequest asks what Traefik's labels on a node's running containers would declare. It changes nothing.
type TraefikRequest struct {
	// Mapping replaces that of the node's Nodefile; nil: it does not.
	Mapping *spec.TraefikLabels `json:"mapping,omitempty"`
	// Generate uses the mapping that follows from Traefik's own configuration, as happens if there is no other one.
	Generate bool `json:"generate,omitempty"`
	// Container is the one that runs Traefik; empty: the only such container.
	Container string `json:"container,omitempty"`
	// Secrets keeps the password hashes and header values in TraefikConfig.Mapping.
	Secrets bool `json:"secrets,omitempty"`
}

// TraefikConfig is what follows from Traefik's own configuration.
type TraefikConfig struct {
	// Mapping is the generated one; nil: the dry run has used another.
	Mapping *spec.TraefikLabels `json:"mapping,omitempty"`
	// Sources are the files that were read, "arguments" and "environment".
	Sources []string `json:"sources,omitempty"`
	// Notes say what the generated mapping closes or leaves out, and what to do.
	Notes []string `json:"notes,omitempty"`
	// Warnings say what Traefik protects, and the mapping of the dry run does not.
	Warnings []string `json:"warnings,omitempty"`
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
	// Warning is set only by daemons up to 0.4.0, for a local name that they serve to the internet.
	Warning string `json:"warning,omitempty"`
	Fix     string `json:"fix,omitempty"` // for the Warning
	// Config is set in one further element, which has no name and is about Traefik's own container.
	Config *TraefikConfig `json:"config,omitempty"`
	// Certificates are about the names of its tls.domains, and about its public host names without a resolver.
	Certificates []TraefikCertificate `json:"certificates,omitempty"`
}
