package rules

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"nodenet/api"
	"nodenet/internal/base/atomicfile"
	"nodenet/lb/hostfw"
)

// firewallFile in the state directory lists the integrated firewalls, so that a restart
// keeps the rules there. `nodectl cleanup` removes the rules and leaves the file: the
// next start adds them again.
const firewallFile = "firewall.json"

type firewallSettings struct {
	Integrate []string `json:"integrate"`
	// AwaitDocker is the result of AwaitsDocker. Nil: not decided.
	AwaitDocker *bool `json:"awaitDocker,omitempty"`
}

// readFirewalls returns the settings, and whether the file exists.
func readFirewalls(dir string) (s firewallSettings, exists bool, _ error) {
	b, err := os.ReadFile(filepath.Join(dir, firewallFile))
	if errors.Is(err, os.ErrNotExist) {
		return s, false, nil
	}
	if err != nil {
		return s, false, fmt.Errorf("read firewall settings: %w", err)
	}
	if err := json.Unmarshal(b, &s); err != nil {
		return s, true, fmt.Errorf("read %s: %w: repair it, or remove it and integrate again",
			filepath.Join(dir, firewallFile), err)
	}
	return s, true, nil
}

// loadFirewalls restores the integrated firewalls.
func (c *Rules) loadFirewalls() error {
	s, exists, err := readFirewalls(c.Dir)
	if exists && err == nil {
		c.LB.SetFirewalls(s.Integrate)
	}
	return err
}

// AwaitsDocker reports whether a Docker that comes later is to be integrated. The first call for a state directory
// decides that: a Docker that is in use already is left alone, because an upgrade must open nothing.
func AwaitsDocker(dir string, inUse func() bool) (bool, error) {
	s, exists, err := readFirewalls(dir)
	switch {
	case err != nil:
		return false, err
	case s.AwaitDocker != nil:
		return *s.AwaitDocker, nil
	case exists && len(s.Integrate) == 0: // by `firewall remove`
		return false, nil
	}
	await := !inUse()
	s.AwaitDocker = &await
	return await, saveFirewalls(dir, s)
}

// PresetFirewalls chooses the integrated firewalls for a daemon that has yet to start. An earlier choice stays.
func PresetFirewalls(dir string, names ...string) error {
	if _, err := os.Stat(filepath.Join(dir, firewallFile)); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return saveFirewalls(dir, firewallSettings{Integrate: names})
}

// saveFirewalls replaces the file as a whole.
func saveFirewalls(dir string, s firewallSettings) error {
	b, err := json.Marshal(s)
	if err != nil {
		return err
	}
	path := filepath.Join(dir, firewallFile)
	if err := atomicfile.Write(path, append(b, '\n'), 0o600); err != nil {
		return fmt.Errorf("save firewall settings: %w", err)
	}
	return nil
}

// Firewalls lists the other firewalls of this host.
func (c *Rules) Firewalls(context.Context) ([]api.Firewall, error) {
	list, err := c.LB.Firewalls()
	if err != nil {
		return nil, err
	}
	out := []api.Firewall{}
	for _, f := range list {
		out = append(out, api.Firewall{Name: f.Name, Found: f.Found, On: f.On, Rules: f.Rules, Error: f.Error})
	}
	return out, nil
}

// checkPatience bounds the wait for a load balancer whose passes fail, and so check nothing.
const checkPatience = 5 * time.Second

// ChangeFirewalls integrates, or takes integration back.
func (c *Rules) ChangeFirewalls(ctx context.Context, r api.FirewallRequest) (*api.Changes, error) {
	if err := c.WaitDeclared(ctx); err != nil {
		return nil, err
	}
	if len(r.Names) == 0 && !r.Remove {
		return nil, api.Invalid("firewall: name docker, ufw or firewalld")
	}
	lines, err := c.LB.Integrate(r.Names, r.Remove, r.DryRun)
	if err != nil {
		return nil, &api.Error{Message: err.Error(), Code: api.CodeInvalid}
	}
	if !r.DryRun {
		on := c.LB.Integrated()
		s, _, _ := readFirewalls(c.Dir) // a damaged file is replaced
		s.Integrate = on
		if r.Remove && hostfw.CoversDocker(r.Names) {
			s.AwaitDocker = new(bool)
		}
		if err := saveFirewalls(c.Dir, s); err != nil {
			return nil, fmt.Errorf("%w: the rules are in place, but will not be kept after a restart", err)
		}
		c.Log.Info("firewall integration", "on", strings.Join(on, " "), "operations", len(lines))

		// Otherwise a `status` right after the command would still ask for it.
		ctx, cancel := context.WithTimeout(ctx, checkPatience)
		defer cancel()
		c.LB.AwaitCheck(ctx)
	}
	return &api.Changes{Operations: lines}, nil
}
