package state

import "strings"

// CertificateNames are the host names and wildcards for which a node wants ACME certificates, apart from any route.
type CertificateNames struct {
	Mapped   []string `json:"mapped,omitempty"`   // by its Nodefile
	Labelled []string `json:"labelled,omitempty"` // by labels of its containers
	// KeepLabelled lets the names of labels outlast their containers, while routes use them.
	KeepLabelled bool `json:"-"`
}

// CertificateCovers reports whether a certificate for a name is valid for a host. A wildcard stands for one label
// (RFC 9525 section 6.3).
func CertificateCovers(name, host string) bool {
	_, parent, _ := strings.Cut(host, ".")
	return name == host || name == "*."+parent
}
