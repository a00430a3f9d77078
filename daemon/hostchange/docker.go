package hostchange

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"nodenet/api"
	"nodenet/config"
	"nodenet/daemon/runtime/docker"
	"nodenet/daemon/runtime/setup"
	"nodenet/internal/base/backoff"
)

// noticeTime is how long the daemon may take to read Docker's other name servers, which it does every five seconds.
// A container that started earlier could be told that their names do not exist.
const noticeTime = 6 * time.Second

// Runtimes is the setup.Host of this machine.
type Runtimes struct {
	setup.Firewalls
	// Config is the daemon's. It is nil when the setup is undone.
	Config *config.Config
	// Ahead says that the daemon is yet to be started with Config, as before a join.
	Ahead bool

	ctx    context.Context
	daemon *api.Client
	engine *docker.Engine
}

// NewRuntimes returns this machine. Its checks end with ctx. control is the daemon's socket.
func NewRuntimes(ctx context.Context, daemon *api.Client, control string) *Runtimes {
	return &Runtimes{Firewalls: setup.HostFirewalls(ctx, daemon), ctx: ctx, daemon: daemon, engine: docker.NewEngine(control)}
}

// Dockerds implements setup.Host.
func (h *Runtimes) Dockerds() []setup.Dockerd { return dockerds() }

// SetupReason implements setup.Host.
func (h *Runtimes) SetupReason() string {
	if systemDockerd() == nil { // a request would start it
		return ""
	}
	return h.engine.SetupReason(h.ctx)
}

// ResolverUsers implements setup.Host. Docker names the servers behind its embedded resolver in a comment of the file.
func (h *Runtimes) ResolverUsers(resolver string) (names []string, _ error) {
	if systemDockerd() == nil {
		return nil, nil
	}
	containers, err := h.engine.Running(context.WithoutCancel(h.ctx))
	if err != nil {
		return nil, err
	}
	mentions := regexp.MustCompile(`\b` + regexp.QuoteMeta(resolver) + `\b`)
	for _, c := range containers {
		if text, _ := os.ReadFile(c.ResolvConf); mentions.Match(text) {
			names = append(names, c.Name)
		}
	}
	return names, nil
}

// ListFirewalls implements setup.Host. A plan does not need the daemon that it will start.
func (h *Runtimes) ListFirewalls() ([]api.Firewall, error) {
	list, err := h.Firewalls.ListFirewalls()
	return list, h.unlessAhead(err)
}

// ChangeFirewalls implements setup.Host.
func (h *Runtimes) ChangeFirewalls(q api.FirewallRequest) error {
	return h.unlessAhead(h.Firewalls.ChangeFirewalls(q))
}

func (h *Runtimes) unlessAhead(err error) error {
	if h.Ahead && api.IsDown(err) {
		return nil
	}
	return err
}

// ChangeDocker implements setup.Host.
func (h *Runtimes) ChangeDocker(c setup.DockerChange, r *setup.Runtime) error {
	ctx := h.ctx
	restart := &restart{engine: h.engine, result: r}
	if c.Running != nil {
		if err := restart.inspect(ctx); err != nil {
			return fmt.Errorf("nodenet needs Docker's API at %s: %w. If dockerd listens elsewhere, add that socket to its "+
				"hosts", h.engine.Socket(), err)
		}
	}
	seen := witnesses(ctx, restart.containers)
	var preview []fact
	if h.Config != nil {
		var err error
		if preview, err = h.checkResolver(c, seen); err != nil {
			return err
		}
	}
	if !c.Restart {
		restart.warn()
	} else if err := restart.check(ctx, c.Running); err != nil {
		return err
	}
	if h.Config != nil { // undoing may be the correction
		switch err := validateDocker(ctx, c.Running); {
		case err != nil && c.Restart:
			return err
		case err != nil:
			r.Notes = append(r.Notes, err.Error())
		}
	}
	if c.DryRun {
		err := c.Write()
		if err == nil && c.Restart {
			restart.plan()
		}
		return err
	}
	steps := []step{{
		apply: func(ctx context.Context) error {
			err := c.Write()
			if err == nil && c.Restart {
				err = validateDocker(ctx, c.Running)
			}
			if err == nil && len(preview) > 0 && len(setup.DockerDNS("/")) > 1 {
				backoff.Sleep(ctx, noticeTime)
			}
			return err
		},
		facts: preview, patience: daemonTime,
		undo: func(context.Context) error { return c.Revert() },
	}}
	if c.Restart {
		facts := slices.Concat(hostFacts(ctx), nameFacts(h.engine, seen))
		if h.Config == nil { // the operator wants the former settings back, whatever they resolve
			facts = nil
		}
		steps = append(steps, step{apply: restart.run, facts: facts, patience: containerTime, undo: restart.run})
	}
	return run(ctx, steps...)
}

// checkResolver refuses to give containers a resolver that they cannot use. The facts that it returns hold if the resolver
// responds to them as their present one does. They can be verified before Docker restarts.
func (h *Runtimes) checkResolver(c setup.DockerChange, seen []witness) (preview []fact, _ error) {
	ctx := h.ctx
	resolver := h.Config.ServiceRange.DNS
	if err := checkResolverPort(resolver); err != nil {
		return nil, err
	}
	seen = slices.DeleteFunc(slices.Clone(seen), func(w witness) bool { return !w.inherits })
	if !h.awaitResolver() {
		if err := h.checkSilentResolver(c.Restart && len(seen) > 0); err != nil {
			return nil, err
		}
		seen = nil
	}
	if len(seen) == 0 {
		return nil, checkResolverFirewall(resolver)
	}
	reached := each(seen, func(w witness) bool { return c.OpensFirewall || responds(ctx, w.PID, resolver) })
	if i := slices.Index(reached, false); i >= 0 {
		return nil, unreachable(seen[i], resolver)
	}
	for _, w := range seen {
		for _, before := range w.answers {
			preview = append(preview, func(ctx context.Context) error { return h.preview(ctx, w, before) })
		}
	}
	return preview, nil
}

// awaitResolver reports whether the resolver responds to the host. A daemon that has just started opens its sockets a
// moment after systemd calls it ready.
func (h *Runtimes) awaitResolver() bool {
	for deadline := time.Now().Add(daemonTime); !responds(h.ctx, 0, h.Config.ServiceRange.DNS); {
		if h.Ahead { // the running daemon may have another address
			return false
		}
		if _, down := h.daemon.Status(h.ctx); down != nil || time.Now().After(deadline) || !backoff.Sleep(h.ctx, poll) {
			return false
		}
	}
	return true
}

// checkSilentResolver decides about a resolver that does not respond. Hosts are also set up before the daemon's first
// start, which is harmless until containers depend on it.
func (h *Runtimes) checkSilentResolver(needed bool) error {
	if h.Ahead {
		return nil
	}
	_, down := h.daemon.Status(h.ctx)
	switch {
	case needed && down != nil:
		return fmt.Errorf("the containers would have no DNS: %w", down)
	case needed:
		return fmt.Errorf("the containers would have no DNS, because nodenet does not respond at %s: see `nodectl status`",
			h.Config.ServiceRange.DNS)
	case down != nil:
		return checkRanges(h.ctx, h.Config)
	}
	return nil
}

func (h *Runtimes) preview(ctx context.Context, w witness, before answer) error {
	resolver := h.Config.ServiceRange.DNS
	now, err := h.engine.Inspect(ctx, w.ID)
	if err != nil || now.PID == 0 {
		return nil // it has ended by itself
	}
	err = client{now.PID, []netip.Addr{resolver}}.stillGets(ctx, before)
	switch {
	case err == nil:
		return nil
	case !responds(ctx, now.PID, resolver):
		return unreachable(w, resolver)
	}
	return fmt.Errorf("container %s would get %w: give nodenet a server for that name, with "+
		"`nodectl dns upstream set`", w.Name, err)
}

// responds reports whether the host or a container gets any response. This query needs no upstream.
func responds(ctx context.Context, pid int, resolver netip.Addr) bool {
	q := dns.Question{Name: dns.Fqdn(config.DefaultZone), Qtype: dns.TypeSOA}
	return client{pid: pid}.query(ctx, resolver, q) != noResponse
}

func unreachable(w witness, resolver netip.Addr) error {
	fix := "allow its queries in the host's firewall, or give it another server with --dns, as macvlan and ipvlan need"
	if drops := resolverDrops(); len(drops) > 0 && drops[0].Firewall == "" {
		fix = allowResolver(drops[0], resolver)
	}
	return fmt.Errorf("container %s (network %s) would have no DNS, because it cannot reach nodenet at %s: %s", w.Name,
		strings.Join(w.Networks, ", "), resolver, fix)
}
