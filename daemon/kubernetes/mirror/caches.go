package mirror

import "nodenet/daemon/kubernetes/kubeapi"

// Caches have the objects of the API that are mirrored. Only the writer's loop reads them.
type Caches struct {
	Settings   *kubeapi.Cache[kubeapi.ConfigMap]
	CIDRs      *kubeapi.Cache[kubeapi.ServiceCIDR]
	Services   *kubeapi.Cache[kubeapi.Service]
	Slices     *kubeapi.Cache[kubeapi.EndpointSlice]
	Policies   *kubeapi.Cache[kubeapi.NetworkPolicy]
	Namespaces *kubeapi.Cache[kubeapi.Plain]
	Ingresses  *kubeapi.Cache[kubeapi.Ingress]
	Classes    *kubeapi.Cache[kubeapi.IngressClass]
	Secrets    *kubeapi.Cache[kubeapi.Secret]
}

// NewCaches returns empty caches, which call wake when they have changes to take.
func NewCaches(wake func()) *Caches {
	c := &Caches{}
	c.Settings = kubeapi.NewCache(kubeapi.ConfigMaps.Where(kubeapi.SystemNamespace, "metadata.name="+ObjectName), wake)
	c.CIDRs = kubeapi.NewCache(kubeapi.ServiceCIDRs, wake)
	c.Services = kubeapi.NewCache(kubeapi.Services, wake)
	c.Slices = kubeapi.NewCache(kubeapi.EndpointSlices, wake)
	c.Policies = kubeapi.NewCache(kubeapi.NetworkPolicies, wake)
	c.Namespaces = kubeapi.NewCache(kubeapi.Namespaces, wake)
	c.Ingresses = kubeapi.NewCache(kubeapi.Ingresses, wake)
	c.Classes = kubeapi.NewCache(kubeapi.IngressClasses, wake)
	c.Secrets = kubeapi.NewCache(kubeapi.Secrets.Where("", "type=kubernetes.io/tls"), wake)
	return c
}
