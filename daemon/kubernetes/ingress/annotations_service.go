package ingress

import (
	"maps"
	"slices"
	"strings"

	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
)

const (
	annotationScheme    = traefik + "service.serversscheme"
	annotationTransport = traefik + "service.serverstransport"
)

// isForIngress reports whether an ingress controller reads an annotation from a backend's Service. A Service also has
// those of clouds' load balancers, so unknown names close nothing here.
func isForIngress(key string) bool {
	prefix, name, _ := strings.Cut(strings.ToLower(key), "/")
	switch prefix + "/" {
	case traefik:
		return strings.HasPrefix(name, "service.")
	case kong, "haproxy.org/", "haproxy.com/", "haproxy-ingress.github.io/":
		return readers()[key] != nil
	case "cloud.google.com/", "beta.cloud.google.com/":
		return name == "backend-config"
	case alb:
		return name == "backend-protocol" || name == "auth-type"
	}
	return false
}

// ConcernsIngress reports whether a Service has such an annotation. It may be nil.
func ConcernsIngress(svc *kubeapi.Service) bool {
	return svc != nil && slices.ContainsFunc(slices.Collect(maps.Keys(svc.Annotations)), isForIngress)
}

// forBackend returns the settings with those of a backend's Service. Its problems are only the further ones.
func (s settings) forBackend(svc *kubeapi.Service, backend *kubeapi.ServiceBackend) *settings {
	s.found = nil
	s.ignored = nil
	s.closures = slices.Clip(s.closures)
	ofIngress := len(s.closures)
	s.annotations = svc.Annotations
	scheme, transport := "", ""
	for _, key := range slices.Sorted(maps.Keys(svc.Annotations)) {
		switch value := strings.TrimSpace(svc.Annotations[key]); {
		case isForIngress(key) && s.dialect.ignores(key):
			s.readForeign(readerOf(key), key+" of the Service "+svc.Name, value)
		case strings.EqualFold(key, annotationScheme):
			scheme = value
		case strings.EqualFold(key, annotationTransport):
			transport = value
		case isForIngress(key):
			readerOf(key)(&s, key+" of the Service "+svc.Name, value)
		}
	}
	s.found.AddAll(closureProblems(s.closures[ofIngress:]))
	inferred := scheme == "" && (s.ofTraefik || transport != "") && looksLikeHTTPS(svc, backend)
	if !s.backendTLS && !s.passThrough && (inferred || isOneOf(scheme, "https")) {
		s.backendTLS = true
		if !s.acceptsUnverified {
			s.found.Add(mirror.Notice, "does not verify the certificate of the Service "+svc.Name+", which Traefik may have done",
				"accept that with the annotation "+nginx+"backend-protocol=HTTPS, or route to the Service with "+
					"`nodectl ingress add` and --backend-ca")
		}
	}
	return &s
}

// looksLikeHTTPS reports whether Traefik uses HTTPS for a backend whose Service names no scheme.
func looksLikeHTTPS(svc *kubeapi.Service, backend *kubeapi.ServiceBackend) bool {
	return slices.ContainsFunc(svc.Spec.Ports, func(p kubeapi.ServicePort) bool {
		isNamed := p.Port == backend.Port.Number || p.Name != "" && p.Name == backend.Port.Name
		return isNamed && (p.Port == 443 || strings.HasPrefix(p.Name, "https"))
	})
}
