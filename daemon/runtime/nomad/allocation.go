package nomad

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"nodenet/config/usertext"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// registration is a service of an allocation.
type registration struct {
	ServiceName, NodeID, AllocID string
	Tags                         []string
	Address                      string
	Port                         int
}

// summary is what the list of a node's allocations says of one.
type summary struct {
	ID, Namespace               string
	DesiredStatus, ClientStatus string
	ModifyIndex                 uint64
}

// ended reports whether its tasks are gone for good.
func (s *summary) ended() bool {
	return slices.Contains([]string{"complete", "failed", "lost"}, s.ClientStatus)
}

// stops reports whether the servers have told its node to end it.
func (s *summary) stops() bool { return s.DesiredStatus == "stop" || s.DesiredStatus == "evict" }

// allocation is a group of tasks that runs on a node.
type allocation struct {
	summary
	JobID, TaskGroup   string
	AllocatedResources struct {
		Shared struct {
			Ports    []port
			Networks []struct{ ReservedPorts []port }
		}
	}
	NetworkStatus struct{ Address string } // its own address; empty: that of the server
	Job           struct {
		TaskGroups []struct {
			Name     string
			Services []service
			Tasks    []struct{ Services []service }
		}
	}
}

// port is one of the server, Value, which leads to the allocation's port To. Without To
// the tasks listen on Value.
type port struct {
	Label     string
	Value, To int
}

// service is a service block of a job. Its texts may have variables, which only Nomad can fill in.
type service struct {
	Name, Provider string
	Checks         []check
}

// blocks returns the service blocks of its group and tasks that Nomad registers itself. False: the
// job does not have the group.
func (a *allocation) blocks() (out []service, ok bool) {
	for _, g := range a.Job.TaskGroups {
		if g.Name != a.TaskGroup {
			continue
		}
		out = slices.Clone(g.Services)
		for _, t := range g.Tasks {
			out = append(out, t.Services...)
		}
		return slices.DeleteFunc(out, func(s service) bool { return s.Provider == "consul" }), true
	}
	return nil, false
}

// mayRegister reports whether it may have registrations, now or later.
func (a *allocation) mayRegister() bool {
	blocks, ok := a.blocks()
	return len(blocks) > 0 || !ok
}

// name is that of the workload, as the CNI plugin has it.
func (a *allocation) name() string { return spec.AllocationName(a.TaskGroup, a.ID) }

// settingPrefix begins the labels of a service that are settings of it. Tags may have them too.
const settingPrefix = state.LabelService + "-"

// isService reports whether a label is one that services returns.
func isService(label string) bool {
	rest, ok := strings.CutPrefix(label, state.LabelService)
	return ok && strings.Contains(rest, ".")
}

func isAllowFrom(tag string) bool { return strings.HasPrefix(usertext.Trim(tag), state.LabelAllowFrom) }

// services are the labels of an allocation's services, and its ports by name. own says that it
// has an address of its own, and not that of its server. An error in one service does
// not affect the others.
func (a *allocation) services(regs []registration, own bool) (labels map[string]string, ports []spec.Port, _ error) {
	labels = map[string]string{}
	var errs []error
	for _, r := range regs {
		name, settings := word.AsLabel(r.ServiceName), a.settings(r)
		if slices.ContainsFunc(r.Tags, isAllowFrom) {
			errs = append(errs, fmt.Errorf("service %s: the tag %[2]s protects nothing: write "+
				"`cni { args = { %[2]q = \"NAMES\" } }` into the network block", name, state.LabelAllowFrom))
		}
		for _, p := range a.targets(r, settings["port"], own) {
			if !slices.Contains(ports, p) {
				ports = append(ports, p)
			}
		}
		if settings["port"] == "" {
			errs = append(errs, fmt.Errorf("service %s: Nomad chooses a different port on each node: "+
				"write `to = PORT` into the block of the port, or add the tag %sport=PORT:LABEL to the service", name, settingPrefix))
			continue
		}
		labels[state.LabelService+"."+name] = name
		for key, value := range settings {
			labels[settingPrefix+key+"."+name] = value
		}
	}
	return labels, ports, errors.Join(errs...)
}

// settings are those of a service, by the names of their labels. Tags come first.
func (a *allocation) settings(r registration) map[string]string {
	settings := map[string]string{}
	if p := a.registered(r); p != nil && a.portOf(p) != 0 {
		number := a.portOf(p)
		settings["port"] = fmt.Sprintf("%d:%s", number, p.name())
		// A port of Nomad has no protocol.
		if number == 53 || slices.Contains(strings.Split(word.AsLabel(p.Label), "-"), "udp") {
			settings["port"] += "," + settings["port"] + "/udp"
		}
	}
	for _, tag := range r.Tags {
		if key, value, ok := strings.Cut(usertext.Trim(tag), "="); ok && strings.HasPrefix(key, settingPrefix) {
			settings[strings.TrimPrefix(key, settingPrefix)] = value
		}
	}
	hasTCP := slices.ContainsFunc(servicePorts(settings["port"]),
		func(p spec.ServicePort) bool { return p.Protocol == "tcp" })
	if probe, _ := a.probe(r.ServiceName); probe != "" && hasTCP && settings["check"] == "" {
		settings["check"] = probe
	}
	return settings
}

// servicePorts reads the setting port. Mistakes in it are reported when it has become a label.
func servicePorts(setting string) []spec.ServicePort {
	var s spec.Service
	i := slices.IndexFunc(spec.ServiceSettings, func(x spec.Setting[spec.Service]) bool { return x.Name == "port" })
	_ = spec.ServiceSettings[i].SetText(&s, setting)
	return s.Ports
}

// registered returns the port of a registration, or nil.
func (a *allocation) registered(r registration) *port {
	all := a.AllocatedResources.Shared.Ports
	if i := slices.IndexFunc(all, func(p port) bool { return r.Port == p.Value || r.Port == p.To }); i >= 0 {
		return &all[i]
	}
	return nil
}

// targets are the registered port, and the ports that the setting port names, with their protocols.
func (a *allocation) targets(r registration, setting string, own bool) (out []spec.Port) {
	add := func(p *port, protocol string) {
		number := p.Value
		if own && p.To > 0 {
			number = p.To
		}
		out = append(out, spec.Port{Name: p.name(), Protocol: protocol, Port: uint16(number)})
	}
	if p := a.registered(r); p != nil {
		add(p, "tcp")
	}
	for _, sp := range servicePorts(setting) {
		for _, p := range a.AllocatedResources.Shared.Ports {
			if p.name() == cmp.Or(sp.TargetName, sp.Name) {
				add(&p, sp.Protocol)
			}
		}
	}
	return out
}

// name is the port's name, as the cluster writes such names.
func (p *port) name() string {
	name := word.AsLabel(p.Label)
	name, err := word.PortName(strings.Trim(name[:min(len(name), 15)], "-"))
	if err != nil {
		return fmt.Sprintf("port-%d", cmp.Or(p.To, p.Value))
	}
	return name
}

// portOf is the port at which a service is reached: the one where the tasks listen, if that is
// the same everywhere; 0: it is not.
func (a *allocation) portOf(p *port) int {
	if p.To > 0 {
		return p.To
	}
	for _, nw := range a.AllocatedResources.Shared.Networks {
		if slices.Contains(nw.ReservedPorts, *p) {
			return p.Value
		}
	}
	return map[string]int{"http": 80, "https": 443}[p.Label]
}
