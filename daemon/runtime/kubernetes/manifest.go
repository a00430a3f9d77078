package kubernetes

import (
	_ "embed"
	"fmt"
	"strings"
)

// ObjectName is that of nodenet's ServiceAccount, token, roles, IngressClass and ConfigMap.
const ObjectName = "nodenet"

//go:embed manifest.yaml
var manifest string

// Manifest returns what nodenet needs in Kubernetes. pool has the addresses for LoadBalancers, as ParsePool reads them.
func Manifest(pool []string) (string, error) {
	for _, text := range pool {
		if _, err := ParsePool(text); err != nil {
			return "", err
		}
	}
	if len(pool) == 0 {
		return manifest, nil
	}
	return manifest + fmt.Sprintf("data:\n  %s: %q\n", settingPool, strings.Join(pool, " ")), nil
}
