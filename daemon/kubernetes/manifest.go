package kubernetes

import (
	_ "embed"
	"fmt"
	"slices"
	"strings"

	"nodenet/daemon/kubernetes/balancer"
	"nodenet/daemon/kubernetes/ingress"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/spec/word"
)

//go:embed manifest.yaml
var manifest string

// poolManifest is left out without a pool, because `kubectl apply` would delete an earlier one.
const poolManifest = `---
apiVersion: v1
kind: ConfigMap
metadata: {name: nodenet, namespace: kube-system}
data:
  %s: %q
`

const classManifest = `---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: %q}
spec: {controller: %s}
`

// ManifestOptions are the flags of `kubernetes manifest`. The zero value adds nothing.
type ManifestOptions struct {
	Pool           []string // addresses for LoadBalancers, as ParsePool reads them
	Classes        []string // IngressClasses beside ObjectName
	PrivateClasses []string
}

// Manifest returns what nodenet needs in Kubernetes. An error begins with the flag at fault.
func Manifest(o ManifestOptions) (string, error) {
	if err := o.Validate(); err != nil {
		return "", err
	}
	text := manifest
	for _, name := range slices.Compact(mirror.Sorted(o.Classes)) {
		if name != mirror.ObjectName {
			text += fmt.Sprintf(classManifest, name, ingress.Controller)
		}
	}
	for _, name := range slices.Compact(mirror.Sorted(o.PrivateClasses)) {
		text += fmt.Sprintf(classManifest, name, ingress.PrivateController)
	}
	if len(o.Pool) > 0 {
		text += fmt.Sprintf(poolManifest, mirror.SettingPool, strings.Join(o.Pool, " "))
	}
	return text, nil
}

// Validate returns an error that begins with the flag at fault.
func (o *ManifestOptions) Validate() error {
	for _, text := range o.Pool {
		if _, err := balancer.ParsePool(text); err != nil {
			return fmt.Errorf("--pool %w", err)
		}
	}
	for _, name := range o.Classes {
		if err := checkClassName(name); err != nil {
			return fmt.Errorf("--ingress-class %w", err)
		}
	}
	for _, name := range o.PrivateClasses {
		if err := checkClassName(name); err != nil {
			return fmt.Errorf("--private-ingress-class %w", err)
		}
		if name == mirror.ObjectName || slices.Contains(o.Classes, name) {
			return fmt.Errorf("--private-ingress-class %s: that class is public, choose another name", name)
		}
	}
	return nil
}

// maxObjectName is the length of a DNS subdomain, which most names in Kubernetes must be.
const maxObjectName = 253

func checkClassName(name string) error {
	invalid := func(label string) bool { return !word.IsLabel(label) }
	if len(name) > maxObjectName || slices.ContainsFunc(strings.Split(name, "."), invalid) {
		return fmt.Errorf("%s: not the name of an IngressClass, see `kubectl get ingressclass`", word.Shown(name))
	}
	return nil
}
