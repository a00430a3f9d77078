package docker

import (
	"fmt"

	"nodenet/api"
	"nodenet/daemon/runtime/traefik"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec/word"
)

// SetCertificates lets the dry run and the status say which certificates the routers get. Call it before Run.
func (d *Docker) SetCertificates(cluster traefik.Certificates) {
	d.containers.traefik.certificates = cluster
	d.Podman.containers.traefik.certificates = cluster
}

// TraefikNames returns the names of tls.domains, from the mapping and from the containers of Docker and Podman.
func (d *Docker) TraefikNames() state.CertificateNames {
	names := traefik.MappedNames(d.containers.traefik.mapping.Load())
	for _, cs := range []*containers{d.containers, d.Podman.containers} {
		if result := cs.traefik.result.Load(); result != nil {
			names.Labelled = append(names.Labelled, result.LabelledNames()...)
		}
	}
	return names
}

// withCertificates returns the routers of a result, which may be nil.
func (cs *containers) withCertificates(result *traefik.Result) []api.TraefikRouter {
	switch {
	case result == nil:
		return nil
	case cs.traefik.certificates == nil:
		return result.Routers
	}
	return result.WithCertificates(cs.traefik.certificates)
}

var traefikCertificate = health.Warning("traefik-certificate")

// reportCertificates adds the host names that had a public certificate with Traefik, and have none now.
func (cs *containers) reportCertificates(r *health.Report) {
	for _, router := range cs.withCertificates(cs.traefik.result.Load()) {
		for _, c := range router.Certificates {
			if c.Missing {
				r.Add(traefikCertificate, c.Name, fmt.Sprintf("%s of router %s: %s", c.Name, word.Shown(router.Name), c.Text),
					"`nodectl ingress traefik` lists all routers")
			}
		}
	}
}
