package spec

import (
	"fmt"
	"net/netip"
	"strings"

	"nodenet/spec/word"
)

// parseCertificateName parses a host name or a wildcard for which an ACME CA may issue a certificate.
func parseCertificateName(s string) (string, error) {
	r, err := ParseIngressRoute(s)
	_, notAddr := netip.ParseAddr(s)
	if err != nil || r.Host == "" || notAddr == nil || strings.Contains(s, "/") {
		return "", fmt.Errorf("%s: not a host name, write e.g. example.com or *.example.com", word.Shown(s))
	}
	return r.Host, nil
}
