package node_test

import (
	"flag"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/api"
	"nodenet/daemon/node"
	"nodenet/internal/control"
	"nodenet/test/surface/sample"
)

var update = flag.Bool("update", false, "write the tables of "+routesPage+" anew")

const (
	routesPage = "../../docs/control-socket.md"
	madeBelow  = "-update -->\n"
	tableHead  = "| Route | Purpose | Body | Answer | Who | Forwarded |\n|---|---|---|---|---|---|\n"
)

// purposes has what the table of routes cannot tell: headings, and lines of "METHOD PATH[?PARAMETERS] purpose".
const purposes = `
# This node and the cluster
GET /v1/status The node with its peers, networks, services and problems
GET /v1/summary The status in short
GET /v1/status/all The summary of every node
GET /v1/doctor Run this node's checks, which connect to each service
GET /v1/doctor/passive The same without those connections, for polling
GET /v1/doctor/all Run the checks of every node
GET /v1/forward?node=NAME&method=GET&path=PATH&body=JSON Ask another node; the answer is that of the path
GET /v1/peers The other nodes, and the ways to them
GET /v1/conflicts Records that contradict each other
GET /v1/wait?revision=N&converged=true&for=majority&timeout=30s Wait until changes have arrived; a stream, one answer a line
GET /v1/events?since=TIME&kind=KIND&about=TEXT&limit=N&after=CURSOR&wait=10s The cluster's recent history
GET /v1/trail?to=TARGET&kind=KIND Explain an address, a name or an object
GET /v1/trail/connection?from=CLIENT&to=TARGET:PORT Find out why a connection fails
GET /v1/node/drain?node=NAME What a drained node still does
POST /v1/node/drain Drain a node, or undo that
POST /v1/node/forget Remove a node that is gone
GET /v1/node/evicted The nodes that are shut out
DELETE /v1/node/evicted?key=NODE Let a node in again
POST /v1/leave Leave the cluster, and stop the daemon
POST /v1/confirm Keep network cards as uplinks
# The cluster in a file
POST /v1/apply Make all changes of a file, or none
POST /v1/diff List those changes without making them
GET /v1/export What the cluster stores by command
POST /v1/snapshot Take a snapshot
# Secrets
GET /v1/token The tokens that were issued, without their secret part
POST /v1/token Issue a token for joining
DELETE /v1/token?key=ID Revoke a token
GET /v1/secret How far a change of the cluster's secret has got
POST /v1/secret/rotate Change the cluster's secret; a stream, one answer a line
GET /v1/trust The rules for trusted clients, and this node's subnets
POST /v1/trust Trust or deny a prefix
DELETE /v1/trust?key=PREFIX[@NODE] Remove such a rule
POST /v1/trust/mode Close or open the cluster
GET /v1/exposure?from=SOURCE The targets that outside clients reach on this node
GET /v1/exposure/all?from=SOURCE The same for every node
GET /v1/encryption Whether traffic between nodes is encrypted
POST /v1/encryption Switch encryption; a stream, one answer a line
# Networks and addresses
GET /v1/networks List the networks
POST /v1/networks Add a network
DELETE /v1/networks?key=NAME Remove a network
GET /v1/ipam Which node owns which addresses
GET /v1/ipam/explain?addr=ADDRESS Who owns and uses an address
GET /v1/leases List the DHCP leases
DELETE /v1/leases?key=[NETWORK/]ADDRESS End a lease
POST /v1/leases/import Take over the leases and reservations of another DHCP server
POST /v1/leases/diff List what that would change
GET /v1/reserved List the reserved addresses
POST /v1/reserved Reserve an address
DELETE /v1/reserved?key=[NETWORK/]ADDRESS End a reservation
GET /v1/routes This node's routes to other nodes
GET /v1/links This node's bridges and tunnels
GET /v1/fdb This node's forwarding entries
# Workloads and devices
GET /v1/endpoints List the workloads of all nodes
POST /v1/attach Connect a workload
POST /v1/allocate An older name of attach
POST /v1/detach Disconnect a workload
POST /v1/check Compare a workload's interfaces with the kernel
POST /v1/adopt Connect running containers
GET /v1/devices List the devices
POST /v1/devices Add a device
DELETE /v1/devices?key=NAME Cut a device off
# Services and policies
GET /v1/services List the services
GET /v1/service?name=NAME.NAMESPACE One service; for admins with the connections of its backends
POST /v1/services Add a service
DELETE /v1/services?key=NAME.NAMESPACE Remove a service
POST /v1/backends Add or remove a backend
POST /v1/admin Weight or drain a backend
GET /v1/traffic?all=true Connections and packets of each service
GET /v1/publishes List the published ports
POST /v1/publishes Publish a port
DELETE /v1/publishes?key=KEY Close a published port
POST /v1/handover Use ports that another program had
GET /v1/policies List the policies
POST /v1/policies Add a policy
DELETE /v1/policies?key=NAME.NAMESPACE Remove a policy
GET /v1/policies/test?from=END&to=END&port=N&protocol=tcp Whether policies allow a connection
GET /v1/lb/dump This node's rules in the kernel
GET /v1/lb/trace?from=ADDRESS&to=ADDRESS:PORT&protocol=tcp&slot=N What those rules do with a packet
GET /v1/firewall The other firewalls of this machine
POST /v1/firewall Add nodenet's rules to them, or remove those
# The web entry
GET /v1/ingress List the web routes
POST /v1/ingress Add a web route
DELETE /v1/ingress?key=ROUTE Remove a web route
GET /v1/ingress/trace?url=URL Where a request would go
GET /v1/ingress/certificates List the certificates
GET /v1/ingress/ca The cluster's own certificate authority
POST /v1/ingress/ca Make a new authority
# DNS
GET /v1/names List the names that were added
POST /v1/names Add a name
DELETE /v1/names?key=NAME Remove a name
POST /v1/dns/query Ask this node's DNS server
POST /v1/dns/trace The same, with the steps to the answer
POST /v1/dns/wait Wait until a name has an answer
POST /v1/dns/top Measure who asks for what
`

// The page lists the routes that the daemon serves, and who may use them is what their handlers say.
func TestPageOfRoutes(t *testing.T) {
	left, forwarded := node.RoutesOfTestNode(t)
	types := sample.Routes()
	var made strings.Builder
	for line := range strings.Lines(strings.TrimSpace(purposes)) {
		method, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		if method == "#" {
			fmt.Fprintf(&made, "\n### %s\n\n%s", rest, tableHead)
			continue
		}
		target, purpose, _ := strings.Cut(rest, " ")
		path, _, _ := strings.Cut(target, "?")
		route := method + " " + path
		if left[route] == nil || types[route].Answer == nil {
			t.Fatalf("%s is described twice, is not served, or is not in package sample", route)
		}
		passed := ""
		if forwarded[route] != nil {
			passed = "yes"
		}
		answer := typeName(types[route].Answer)
		if path == api.PathForward {
			answer = ""
		}
		fmt.Fprintf(&made, "| `%s %s` | %s | %s | %s | %s | %s |\n", method, target, purpose,
			typeName(types[route].Request), answer, whoMay(left, method, path), passed)
		delete(left, route)
	}
	for route := range left {
		t.Errorf("%s: add a line to purposes", route)
	}

	page, err := os.ReadFile(routesPage)
	prose, tables, found := strings.Cut(string(page), madeBelow)
	if err != nil || !found {
		t.Fatalf("%s has no line that ends in %q: %v", routesPage, madeBelow, err)
	}
	if *update {
		if err := os.WriteFile(routesPage, []byte(prose+madeBelow+made.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if diff := cmp.Diff(tables, made.String()); diff != "" {
		t.Errorf("%s is out of date: run this test with -update\n%s", routesPage, diff)
	}
}

func typeName(v any) string {
	if v == nil {
		return ""
	}
	return "`" + strings.ReplaceAll(reflect.TypeOf(v).String(), "api.Empty", "{}") + "`"
}

// whoMay tries a route without credentials.
func whoMay(routes control.Routes, method, path string) string {
	if path == api.PathDoctor || path == api.PathDoctorPassive { // it would try out this machine's kernel
		return "all"
	}
	w := httptest.NewRecorder()
	routes[method+" "+path](w, httptest.NewRequest(method, path, strings.NewReader("{}")))
	if w.Code == http.StatusForbidden {
		return "admin"
	}
	return "all"
}
