package openapi

import (
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"

	"nodenet/api"
)

var (
	text    = openapi3.NewStringSchema
	boolean = openapi3.NewBoolSchema
)

func unsigned() *openapi3.Schema { return openapi3.NewInt64Schema().WithMin(0) }

// placeholders describe the values of query parameters in the table of routes.
var placeholders = map[string]struct {
	schema      *openapi3.Schema
	description string
}{
	"ADDRESS":           {text(), "An IP address."},
	"ADDRESS:PORT":      {text(), "ADDRESS:PORT, with an IPv6 address in brackets."},
	"[NETWORK/]ADDRESS": {text(), "ADDRESS or NETWORK/ADDRESS."},
	"ALL_NODES":         {boolean(), "Sum the counters of all live nodes."},
	"ALL_OBJECTS":       {boolean(), "Include the published ports, weights and devices that belong to no file."},
	"CLIENT":            {text(), "The client, as for `nodectl explain --from`. Default: this node."},
	"COUNT":             {boolean(), "With `false`, do not ask the other nodes for their connection counts."},
	"CONVERGED":         {boolean(), "Wait until all live nodes have this node's current cluster state."},
	"CURSOR":            {text(), "Only events after this cursor, from an earlier response of the same node."},
	"END":               {text(), "An IP address, or NAME.NAMESPACE of a workload or a service."},
	"EVENT":             {text(), "Only events of this kind: `" + strings.Join(api.EventKinds(), "`, `") + "`."},
	"HOST_PORT":         {text(), "[HOSTADDR:]PORT[-LAST]/PROTO, such as 8080/tcp or [::1]:53/udp."},
	"ID":                {text(), "The ID of the object."},
	"JSON":              {text(), "The body of the forwarded request."},
	"KIND":              {text(), "The kind of the target, such as " + strings.Join(api.TrailKinds, ", ") + "."},
	"LAN":               {text(), "The name of a network, a prefix, or an address in one."},
	"LIMIT":             {unsigned(), "Only this many of the newest events."},
	"MACHINE":           {text(), "The ID, name, host name, MAC or address of a machine."},
	"METHOD":            {text().WithEnum("GET", "POST"), "The method of the forwarded request. Default: GET."},
	"NAME":              {text(), "The name of the object."},
	"NAME.NAMESPACE":    {text(), "NAME.NAMESPACE, such as web.default."},
	"NODE":              {text(), "The name or ID of a node."},
	"PATH":              {text(), "The path and query of the forwarded request."},
	"PORT":              {unsigned().WithMin(1).WithMax(65535), "The destination port."},
	"PREFIX[@NODE]":     {text(), "PREFIX, or PREFIX@NODE for a rule of one node."},
	"PROTOCOL":          {text().WithEnum("tcp", "udp", "sctp"), "The transport protocol."},
	"QUORUM": {text().WithEnum(api.QuorumMajority, api.QuorumAll),
		"Wait until these nodes have stored this node's current cluster state. Nodes that are down count too."},
	"RECORD": {text(), "A name, for all its records, or NAME TYPE TARGET for one address or text. " +
		"Above 512 bytes, TARGET is its SHA-256 in hex."},
	"REVISION":    {unsigned(), "Wait until this node has applied this revision."},
	"ROUTE":       {text(), "HOST, HOST/PATH or /PATH. An exact path ends in $."},
	"ROWS":        {unsigned().WithMax(api.MaxDNSStatsRows), "The number of top names and clients. Default: 10."},
	"SLOT":        {unsigned(), "Selects the backend, modulo the number of backends."},
	"SETTINGS":    {text(), "The protections that the change may remove, such as user or source, separated by commas."},
	"SOURCE":      {text(), "Only this source: internet, lan, device, a device or interface name, or an address."},
	"SERVICE":     {text(), "A service, as NAME or NAME.NAMESPACE. Default: all that routes use."},
	"TARGET":      {text(), "An IP address, a DNS name or the name of an object."},
	"TARGET:PORT": {text(), "A URL or TARGET:PORT[/PROTOCOL], such as web:80 or dns:53/udp."},
	"TEXT":        {text(), "Only events with this in their subject, text, node, user or command, ignoring case."},
	"TIME":        {openapi3.NewDateTimeSchema(), "Only events since this time."},
	"TIMEOUT":     {text(), "A duration such as 30s, at most 1h."},
	"URL":         {text(), "The URL of the request."},
	"WAIT":        {text(), "With after: how long to wait for an event, at most 20s."},
}

func parameters(t *testing.T, r Route) (list openapi3.Parameters) {
	_, query, found := strings.Cut(r.Target, "?")
	if !found {
		return nil
	}
	for pair := range strings.SplitSeq(query, "&") {
		name, value, _ := strings.Cut(pair, "=")
		p, ok := placeholders[value]
		if !ok {
			t.Fatalf("%s: describe %s in test/repo/openapi/parameters.go", r.Key(), value)
		}
		list = append(list, &openapi3.ParameterRef{Value: openapi3.NewQueryParameter(strings.Trim(name, "[]")).
			WithRequired(name[0] != '[').WithSchema(p.schema).WithDescription(p.description)})
	}
	return list
}
