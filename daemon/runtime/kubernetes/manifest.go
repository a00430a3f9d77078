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

// poolManifest is left out without a pool, because `kubectl apply` would delete an earlier one.
const poolManifest = `---
apiVersion: v1
kind: ConfigMap
metadata: {name: nodenet, namespace: kube-system}
data:
  %s: %q
`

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
	return manifest + fmt.Sprintf(poolManifest, settingPool, strings.Join(pool, " ")), nil
}
