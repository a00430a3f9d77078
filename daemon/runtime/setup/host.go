package setup

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"time"

	"nodenet/api"
)

// Host is what Setup and Undo need of the running system.
type Host interface {
	Firewalls
	Dockerds() []Dockerd
	// SetupReason returns why the running Docker needs its setup; empty: containers that join work without it.
	SetupReason() string
	// ResolverUsers names the running containers that were given a name server.
	ResolverUsers(resolver string) ([]string, error)
	// ChangeDocker makes a change unless it would break something, and reverts it if it has. It adds what it does to r.
	ChangeDocker(c DockerChange, r *Runtime) error
}

// DockerChange is a change of Docker's settings.
type DockerChange struct {
	Running *Dockerd // nil: Docker is stopped
	DryRun  bool
	Restart bool
	// OpensFirewall says that Write lets the containers' DNS queries in.
	OpensFirewall bool

	Write  func() error // in a dry run, it only reports
	Revert func() error
}

// Firewalls are those of the host.
type Firewalls interface {
	ListFirewalls() ([]api.Firewall, error)
	ChangeFirewalls(api.FirewallRequest) error
	// UFW runs that program, and returns its output.
	UFW(args ...string) (string, error)
}

// HostFirewalls returns the Firewalls that a daemon knows. A call that has begun is not interrupted.
func HostFirewalls(ctx context.Context, daemon *api.Client) Firewalls {
	return hostFirewalls{context.WithoutCancel(ctx), daemon}
}

type hostFirewalls struct {
	ctx    context.Context
	daemon *api.Client
}

// callTime bounds each call of hostFirewalls.
const callTime = 30 * time.Second

func (h hostFirewalls) ListFirewalls() ([]api.Firewall, error) {
	ctx, cancel := context.WithTimeout(h.ctx, callTime)
	defer cancel()
	return api.Get[[]api.Firewall](ctx, h.daemon, api.PathFirewall)
}

func (h hostFirewalls) ChangeFirewalls(q api.FirewallRequest) error {
	ctx, cancel := context.WithTimeout(h.ctx, callTime)
	defer cancel()
	_, err := api.Post[api.Changes](ctx, h.daemon, api.PathFirewall, q)
	return err
}

func (h hostFirewalls) UFW(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(h.ctx, callTime)
	defer cancel()
	cmd := exec.CommandContext(ctx, "ufw", args...)
	cmd.Env = append(cmd.Environ(), "LC_ALL=C", "LANGUAGE=")
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("ufw %s: %w: %s", strings.Join(args, " "), err, strings.Join(strings.Fields(string(out)), " "))
	}
	return string(out), nil
}
