package setup

import (
	"fmt"
	"slices"
	"strings"

	"nodenet/api"
)

const dockerFirewall = "docker" // as `nodectl firewall` calls it

// IntegrateCommand admits nodenet's interfaces in Docker's firewall.
const IntegrateCommand = "nodectl firewall integrate " + dockerFirewall

// integrateDocker does what IntegrateCommand does. A failure is only a note, because
// servers are also set up before Docker or the daemon runs. Other firewalls are the operator's to open.
func (s *setup) integrateDocker(r *Runtime) {
	list, err := s.Host.ListFirewalls()
	on := false
	for _, f := range list {
		switch {
		case f.Name == dockerFirewall:
			on = f.On
		case f.Found && !f.On:
			r.Notes = append(r.Notes,
				fmt.Sprintf("if %s drops forwarded packets, run: nodectl firewall integrate %[1]s", f.Name))
		}
	}
	if err == nil && !on {
		err = s.Host.ChangeFirewalls(api.FirewallRequest{Names: []string{dockerFirewall}, DryRun: s.DryRun})
	}
	if err != nil {
		r.Notes = append(r.Notes, fmt.Sprintf("Docker's firewall may drop packets between nodes. "+
			"Run this command again when this is solved: %v", err))
	}
	if err != nil || on {
		return
	}
	r.Changes = append(r.Changes, s.did("integrate", "Docker's firewall"))
}

// dnsRule is the rule by which ufw lets the queries of containers in, as `ufw show added` prints it.
func dnsRule(resolver string) []string { return []string{"allow", "to", resolver, "port", "53"} }

// lacksDNSRule reports whether ufw is active, and has no such rule.
func (s *setup) lacksDNSRule() bool {
	if s.program("ufw") == "" {
		return false
	}
	status, _ := s.Host.UFW("status") // the check of the resolver finds a ufw that fails here
	if !strings.HasPrefix(status, "Status: active") {
		return false
	}
	added, _ := s.Host.UFW("show", "added")
	rule := "ufw " + strings.Join(dnsRule(s.DNS.String()), " ")
	return !slices.ContainsFunc(strings.Split(added, "\n"), func(line string) bool {
		return line == rule || strings.HasPrefix(line, rule+" comment ")
	})
}

const dnsRuleText = "the rule of ufw for DNS queries to "

// addDNSRule adds it. The record is on disk first, at the front, so that Undo comes to it last.
func (s *setup) addDNSRule(r *Runtime) error {
	resolver := s.DNS.String()
	if !s.DryRun {
		c := change{Runtime: nameDocker, Path: "ufw " + resolver, UFW: resolver, Before: &content{}, After: &content{}}
		if s.earlier(c.Path) == nil {
			s.changes = slices.Insert(s.changes, 0, c)
		}
		if err := s.save(); err != nil {
			return err
		}
		if _, err := s.Host.UFW(slices.Concat([]string{"prepend"}, dnsRule(resolver), []string{"comment", "nodenet"})...); err != nil {
			return err
		}
	}
	r.Changes = append(r.Changes, s.did("create", dnsRuleText+resolver))
	return nil
}

// needsDNSRule reports whether Undo must leave the rule for a later call. Containers that join need it for their fallback.
// Once the daemon has stopped, their queries are forwarded, and the rule does not apply.
func (s *setup) needsDNSRule(resolver string, r *Runtime) bool {
	if s.Host == nil {
		return true
	}
	if _, err := s.Host.ListFirewalls(); api.IsDown(err) {
		return false
	}
	r.Notes = append(r.Notes, dnsRuleText+resolver+" stays while the daemon runs, for containers on nodenet's networks")
	return true
}

// removeDNSRule takes addDNSRule back. Without ufw, its rules are gone already.
func (s *setup) removeDNSRule(resolver string, r *Runtime) error {
	if s.program("ufw") == "" {
		return nil
	}
	if !s.DryRun {
		if _, err := s.Host.UFW(append([]string{"delete"}, dnsRule(resolver)...)...); err != nil {
			return err
		}
	}
	r.Changes = append(r.Changes, s.did("remove", dnsRuleText+resolver))
	return nil
}
