package kubeapi

import (
	"context"
	"net/http"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// The resources of other controllers. A cluster may lack them.
var (
	AddressPools = resource[AddressPool]("IPAddressPool", "metallb.io/v1beta1", "ipaddresspools", true)
	Gateways     = resource[Plain]("Gateway", "gateway.networking.k8s.io/v1", "gateways", true)
	TLSStores    = []Resource[TLSStore]{
		resource[TLSStore]("TLSStore", "traefik.io/v1alpha1", "tlsstores", true),
		resource[TLSStore]("TLSStore", "traefik.containo.us/v1alpha1", "tlsstores", true),
	}
	TraefikRoutes = []Resource[Plain]{
		resource[Plain]("IngressRoute", "traefik.io/v1alpha1", "ingressroutes", true),
		resource[Plain]("IngressRouteTCP", "traefik.io/v1alpha1", "ingressroutetcps", true),
		resource[Plain]("IngressRouteUDP", "traefik.io/v1alpha1", "ingressrouteudps", true),
		resource[Plain]("IngressRoute", "traefik.containo.us/v1alpha1", "ingressroutes", true), // Traefik 2
	}
)

// AddressPool is a pool of MetalLB.
type AddressPool struct {
	Meta `json:"metadata"`
	Spec struct {
		Addresses  []string
		AutoAssign *bool // nil: true
	}
}

// TLSStore has the certificates that Traefik uses beside those of Ingresses.
type TLSStore struct {
	Meta `json:"metadata"`
	Spec struct {
		DefaultCertificate struct{ SecretName string }
		Certificates       []struct{ SecretName string }
	}
}

// List returns the objects of a resource once. It returns none if the cluster lacks the resource.
func List[T any](ctx context.Context, c *Client, r Resource[T]) (objects []*T, _ error) {
	list, err := (&source[T]{client: c, resource: r}).ListWithContext(ctx, metav1.ListOptions{})
	if HasCode(err, http.StatusNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	for _, x := range list.(*itemList).Items {
		objects = append(objects, x.(*item[T]).value)
	}
	return objects, nil
}
