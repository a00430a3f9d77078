package kubernetes

import "nodenet/daemon/runtime/kubernetes/kubeapi"

// caches have the objects of the API that are mirrored. Only the writer's loop reads them.
type caches struct {
	settings   *kubeapi.Cache[kubeapi.ConfigMap]
	cidrs      *kubeapi.Cache[kubeapi.ServiceCIDR]
	services   *kubeapi.Cache[kubeapi.Service]
	slices     *kubeapi.Cache[kubeapi.EndpointSlice]
	policies   *kubeapi.Cache[kubeapi.NetworkPolicy]
	namespaces *kubeapi.Cache[kubeapi.Plain]
	ingresses  *kubeapi.Cache[kubeapi.Ingress]
	classes    *kubeapi.Cache[kubeapi.IngressClass]
	secrets    *kubeapi.Cache[kubeapi.Secret]
}

// newCaches returns empty caches, which call wake when they have changes to take.
func newCaches(wake func()) *caches {
	c := &caches{}
	c.settings = kubeapi.NewCache(kubeapi.ConfigMaps.Where(kubeapi.SystemNamespace, "metadata.name="+ObjectName), wake)
	c.cidrs = kubeapi.NewCache(kubeapi.ServiceCIDRs, wake)
	c.services = kubeapi.NewCache(kubeapi.Services, wake)
	c.slices = kubeapi.NewCache(kubeapi.EndpointSlices, wake)
	c.policies = kubeapi.NewCache(kubeapi.NetworkPolicies, wake)
	c.namespaces = kubeapi.NewCache(kubeapi.Namespaces, wake)
	c.ingresses = kubeapi.NewCache(kubeapi.Ingresses, wake)
	c.classes = kubeapi.NewCache(kubeapi.IngressClasses, wake)
	c.secrets = kubeapi.NewCache(kubeapi.Secrets.Where("", "type=kubernetes.io/tls"), wake)
	return c
}
