// Package hcloud is a mock of the parts of Hetzner Cloud's API that packaging/providers/hetzner uses. Paths, fields and
// statuses follow the OpenAPI description in github.com/MaximilianKoestler/hcloud-openapi.
package hcloud

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"sync"
)

// Token is the only valid one.
const Token = "mock-token-5c1e7d90b3"

// State is a project with the private network 1, in which server i has the address Gateway(i).
type State struct {
	FloatingIPs []string       // their IDs count from 1
	Holders     map[string]int // servers by floating IP, or by the destination of a route
	Requests    int
	Changes     int

	Remaining     int  // requests until the rate limit is used up
	Conflicts     int  // so many changes meet another client's
	FailedActions int  // so many actions are accepted, and then fail
	MustUnassign  bool // an assigned floating IP is refused
}

// Gateway returns the private address of a server, which is that of the lab's node.
func Gateway(server int) string { return fmt.Sprint("192.168.1.", 10+server) }

// Settings returns the program's settings on a server.
func Settings(url string, server int) string {
	return fmt.Sprintf("HCLOUD_ENDPOINT=%s/v1\nHCLOUD_SERVER_ID=%d\nHCLOUD_NETWORK=1\nHCLOUD_TOKEN=%s\n", url, server, Token)
}

// Mock is the API. It is safe for concurrent use.
type Mock struct {
	mu      sync.Mutex
	state   State
	mux     http.ServeMux
	actions []action
	changed func(target string, server int)
}

// action runs until it is first polled, and locks its resource until then.
type action struct {
	command, resource, status string
	target                    string
	server                    int
}

// New returns a mock that calls changed for each finished change. Server 0 is none.
func New(changed func(target string, server int), floatingIPs ...string) *Mock {
	m := &Mock{state: State{FloatingIPs: floatingIPs, Holders: map[string]int{}, Remaining: 3600}, changed: changed}
	m.mux.HandleFunc("GET /v1/floating_ips", m.list)
	m.mux.HandleFunc("POST /v1/floating_ips/{id}/actions/{command}", m.assign)
	m.mux.HandleFunc("GET /v1/networks/1", m.network)
	m.mux.HandleFunc("POST /v1/networks/1/actions/{command}", m.route)
	m.mux.HandleFunc("GET /v1/actions/{id}", m.poll)
	m.mux.HandleFunc("GET /v1/servers/{id}", func(w http.ResponseWriter, r *http.Request) {
		_, _ = fmt.Fprintf(w, `{"server":{"private_net":[{"network":2,"ip":"10.9.0.2"},{"network":1,"ip":%q}]}}`,
			Gateway(number(r.PathValue("id"))))
	})
	return m
}

// With reads or changes the state.
func (m *Mock) With(do func(*State)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	do(&m.state)
}

func (m *Mock) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	m.With(func(s *State) {
		s.Requests++
		switch auth := r.Header.Get("Authorization"); {
		case auth != "Bearer "+Token: // unlike the real API it quotes the token, as a proxy might
			refuse(w, http.StatusUnauthorized, "unauthorized", "unable to authenticate "+auth)
		case s.Remaining == 0:
			refuse(w, http.StatusTooManyRequests, "rate_limit_exceeded", "limit of 3600 requests per hour reached")
		case r.Method == http.MethodPost && r.Header.Get("Content-Type") != "application/json":
			refuse(w, http.StatusBadRequest, "json_error", "not JSON")
		default:
			s.Remaining--
			m.mux.ServeHTTP(w, r)
		}
	})
}

func refuse(w http.ResponseWriter, status int, code, message string) {
	w.WriteHeader(status)
	_, _ = fmt.Fprintf(w, `{"error":{"code":%q,"message":%q}}`, code, message)
}

func number(s string) int {
	n, _ := strconv.Atoi(s)
	return n
}

func nullable(n int) string {
	if n == 0 {
		return "null"
	}
	return strconv.Itoa(n)
}

func (m *Mock) list(w http.ResponseWriter, r *http.Request) {
	page, size := max(1, number(r.FormValue("page"))), min(50, cmp.Or(number(r.FormValue("per_page")), 25))
	var items []string
	next := 0
	for i, ip := range m.state.FloatingIPs {
		switch i/size + 1 {
		case page:
			items = append(items, fmt.Sprintf(`{"id":%d,"ip":%q,"server":%s}`, i+1, ip, nullable(m.state.Holders[ip])))
		case page + 1:
			next = page + 1
		}
	}
	_, _ = fmt.Fprintf(w, `{"floating_ips":[%s],"meta":{"pagination":{"next_page":%s}}}`, strings.Join(items, ","),
		nullable(next))
}

func (m *Mock) assign(w http.ResponseWriter, r *http.Request) {
	var body struct{ Server int }
	ip, command := m.state.FloatingIPs[number(r.PathValue("id"))-1], r.PathValue("command")
	switch err := json.NewDecoder(r.Body).Decode(&body); {
	case command != "unassign" && (command != "assign" || err != nil || body.Server == 0):
		refuse(w, http.StatusUnprocessableEntity, "invalid_input", "invalid input in field server")
	case m.busy(ip):
		refuse(w, http.StatusLocked, "locked", "an action is running")
	case command == "assign" && m.state.MustUnassign && m.state.Holders[ip] != 0:
		refuse(w, http.StatusUnprocessableEntity, "floating_ip_assigned", "already assigned")
	default:
		m.begin(w, action{command: command + "_floating_ip", resource: ip, target: ip, server: body.Server})
	}
}

func (m *Mock) network(w http.ResponseWriter, _ *http.Request) {
	var items []string
	for target, server := range m.state.Holders {
		if p, _ := netip.ParsePrefix(target); p.Addr().Is4() && server != 0 {
			items = append(items, fmt.Sprintf(`{"destination":%q,"gateway":%q}`, target, Gateway(server)))
		}
	}
	_, _ = fmt.Fprintf(w, `{"network":{"routes":[%s]}}`, strings.Join(items, ","))
}

func (m *Mock) route(w http.ResponseWriter, r *http.Request) {
	var body struct {
		Destination netip.Prefix
		Gateway     netip.Addr
	}
	err := json.NewDecoder(r.Body).Decode(&body)
	a := action{command: r.PathValue("command"), resource: "network", target: body.Destination.String()}
	switch holder := m.state.Holders[a.target]; {
	case err != nil || !body.Destination.Addr().IsPrivate() || !body.Gateway.Is4():
		refuse(w, http.StatusUnprocessableEntity, "invalid_input", "not a private IPv4 route")
	case m.busy(a.resource):
		refuse(w, http.StatusConflict, "conflict", "the network is being changed")
	case a.command == "add_route" && holder == 0:
		a.server = int(body.Gateway.As4()[3]) - 10
		m.begin(w, a)
	case a.command == "delete_route" && Gateway(holder) == body.Gateway.String():
		m.begin(w, a)
	default:
		refuse(w, http.StatusUnprocessableEntity, "invalid_input", "the route overlaps another, or does not exist")
	}
}

// busy reports whether a change collides with another one, which then finishes.
func (m *Mock) busy(resource string) bool {
	for i := range m.actions {
		if a := &m.actions[i]; a.resource == resource && a.status == "running" {
			m.finish(a)
			return true
		}
	}
	conflicts := m.state.Conflicts
	m.state.Conflicts = max(0, conflicts-1)
	return conflicts > 0
}

func (m *Mock) begin(w http.ResponseWriter, a action) {
	a.status = "running"
	m.actions = append(m.actions, a)
	w.WriteHeader(http.StatusCreated)
	m.show(w, len(m.actions))
}

func (m *Mock) poll(w http.ResponseWriter, r *http.Request) {
	id := number(r.PathValue("id"))
	m.finish(&m.actions[id-1])
	m.show(w, id)
}

func (m *Mock) finish(a *action) {
	switch s := &m.state; {
	case a.status != "running":
	case s.FailedActions > 0:
		a.status, s.FailedActions = "error", s.FailedActions-1
	default:
		a.status, s.Holders[a.target], s.Changes = "success", a.server, s.Changes+1
		m.changed(a.target, a.server)
	}
}

func (m *Mock) show(w http.ResponseWriter, id int) {
	a, failure := m.actions[id-1], "null"
	if a.status == "error" {
		failure = `{"code":"action_failed","message":"Action failed"}`
	}
	_, _ = fmt.Fprintf(w, `{"action":{"id":%d,"command":%q,"status":%q,"error":%s}}`, id, a.command, a.status, failure)
}
