package preview

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"nodenet/daemon/kubernetes/ingress"
	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/internal/state"
	"nodenet/spec/word"
)

// This file reads what only the old ingress controllers know. They are gone when nodenet starts.

// checkDefaultCertificates finds the host names that would lose the default certificate of their controller.
func (p *preview) checkDefaultCertificates(ctx context.Context) {
	keys, _ := p.Router.DefaultCertificates()
	for _, key := range slices.Compact(mirror.Sorted(append(p.defaultsOfNginx(), p.defaultsOfTraefik(ctx)...))) {
		hosts := p.Router.HostsLacking(key)
		if len(hosts) == 0 {
			continue
		}
		keys = append(keys, key)
		p.add(Finding{Topic: topicRoute, Object: kubeapi.Secrets.Kind + " " + key, NeedsForce: true,
			Text: "is the old controller's default certificate, which " + word.List(hosts, state.MaxNamed) + " would lose",
			Fix:  ingress.SetDefaultCertificate(strings.Join(keys, " "))})
	}
}

func (p *preview) defaultsOfNginx() (keys []string) {
	const flag = "--default-ssl-certificate"
	for _, pod := range p.AllPods {
		for _, c := range pod.Spec.Containers {
			args := slices.Concat(c.Command, c.Args)
			for i, arg := range args {
				key, ok := strings.CutPrefix(arg, flag+"=")
				if arg == flag && i+1 < len(args) {
					key, ok = args[i+1], true
				}
				if ok {
					keys = append(keys, strings.Replace(key, "$(POD_NAMESPACE)", pod.Namespace, 1))
				}
			}
		}
	}
	return keys
}

func (p *preview) defaultsOfTraefik(ctx context.Context) (keys []string) {
	for _, resource := range kubeapi.TLSStores {
		stores, err := kubeapi.List(ctx, p.Client, resource)
		if err != nil {
			p.unread(topicRoute, "Traefik's TLSStores", err)
			return keys
		}
		for _, store := range stores {
			for _, c := range append(store.Spec.Certificates, store.Spec.DefaultCertificate) {
				keys = append(keys, store.Namespace+"/"+c.SecretName)
			}
		}
	}
	return keys
}

const traefikController = "traefik.io/ingress-controller"

// ingressesOfTraefik returns those that Traefik serves, before the dry run replaces its classes. It also serves those
// without a class.
func (p *preview) ingressesOfTraefik() (list []*kubeapi.Ingress) {
	isTraefik := map[string]bool{}
	for name, class := range p.Classes.Objects {
		if class.Spec.Controller == traefikController {
			isTraefik[name] = true
			isTraefik[""] = true
		}
	}
	for _, ing := range p.Ingresses.Objects {
		if isTraefik[className(ing)] {
			list = append(list, ing)
		}
	}
	return list
}

// checkTraefikNames finds the Ingresses that would lose Traefik's rules, because the name of their class does not tell.
func (p *preview) checkTraefikNames() {
	for _, ing := range p.ofTraefik {
		if p.Router.Served[ing.Key()] && p.Router.DiffersFromTraefik(ing) {
			class := cmp.Or(p.Router.ClassOf(ing).Name, mirror.ObjectName)
			p.add(Finding{Topic: topicRoute, Object: kubeapi.Ingresses.Kind + " " + ing.Key(),
				Text: "has other paths or annotations in the class " + class + " than with Traefik",
				Fix:  "give it a class with traefik in its name, or make such a class the default"})
		}
	}
}
