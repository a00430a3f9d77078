package kubernetes

import "strings"

// ObjectName is that of nodenet's ServiceAccount, token, roles, IngressClass and ConfigMap.
const ObjectName = "nodenet"

// The keys of the ConfigMap kube-system/nodenet.
const (
	settingPool      = "pool"          // addresses for LoadBalancers
	settingNamedPool = "pool."         // followed by a name: addresses for those that ask for them
	settingRanges    = "serviceRanges" // of ClusterIPs, for an API server without ServiceCIDRs
	settingResync    = "resync"        // the next epoch, to start again from the API's objects
)

// listOf splits a setting at blanks and commas.
func listOf(setting string) []string { return strings.Fields(strings.ReplaceAll(setting, ",", " ")) }
