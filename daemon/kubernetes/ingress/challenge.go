package ingress

import (
	"strings"

	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
)

// What cert-manager's solver for HTTP-01 has: see its pkg/issuer/acme/http.
const (
	challengePrefix = "/.well-known/acme-challenge/" // RFC 8555 section 8.3
	solverPrefix    = "cm-acme-http-solver-"         // of its Service
	tokenCharacters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
)

// isChallenge reports whether a path routes one token to cert-manager's solver.
func isChallenge(p kubeapi.IngressPath) bool {
	token, ok := strings.CutPrefix(p.Path, challengePrefix)
	isToken := ok && token != "" && strings.Trim(token, tokenCharacters) == ""
	return isToken && p.Backend.Service != nil && strings.HasPrefix(p.Backend.Service.Name, solverPrefix)
}

// forChallenge returns the settings of such a path. With edit-in-place it is in the application's Ingress, whose login,
// rewrite and protocols are not meant for the solver. Limits on the clients' addresses stay, as in ingress-nginx.
func (s *settings) forChallenge() *settings {
	out := &settings{private: s.private, clients: s.clients}
	if s.clients != nil && len(s.clients.Ranges()) == 0 {
		out.closed = true
	}
	if out.private || out.clientPrefixes() != nil {
		out.found.Add(mirror.Notice, "serves an HTTP-01 challenge only to some clients, so a public CA may not reach it",
			"let cert-manager create a separate Ingress of a public class, or use DNS-01")
	}
	return out
}

// isCertified reports whether cert-manager creates the Secrets of an Ingress.
func isCertified(ing *kubeapi.Ingress) bool {
	a := ing.Annotations
	return a["cert-manager.io/issuer"] != "" || a["cert-manager.io/cluster-issuer"] != "" ||
		a["kubernetes.io/tls-acme"] == "true"
}
