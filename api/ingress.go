package api

import (
	"net/netip"

	"nodenet/spec"
)

// IngressTrace is what becomes of a request for a URL.
type IngressTrace struct {
	URL      string           `json:"url"`
	Route    string           `json:"route,omitempty"`
	Why      string           `json:"why,omitempty"` // this route
	Service  string           `json:"service,omitempty"`
	Auth     string           `json:"auth,omitempty"`     // the service that is asked first, with its path
	Path     string           `json:"path,omitempty"`     // that the service gets, if it is another one
	Redirect string           `json:"redirect,omitempty"` // where the client is sent instead
	Backends []netip.AddrPort `json:"backends"`           // one of these gets the request
	Problem  string           `json:"problem,omitempty"`  // why none does
	// Failure is when, where and why a backend of the route last failed a request on this node, within an hour.
	Failure string `json:"failure,omitempty"`

	Private     bool           `json:"private,omitempty"`     // untrusted clients get 403
	Clients     []netip.Prefix `json:"clients,omitempty"`     // others get 403; empty: all are allowed
	Users       []string       `json:"users,omitempty"`       // their names; others get 401
	MaxUploadMB int            `json:"maxUploadMB,omitempty"` // a larger body gets 413
	// CertificateRoute is the route whose setting certificate applies to the URL; empty: none does.
	CertificateRoute string `json:"certificateRoute,omitempty"`
	CertificateFault string `json:"certificateFault,omitempty"` // what is wrong with that certificate on this node
}

// Authority signs the certificates of web services that no public authority would.
type Authority struct {
	Name        string    `json:"name"`
	Until       spec.Time `json:"until"`
	Certificate string    `json:"certificate"` // in PEM
}

// IngressRoute is a route with the state of its service.
type IngressRoute struct {
	spec.IngressRoute
	Ready   int    `json:"ready"`
	Total   int    `json:"total"`
	Problem string `json:"problem,omitempty"` // why it leads nowhere
	Access  string `json:"access,omitempty"`  // one of the Access constants, as in force
	// Restrictions are the directives that limit its clients: client, user, forward_auth, and its service's source.
	Restrictions []string `json:"restrictions,omitempty"`
	// Denial is set if policies keep the ingress of some nodes from backends.
	Denial *RouteDenial `json:"denial,omitempty"`
}

// RouteDenial is the effect of policies on a route.
type RouteDenial struct {
	Text string `json:"text"` // names the policies and the nodes
	Fix  string `json:"fix"`
}

// PathCertificates answers with []Certificate.
const PathCertificates = "/v1/ingress/certificates"

// Certificate is what this node presents for a host name of the routes.
type Certificate struct {
	Host    string    `json:"host"`             // empty: for routes without one
	Route   string    `json:"route"`            // whose setting applies
	Source  string    `json:"source"`           // "cluster", "acme", or the path of a file
	Issuer  string    `json:"issuer,omitempty"` // empty: the node has none from Source
	Until   spec.Time `json:"until,omitzero"`   // with the source cluster: that of the authority
	Problem string    `json:"problem,omitempty"`
}
