// Package nodeadd turns hosts into nodes over SSH. It runs the commands that an operator would type:
//
//	member:                       token ─┐
//	each host:  apt, rpm or install.sh ──► check ──► join ──► runtime setup ──► status
//
// It stores nothing. Each step inspects the host first, so a second run continues where the first one failed.
//
// Upgrade uses the same logins and installers for hosts that are nodes already.
package nodeadd

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"nodenet/api"
	"nodenet/internal/control/overssh"
)

// Options of Add. All functions must be set; their first argument names a host.
type Options struct {
	// Member is a node of the cluster; without a name, this machine. If it is nil, the first host takes that role.
	Member *overssh.Host
	Source Source
	SSH    overssh.Options
	// DryRun only checks the hosts, and reports the plan.
	DryRun bool
	// SetUpDocker is the consent to change Docker's settings, and to restart it.
	SetUpDocker bool

	Progress     func(host, text string)
	SudoPassword func(host string) (string, error)
}

// Outcome is how a host came to be in the cluster.
type Outcome string

// The outcomes.
const (
	First   Outcome = "first"  // the others join its cluster
	Joined  Outcome = "joined" // in this run
	Member  Outcome = "member" // before this run
	Failed  Outcome = "failed"
	Planned Outcome = "planned" // by a dry run
)

// Result is the state in which Add left a host.
type Result struct {
	Host     string   `json:"host"`
	Node     string   `json:"node,omitempty"`
	Outcome  Outcome  `json:"result"`
	Runtimes []string `json:"runtimes,omitempty"`
	Then     []string `json:"then,omitempty"` // commands that the operator has to run there
	Error    string   `json:"error,omitempty"`
}

// run is one call of Add or Upgrade.
type run struct {
	Options
	member *host
	shells []*overssh.Shell
	// dockerDNS is that of Options.Member.
	dockerDNS api.DockerDNS
}

// Add adds one or more hosts. It logs in to all of them first, and has changed nothing if it returns an error.
// After that, the failure of a host is in its Result, and the other hosts continue.
func Add(ctx context.Context, addresses []overssh.Host, o Options) ([]Result, error) {
	r := &run{Options: o}
	defer r.logOut()
	hosts, err := r.connect(ctx, addresses)
	if err != nil {
		return nil, err
	}
	var results []Result
	for _, h := range hosts {
		switch {
		case r.DryRun:
			err = r.preview(ctx, h)
		case r.member.result.Outcome == Failed && r.member.result.Node == "":
			err = fmt.Errorf("skipped, because %s has no cluster yet", r.member.name)
		default:
			err = r.add(ctx, h)
		}
		if err != nil && ctx.Err() != nil {
			err = errors.New("interrupted")
		}
		if err != nil {
			h.result.Outcome, h.result.Error = Failed, err.Error()
			h.report("error: " + err.Error())
		}
		results = append(results, h.result)
	}
	return results, nil
}

func (r *run) logOut() {
	for _, s := range r.shells {
		s.Close()
	}
}

// connect logs in to the member and to the hosts.
func (r *run) connect(ctx context.Context, addresses []overssh.Host) (hosts []*host, err error) {
	if r.Member != nil {
		if r.member, err = r.login(ctx, *r.Member, needSocket); err != nil {
			return nil, err
		}
		st, err := r.member.status()
		if err != nil {
			return nil, fmt.Errorf("%s: %w", r.member.name, err)
		}
		r.dockerDNS = st.DockerDNS
	}
	for _, a := range addresses {
		h, err := r.login(ctx, a, needRoot)
		if err != nil {
			return nil, err
		}
		hosts = append(hosts, h)
	}
	if r.member != nil {
		return hosts, nil
	}
	r.member = hosts[0]
	first, _ := r.member.status() // a host without a daemon has no cluster
	for _, h := range hosts[1:] {
		if st, _ := h.status(); len(peers(&st)) > 0 && st.ClusterID != first.ClusterID {
			return nil, fmt.Errorf("%s is a node of cluster %s already: to add hosts to that cluster, replace --init "+
				"with --host %s", h.name, st.Cluster, h.address)
		}
	}
	return hosts, nil
}

// add takes a host through all steps.
func (r *run) add(ctx context.Context, h *host) error {
	if err := r.install(h); err != nil {
		return fmt.Errorf("install nodenet: %w", err)
	}
	h.result.Outcome = First
	if h != r.member {
		var err error
		if h.result.Outcome, err = r.join(ctx, h); err != nil {
			if !h.hadNodenet {
				h.report("the package stays installed, for the next attempt")
			}
			return err
		}
	}
	if _, err := h.run("systemctl enable --quiet --now nodenet"); err != nil {
		_, reason := h.status() // such as that of a daemon that is held back
		return fmt.Errorf("start the daemon: %w", errors.Join(err, reason))
	}
	st, err := h.status()
	if err != nil {
		return err
	}
	h.result.Node = st.Node
	h.report(fmt.Sprintf("is node %s of cluster %s", st.Node, st.Cluster))
	if err := r.setUpRuntimes(h); err != nil {
		return fmt.Errorf("set up the container runtimes: %w", err)
	}
	if h == r.member {
		return nil
	}
	h.report("checking the connection to the other nodes")
	if err := h.awaitEncryption(ctx); err != nil {
		return err
	}
	return verify(ctx, h.status, h.report)
}

// peers returns the other nodes that still belong to the cluster.
func peers(st *api.Status) []api.Peer {
	return slices.DeleteFunc(slices.Clone(st.Peers), func(p api.Peer) bool {
		return p.State == "left" || p.State == "forgotten"
	})
}
