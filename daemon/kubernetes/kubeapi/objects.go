package kubeapi

import (
	"encoding/json"
	"strings"
)

// SystemNamespace has nodenet's own objects.
const SystemNamespace = "kube-system"

// Resource is a kind of object in the API.
type Resource[T any] struct {
	Kind       string
	apiVersion string
	plural     string
	meta       func(*T) *Meta
	namespaced bool
	// Namespace and Fields restrict a list; empty: all.
	Namespace, Fields string
	optional          bool // older servers lack it
}

// The resources.
var (
	Pods            = resource[Pod]("Pod", "v1", "pods", true)
	Services        = resource[Service]("Service", "v1", "services", true)
	Secrets         = resource[Secret]("Secret", "v1", "secrets", true)
	ConfigMaps      = resource[ConfigMap]("ConfigMap", "v1", "configmaps", true)
	Namespaces      = resource[Plain]("Namespace", "v1", "namespaces", false)
	Nodes           = resource[Plain]("Node", "v1", "nodes", false)
	EndpointSlices  = resource[EndpointSlice]("EndpointSlice", "discovery.k8s.io/v1", "endpointslices", true)
	NetworkPolicies = resource[NetworkPolicy]("NetworkPolicy", networking, "networkpolicies", true)
	Ingresses       = resource[Ingress]("Ingress", networking, "ingresses", true)
	IngressClasses  = resource[IngressClass]("IngressClass", networking, "ingressclasses", false)
	ServiceCIDRs    = Resource[ServiceCIDR]{Kind: "ServiceCIDR", apiVersion: networking, plural: "servicecidrs",
		meta: (*ServiceCIDR).meta, optional: true} // since 1.33
)

const networking = "networking.k8s.io/v1"

func resource[T any, P interface {
	*T
	meta() *Meta
}](kind, apiVersion, plural string, namespaced bool) Resource[T] {
	return Resource[T]{Kind: kind, apiVersion: apiVersion, plural: plural, namespaced: namespaced,
		meta: func(x *T) *Meta { return P(x).meta() }}
}

// Where returns the resource with a restriction of its lists.
func (r Resource[T]) Where(namespace, fields string) Resource[T] {
	r.Namespace = namespace
	r.Fields = fields
	return r
}

// Reference names an object of the resource.
func (r Resource[T]) Reference(m *Meta) Reference {
	return Reference{APIVersion: r.apiVersion, Kind: r.Kind, Namespace: m.Namespace, Name: m.Name, UID: m.UID}
}

func (r Resource[T]) path(namespace string) string {
	path := "/api/" + r.apiVersion
	if strings.Contains(r.apiVersion, "/") {
		path = "/apis/" + r.apiVersion
	}
	if r.namespaced && namespace != "" {
		path += "/namespaces/" + namespace
	}
	return path + "/" + r.plural
}

// The objects below are read only, and shared once they are in a Cache. encoding/json matches their fields to the API's
// names without regard to case. Addresses stay text, so that a bad one fails only its own object.

// Meta is what all objects have.
type Meta struct {
	Name, Namespace, UID, ResourceVersion string
	Labels, Annotations                   map[string]string
	CreationTimestamp, DeletionTimestamp  string // RFC 3339 in UTC, so they sort as text
}

func (m *Meta) meta() *Meta { return m }

// Key returns NAMESPACE/NAME, or NAME for an object without a namespace.
func (m *Meta) Key() string {
	if m.Namespace == "" {
		return m.Name
	}
	return m.Namespace + "/" + m.Name
}

// Plain is an object of which only the metadata matter.
type Plain struct {
	Meta `json:"metadata"`
}

// Pod is a pod.
type Pod struct {
	Meta `json:"metadata"`
	Spec struct {
		HostNetwork                bool
		Containers, InitContainers []Container
	}
	Status struct {
		Phase      string
		HostIP     string
		PodIPs     []struct{ IP string }
		Conditions []struct{ Type, Status string }
	}
}

// Container is one of a pod.
type Container struct {
	Command, Args []string
	RestartPolicy string // Always makes an init container a sidecar
	Ports         []struct {
		Name, Protocol string
		ContainerPort  int32
	}
}

// Service is a Service.
type Service struct {
	Meta `json:"metadata"`
	Spec struct {
		Type, ExternalName                                                string
		ClusterIPs, ExternalIPs, IPFamilies, LoadBalancerSourceRanges     []string
		Ports                                                             []ServicePort
		Selector                                                          map[string]string
		LoadBalancerIP, LoadBalancerClass                                 string
		InternalTrafficPolicy, ExternalTrafficPolicy, TrafficDistribution string
		HealthCheckNodePort                                               int32
		SessionAffinity                                                   string
		SessionAffinityConfig                                             struct {
			ClientIP struct{ TimeoutSeconds int32 }
		}
	}
	Status Status
}

// ServicePort is a port of a Service.
type ServicePort struct {
	Name, Protocol string
	Port, NodePort int32
	TargetPort     NumberOrName
}

// NumberOrName is a port. The zero value is none.
type NumberOrName struct {
	Number int32
	Name   string
}

// UnmarshalJSON implements json.Unmarshaler.
func (p *NumberOrName) UnmarshalJSON(text []byte) error {
	if len(text) > 0 && text[0] == '"' {
		return json.Unmarshal(text, &p.Name)
	}
	return json.Unmarshal(text, &p.Number)
}

// Status is that of a Service or an Ingress.
type Status struct {
	LoadBalancer struct {
		Ingress []StatusAddress `json:"ingress"`
	} `json:"loadBalancer"`
}

// StatusAddress is an address in a Status.
type StatusAddress struct {
	IP       string `json:"ip,omitempty"`
	Hostname string `json:"hostname,omitempty"`
	IPMode   string `json:"ipMode,omitempty"` // Proxy: packets for it must leave the cluster
}

// EndpointSlice has some endpoints of a Service.
type EndpointSlice struct {
	Meta        `json:"metadata"`
	AddressType string
	Ports       []struct {
		Name, Protocol string
		Port           int32
	}
	Endpoints []struct {
		Addresses  []string
		Hostname   string
		Conditions struct{ Ready, Serving, Terminating *bool }
		TargetRef  struct{ Kind string }
	}
}

// ServiceCIDR has ranges of ClusterIPs.
type ServiceCIDR struct {
	Meta `json:"metadata"`
	Spec struct{ CIDRs []string }
}

// ConfigMap is a ConfigMap.
type ConfigMap struct {
	Meta `json:"metadata"`
	Data map[string]string
}

// Secret is a Secret.
type Secret struct {
	Meta `json:"metadata"`
	Data map[string][]byte
}

// NetworkPolicy is a NetworkPolicy.
type NetworkPolicy struct {
	Meta `json:"metadata"`
	Spec struct {
		PodSelector     Selector
		PolicyTypes     []string
		Ingress, Egress []PolicyRule
	}
}

// PolicyRule has From in an ingress rule, and To in an egress rule.
type PolicyRule struct {
	From, To []PolicyPeer
	Ports    []struct {
		Protocol string
		Port     NumberOrName
		EndPort  int32
	}
}

// PolicyPeer is a peer of a rule.
type PolicyPeer struct {
	PodSelector, NamespaceSelector *Selector
	IPBlock                        *struct {
		CIDR   string
		Except []string
	}
}

// Selector selects objects by their labels. The zero value selects all.
type Selector struct {
	MatchLabels      map[string]string
	MatchExpressions []struct {
		Key, Operator string
		Values        []string
	}
}

// IngressClass names the controller of some Ingresses.
type IngressClass struct {
	Meta `json:"metadata"`
	Spec struct{ Controller string }
}

// Ingress is an Ingress.
type Ingress struct {
	Meta `json:"metadata"`
	Spec struct {
		IngressClassName string
		DefaultBackend   *IngressBackend
		TLS              []struct {
			Hosts      []string
			SecretName string
		}
		Rules []struct {
			Host string
			HTTP struct{ Paths []IngressPath }
		}
	}
	Status Status
}

// IngressPath is a path of a rule.
type IngressPath struct {
	Path, PathType string
	Backend        IngressBackend
}

// IngressBackend is where requests go. Service is nil for a backend of another kind.
type IngressBackend struct {
	Service *ServiceBackend
}

// ServiceBackend is a port of a Service in the Ingress's namespace.
type ServiceBackend struct {
	Name string
	Port struct {
		Name   string
		Number int32
	}
}
