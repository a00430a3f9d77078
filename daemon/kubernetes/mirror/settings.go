package mirror

import (
	"fmt"
	"strings"

	"nodenet/daemon/kubernetes/kubeapi"
)

// ObjectName is that of nodenet's ServiceAccount, token, roles, IngressClass and ConfigMap.
const ObjectName = "nodenet"

// The keys of the ConfigMap kube-system/nodenet.
const (
	SettingPool        = "pool"               // addresses for LoadBalancers
	SettingNamedPool   = "pool."              // followed by a name: addresses for those that ask for them
	SettingRanges      = "serviceRanges"      // of ClusterIPs, for an API server without ServiceCIDRs
	SettingCertificate = "defaultCertificate" // NAMESPACE/SECRET..., for host names without a certificate of their own
	SettingResync      = "resync"             // the next epoch, to start again from the API's objects
)

// ListOf splits a setting at blanks and commas.
func ListOf(setting string) []string { return strings.Fields(strings.ReplaceAll(setting, ",", " ")) }

// PatchSettings returns the commands that change a setting, for a piece of advice.
func PatchSettings(key, value string) string {
	return fmt.Sprintf("`kubectl -n %s patch configmap %s -p '{\"data\":{%q:%q}}'`, after "+
		"`kubectl -n %[1]s create configmap %[2]s` if that is missing", kubeapi.SystemNamespace, ObjectName, key, value)
}
