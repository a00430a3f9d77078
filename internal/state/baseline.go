package state

import (
	"slices"
	"strings"
)

// baselineFeatures are the features of release.Baseline. This version always uses them, but a node of that release
// does so only while all members list them.
var baselineFeatures = strings.Fields(`
	empty-selector encryption device-grants site-backends backend-site declared-backend-site node-drain
	drain-deadline shutdown-drain odd-paths rate-limit rate-burst cors certificate-names redirect backend-tls
	forward-auth auth-namespace apr1 string-prefix route-regexps named-routes acme-wildcard dhcp-options
	masquerade-except dhcp-relay dhcp-dns-address dhcp-dns-address6 dhcp-guest cloud-provider lan-resolvers
	dhcp-ipv6 closed trust-rules pins private-routes static-addresses name-types dhcp-local-domain file-weights
	file-ports publish-ipv6 auto-uplink dns-upstreams dns-groups dns-blocklists dns-rules dns-log dns-rule-patterns
	dns-list-syntax dns-schedules dns-options machines dns-address6 name-underscores web-ui web-ui-logouts
	kubernetes ingress-policies kubernetes-ingress-rules kubernetes-shared-addresses kubernetes-boundary pass-on
	whole-objects compaction floating-fitness placement shared-outages lan-peers cluster-lan-peers relayed-replies
	events vm-moves`)

// baselineMark is the feature that the baseline gained last.
const baselineMark = "kubernetes-boundary"

// BeforeBaseline reports whether a node with these features runs a release before the baseline.
func BeforeBaseline(features []string) bool { return !slices.Contains(features, baselineMark) }
