package mirror

import "strings"

// ObjectName is that of nodenet's ServiceAccount, token, roles, IngressClass and ConfigMap.
const ObjectName = "nodenet"

// The keys of the ConfigMap kube-system/nodenet.
const (
	SettingPool      = "pool"          // addresses for LoadBalancers
	SettingNamedPool = "pool."         // followed by a name: addresses for those that ask for them
	SettingRanges    = "serviceRanges" // of ClusterIPs, for an API server without ServiceCIDRs
	SettingResync    = "resync"        // the next epoch, to start again from the API's objects
)

// ListOf splits a setting at blanks and commas.
func ListOf(setting string) []string { return strings.Fields(strings.ReplaceAll(setting, ",", " ")) }
