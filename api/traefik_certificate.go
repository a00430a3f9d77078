package api

// TraefikCertificate says which certificate a name of a router gets, and why.
type TraefikCertificate struct {
	Name string `json:"name"` // a host name or a wildcard
	Text string `json:"text"`
	// Missing is set if the cluster's CA signs for a host name that tls.domains covers.
	Missing bool `json:"missing,omitempty"`
}
