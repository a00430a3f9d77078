// Package nomad makes the service blocks of Nomad's jobs services of the cluster, without
// Consul.
//
//	list of this node's allocations ─┐
//	events of their namespaces ──────┼─► due ─► allocation, registrations, results ─► endpoint ─► package service
//	an interval, an error ───────────┘
//
// Allocations in a network of ours have an endpoint already, which the CNI plugin made.
// Others get one with the address of their server.
//
// Facts about Nomad that the code depends on, from its source (1.11):
//
//   - The event stream for the namespace * covers those that exist when it begins, and needs read-job in
//     all of them. So there is one stream for each namespace that has allocations here.
//   - Lists leave out what the token may not read, so a missing allocation need not be gone.
//   - A group's services are registered before its tasks start, and removed just before they get their signal.
//     The event of the allocation shows earlier that it is to stop. So does the list, which is slower: it
//     has the whole job of each allocation, also of ended ones.
//   - There are no events for the results of checks.
package nomad

import (
	"context"
	"errors"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"nodenet/api"
	"nodenet/internal/base/backoff"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/controller"
	"nodenet/internal/health"
	"nodenet/internal/state"
)

// Options of Nomad.
type Options struct {
	controller.Env
	Attachments Attachments
	Getenv      func(string) string
	// IsRoots reports whether a program of root listens on a port of this host.
	IsRoots func(port uint16) bool
}

// Attachments are the workloads of this node; see attach.Attachments.
type Attachments interface {
	Attach(context.Context, api.AttachRequest) (*api.Attachment, error)
	Describe(ctx context.Context, id string, d api.Description) error
	Detach(context.Context, api.DetachRequest) error
}

// envFile has the variables for the daemon, which its unit reads.
const envFile = "/etc/nodenet/nomad.env"

// pauses are the times between requests.
type pauses struct {
	look time.Duration // for a Nomad that does not run, and for events that do not come
	poll time.Duration // for results of checks, and after an error
	all  time.Duration // for all registrations, whatever the events say
}

// Nomad follows this node's Nomad, if there is one. It is safe for concurrent use.
type Nomad struct {
	Options
	pauses pauses

	mu     sync.Mutex
	node   string            // Nomad's ID of this node; empty: it does not run
	faults map[string]string // of the connection, by request
	notes  map[string]string // by allocation
}

// New returns the connection to this node's Nomad.
func New(o Options) *Nomad {
	return &Nomad{Options: o, pauses: pauses{look: 5 * time.Second, poll: time.Second, all: 30 * time.Second},
		faults: map[string]string{}, notes: map[string]string{}}
}

// Run follows Nomad's services while its API can be reached.
func (n *Nomad) Run(ctx context.Context) error { return n.Part.Loop(ctx, n.follow) }

func (n *Nomad) follow(ctx context.Context) error {
	if !n.Begin(ctx) {
		return nil
	}
	for seen := false; ; {
		found, err := n.connect(ctx)
		if ctx.Err() != nil {
			return nil
		}
		seen = seen || found || len(n.endpoints()) > 0
		if !seen && !n.isNamed() && (api.IsDown(err) || errors.Is(err, errNotRoots)) {
			err = nil // most machines have no Nomad
		}
		n.fault("agent", err)
		if seen {
			backoff.Sleep(ctx, n.pauses.poll)
		} else {
			n.awaitAgent(ctx)
		}
	}
}

// awaitAgent waits before the next search for a Nomad that has not run so far. A search lists the host's sockets, so
// without a sign of Nomad it waits for the resync.
func (n *Nomad) awaitAgent(ctx context.Context) {
	resync := reconcile.Next(n.pauses.all)
	for reconcile.Sleep(ctx, n.pauses.look) {
		if n.isNamed() || len(n.endpoints()) > 0 || !time.Now().Before(resync) {
			return
		}
		if _, err := exec.LookPath("nomad"); err == nil {
			return
		}
	}
}

// connect follows the agent until it cannot be reached. found reports that it runs jobs.
func (n *Nomad) connect(ctx context.Context) (found bool, _ error) {
	c, err := newClient(n.Getenv, n.IsRoots)
	if err != nil {
		return false, err
	}
	defer c.http.CloseIdleConnections()
	node, err := c.node(ctx)
	if err != nil || node == "" {
		return false, err
	}
	n.Log.Info("found Nomad", "node", node)
	n.reset(node)
	defer n.reset("")
	return true, newSession(n, c, node).run(ctx)
}

// isNamed reports whether the operator has said that there is a Nomad.
func (n *Nomad) isNamed() bool {
	return slices.ContainsFunc([]string{"NOMAD_ADDR", "NOMAD_TOKEN", "NOMAD_CACERT", "NOMAD_CLIENT_CERT"},
		func(name string) bool { return n.Getenv(name) != "" })
}

// hasServices reports whether allocations on this node are backends.
func (n *Nomad) hasServices() bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(n.endpoints())), func(e *state.Endpoint) bool {
		return hasServices(e.Labels)
	})
}

// reset records this node's ID in Nomad (empty: none), and clears earlier errors.
func (n *Nomad) reset(node string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.node = node
	clear(n.faults)
	clear(n.notes)
}

// fault sets what status says of a request; nil takes it back.
func (n *Nomad) fault(request string, err error) {
	if n.set(n.faults, request, err) {
		n.Log.Warn("request to Nomad failed, services stay as they are", "request", request, "err", err)
	}
}

// note sets what status says of an allocation; nil takes it back.
func (n *Nomad) note(id string, err error) {
	if n.set(n.notes, id, err) {
		n.Log.Warn("services of Nomad are not all in use", "allocation", id, "err", err)
	}
}

// noted returns the allocations that have a note.
func (n *Nomad) noted() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Collect(maps.Keys(n.notes))
}

// set reports whether an error is new.
func (n *Nomad) set(texts map[string]string, key string, err error) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	was := texts[key]
	if err == nil {
		delete(texts, key)
		return false
	}
	texts[key] = strings.ReplaceAll(err.Error(), "\n", "; ")
	return texts[key] != was
}

var (
	nomadDown   = health.Failure("nomad-unreachable")
	nomadNotice = health.Warning("nomad-notice")
)

// Status reports on the agent and its allocations. It is empty without Nomad. A fault of the
// connection is a failure where Nomad's services are in use or asked for, and a remark elsewhere.
func (n *Nomad) Status() (r health.Report) {
	distinct := func(texts map[string]string) []string { return slices.Compact(slices.Sorted(maps.Values(texts))) }
	n.mu.Lock()
	node, faults, details := n.node, distinct(n.faults), distinct(n.notes)
	n.mu.Unlock()
	if len(faults) > 0 && (n.isNamed() || n.hasServices()) {
		r.AddEach(nomadDown, faults, "see that Nomad's agent runs and has a server, and check "+envFile+
			"; until then, services stay as they are")
		faults = nil
	}
	r.AddEach(nomadNotice, append(faults, details...), "")
	if node != "" {
		r.Summary = "node " + node[:min(len(node), 8)]
	}
	return r
}
