// Package process runs the web entry outside the daemon, without root and without the cluster's secret.
//
//	daemon: Entry                                              entry: Process
//	  Set ─► plan, listening sockets, certificates ── update ─►  ingress.Server ◄─ clients
//	  Status, Trace, Requests, metrics ────────────── calls ──►
//	  ingress.Certificates ◄─ a missing certificate, challenges ─┘
//
// The daemon connects to a Unix socket of the entry, and does not trust it. Both processes hold the listening
// sockets, so a port stays open while either one restarts. Where there is no such process, Entry runs the
// ingress.Server itself.
package process

import (
	"log/slog"
	"slices"
	"time"

	"github.com/fxamacker/cbor/v2"

	"nodenet/ingress"
	"nodenet/internal/health"
	"nodenet/spec"
)

// An entry goes on with the next release's daemon until its requests have finished. So the names of calls and of
// their fields never change, those of ingress.Plan and ingress.Settings included, and unknown fields are skipped.
const (
	// The daemon's calls.
	callOwner    = "owner"    // nothing → the state directory of the daemon that the entry works for
	callAttach   = "attach"   // that directory → the entry's sockets
	callUpdate   = "update"   // update, sockets → report
	callTrace    = "trace"    // url.Values → api.IngressTrace
	callRequests = "requests" // a service's key → the running requests by backend
	callMetrics  = "metrics"  // nothing → metric families
	callQuit     = "quit"     // nothing → nothing

	// The entry's calls.
	callCertificate   = "certificate"    // subject → keyPair
	callHTTPChallenge = "http-challenge" // challenge → its answer; empty: none
	callTLSChallenge  = "tls-challenge"  // challenge → keyPair
	callGoodbye       = "goodbye"        // nothing → nothing; the entry ends on purpose
)

type nothing struct{}

// Setup is what an entry cannot change while it runs. It ends for a new one.
type Setup struct {
	Settings ingress.Settings
	LogLevel slog.Level
	LogJSON  bool
}

// update is what has changed since the last one on this connection.
type update struct {
	Setup Setup
	Drain time.Duration
	// Plan is an ingress.Plan, and comes with all sockets; empty: neither has changed.
	Plan         []byte
	Problems     map[uint16]string // of the ports without a socket
	Certificates map[subject]keyPair
}

// report answers an update.
type report struct {
	Health health.Report
	Used   bool // it is worth showing

	Ejections []ingress.Ejection
}

// health returns a copy of what the process has reported.
func (r *report) health() health.Report {
	h := r.Health
	h.Problems = slices.Clone(h.Problems)
	return h
}

type challenge struct{ Host, Path string }

// Text of clients and of the kernel need not be UTF-8. strict refuses the fields that a later release has added.
var (
	lenient, _ = cbor.DecOptions{UTF8: cbor.UTF8DecodeInvalid}.DecMode()
	strict, _  = cbor.DecOptions{UTF8: cbor.UTF8DecodeInvalid, ExtraReturnErrors: cbor.ExtraDecErrorUnknownField}.DecMode()
)

// decodePlan closes the routes with a setting that this release lacks: it may be a restriction.
func decodePlan(data []byte) (*ingress.Plan, error) {
	var plan ingress.Plan
	var raw struct {
		Routes []struct{ Declared cbor.RawMessage }
	}
	if err := lenient.Unmarshal(data, &plan); err != nil {
		return nil, err
	}
	if err := lenient.Unmarshal(data, &raw); err != nil {
		return nil, err
	}
	for i, r := range plan.Routes {
		if strict.Unmarshal(raw.Routes[i].Declared, new(spec.IngressRoute)) == nil {
			continue
		}
		plan.Routes[i] = ingress.Route{
			IngressRoute: &spec.IngressRoute{Host: r.Host, Path: r.Path, Exact: r.Exact, Service: r.Service,
				Source: r.Source, Certificate: r.Certificate, CertificateKey: r.CertificateKey,
				Name: r.Name, MatchHost: r.MatchHost, MatchPath: r.MatchPath, StringPrefix: r.StringPrefix,
				PassThrough: r.PassThrough, Private: r.Private, Clients: r.Clients, Users: r.Users, ForwardAuth: r.ForwardAuth},
			Target:  ingress.Target{Why: "the route has a new setting, and waits until the ingress has restarted"},
			Sources: r.Sources,
		}
	}
	return &plan, nil
}

// ports are those that a plan needs.
func ports(s ingress.Settings, p *ingress.Plan) []uint16 {
	if !p.Listens() {
		return nil
	}
	return slices.DeleteFunc([]uint16{s.HTTP, s.HTTPS}, func(port uint16) bool { return port == 0 })
}
