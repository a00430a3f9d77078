package surface

// inJSON begins a line about a command's output or an answer of the control socket.
const inJSON = `(json|answer) [^:]+: \S*`

// contradictions has the lines of a release that a later release has in another form, as regular
// expressions. The later form stays. CHANGELOG.md lists them for operators.
var contradictions = map[string][]string{
	"91ffd3da": {
		// Moments and durations were numbers.
		inJSON + `\.(created|expires|granted|saved|since|staleSince|started|until|written) number`,
		inJSON + `\.latency\.(max|p50|p90|p99) number`,
		`go api\.\w+\.(Created|Expires|Granted|Quarantine|Since|StaleSince|Started|Until|Written) int64`,
		`go api\.Peer\.(Flapping|LastSync|Skew) int64`,
		`go api\.DNSLatency\.(Max|P50|P90|P99) float64`,

		// Ports and checks were strings or numbers.
		inJSON + `\.(ports string|ports\[\] string|ports\[\] number|check string)`,
		`go api\.(Endpoint|Ring|ServiceBackend)\.Ports .*`,

		// These printed a list of strings.
		`json (cleanup|cni install): \[\] string`,
		// The keys were Go's field names. Decoders that ignore case would take them for today's.
		`json check: \.[A-Z].*`,

		// These succeeded.
		`exit (detach nosuch|detach --id nosuch|endpoints --node nosuch): 0`,

		// These have another type.
		`go api\.(AttachRequest\.Publish|Attachment\.Addr|BackendChange\.Backend|Client\.Wait|PolicyPeer\.Prefix) .*`,
		`go api\.(Service\.Probe|Service\.ServiceSettings|NetworkDef\.RangeStart|NetworkDef\.RangeEnd) .*`,
		// The fields of these are in embedded structs.
		`literal api\.(AttachRequest|Attachment|Policy|Service)\.\w+`,
		`literal api\.(DNS\w+\.\w*(Micros|Millis)|NetworkDef\.Range\w+|NetworkStatus\.VNI|Peer\.RTTMicro)`,
	},
}
