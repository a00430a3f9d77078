package ingress

import (
	"strings"

	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
)

// dialect is the controller whose rules the Ingresses of a class follow. The old IngressClass is deleted before a
// move, so only its name tells.
type dialect int

const (
	native    dialect = iota // nodenet's own class: an open path means what the API says
	likeNginx                // any other name: all annotations apply, and the regular expressions of ingress-nginx
	ofNginx
	ofTraefik
)

func dialectOf(class *kubeapi.IngressClass) dialect {
	switch {
	case class.Name == "" || class.Name == mirror.ObjectName:
		return native
	case strings.Contains(class.Name, "traefik"):
		return ofTraefik
	case strings.Contains(class.Name, "nginx"):
		return ofNginx
	}
	return likeNginx
}

// ignores reports whether the old controller paid no attention to an annotation of another one.
func (d dialect) ignores(key string) bool {
	if !isOfController(key) && key != annotationAllowHTTP {
		return false
	}
	switch d {
	case ofTraefik:
		return !strings.HasPrefix(key, traefik)
	case ofNginx: // F5's controller has the same name
		return !strings.HasPrefix(key, "nginx.")
	default:
		return false
	}
}

const textForeignProtection = "is restricted by the annotation "

// readForeign reads an annotation that the old controller ignored. It has no effect, unless it keeps clients out: the
// name of a class is too weak a reason to drop a protection.
func (s *settings) readForeign(read reader, key, value string) {
	trial := settings{namespace: s.namespace, annotations: s.annotations, publicEntryPoints: s.publicEntryPoints}
	read(&trial, key, value)
	switch {
	case trial.restricts() || trial.canary:
		read(s, key, value)
		s.found.Add(mirror.Notice, textForeignProtection+key+", which the old controller of its class ignored",
			"remove it if the Ingress is to serve everyone, or else give it the class "+mirror.ObjectName)
	case trial.backendTLS && s.dialect == ofTraefik:
		s.acceptsUnverified = true
	default:
		noEffect(s, key, value)
	}
}

// DiffersFromTraefik reports whether a served Ingress would have other routes in a class of Traefik.
func (w *Router) DiffersFromTraefik(ing *kubeapi.Ingress) bool {
	class := w.ClassOf(ing)
	renamed := *class
	renamed.Name = "traefik"
	return !sameRoutes(w.routesAlone(ing, class), w.routesAlone(ing, &renamed))
}

// routesAlone returns the routes of an Ingress as if there were no other.
func (w *Router) routesAlone(ing *kubeapi.Ingress, class *kubeapi.IngressClass) []route {
	r := routing{Router: w, checked: map[*kubeapi.Secret]checkedSecret{}}
	return r.translate(ing, settingsOf(ing, class)).list
}
