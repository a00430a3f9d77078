package state

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode"

	"nodenet/spec"
	"nodenet/spec/word"
)

// LabelAllowFrom lists the only clients that a workload admits; see ParseAllowFrom.
const LabelAllowFrom = LabelDomain + "allow-from"

// FeatureAllowFrom is that of the nodes that enforce LabelAllowFrom.
const FeatureAllowFrom = "allow-from"

// The labels that Compose sets.
const (
	LabelComposeProject = "com.docker.compose.project"
	LabelComposeService = "com.docker.compose.service"
	LabelComposeOneOff  = "com.docker.compose.oneoff"
)

// AnyProject is every Compose project in an AllowedClient.
const AnyProject = "*"

// AllowedClient is an entry of LabelAllowFrom.
type AllowedClient struct {
	Project string            // of Compose; empty: that of the labelled workload
	Name    string            // of a service or a Compose service
	Ports   []spec.PolicyPort // of the labelled workload; empty: all
}

// IsIngress reports whether the entry means nodenet's ingress. A Compose service of that name needs its project.
func (c AllowedClient) IsIngress() bool { return c.Project == "" && c.Name == "ingress" }

// String returns [PROJECT/]NAME.
func (c AllowedClient) String() string { return strings.TrimPrefix(c.Project+"/"+c.Name, "/") }

var clientEntry = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(?:(\*|[\w-]+)/)?(\w[\w.-]*)(?::(.+))?$`)
})

// ParseAllowFrom parses entries [PROJECT/]NAME[:PORT[-LAST][/PROTO]], separated by commas or spaces. Further ports may
// follow a port, as in api:80,443. An empty value has no entries.
func ParseAllowFrom(value string) ([]AllowedClient, error) {
	var list []AllowedClient
	for _, entry := range strings.FieldsFunc(value, func(c rune) bool { return c == ',' || unicode.IsSpace(c) }) {
		portText := entry
		number, _, _ := strings.Cut(entry, "/")
		if strings.Trim(number, "0123456789-") != "" {
			m := clientEntry().FindStringSubmatch(entry)
			if m == nil {
				return nil, fmt.Errorf("%s: not [PROJECT/]NAME[:PORT]", word.Shown(entry))
			}
			list = append(list, AllowedClient{Project: m[1], Name: m[2]})
			if portText = m[3]; portText == "" {
				continue
			}
		} else if len(list) == 0 || len(list[len(list)-1].Ports) == 0 {
			return nil, fmt.Errorf("%s: a port without a name, write NAME:PORT", word.Shown(entry))
		}
		port, err := spec.ParsePolicyPort(portText)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", word.Shown(entry), err)
		}
		last := &list[len(list)-1]
		last.Ports = append(last.Ports, port)
	}
	return list, nil
}

// AllowFrom is a workload's LabelAllowFrom, as it is written.
type AllowFrom struct {
	Label string // LabelAllowFrom, or a misspelling of it
	Value string
}

// AllowFromIn finds the label. A misspelling counts too, because the workload would otherwise be open.
func AllowFromIn(labels map[string]string) (a AllowFrom, found bool) {
	if value, has := labels[LabelAllowFrom]; has {
		return AllowFrom{LabelAllowFrom, value}, true
	}
	for label, value := range labels {
		if meansAllowFrom(label) && (!found || label < a.Label) {
			a = AllowFrom{label, value}
			found = true
		}
	}
	return a, found
}

func meansAllowFrom(label string) bool {
	lower := strings.ToLower(label)
	if !strings.Contains(lower, "allow") && !strings.Contains(lower, "from") { // MeantLabel is too slow for all labels
		return false
	}
	meant, _ := MeantLabel(label)
	return meant == LabelAllowFrom || strings.HasPrefix(lower, LabelDomain+"allow")
}

// Clients returns the entries. With an error, the workload admits nobody.
func (a AllowFrom) Clients() ([]AllowedClient, error) {
	if a.Label != LabelAllowFrom {
		return nil, errors.New("write the label as " + LabelAllowFrom)
	}
	return ParseAllowFrom(a.Value)
}

// Title names the label for people, on one line.
func (a AllowFrom) Title() string {
	return "label " + word.Shown(a.Label+"="+strings.Join(strings.Fields(a.Value), " "))
}

// LabelOf returns the label that a policy with the source spec.FromLabel stands for.
func LabelOf(p *spec.Policy) AllowFrom {
	a, _ := AllowFromIn(p.Selector)
	return a
}

// ClientRule returns the rule for an entry on a workload of a namespace and a Compose project, which may be empty.
//
// Copies of a stack have the same names. So a bare name never means a container of another project, even if that is a
// backend of the service. This must not depend on which containers run, or stopping one would admit its copy.
func (v *View) ClientRule(namespace, project string, c AllowedClient) spec.PolicyRule {
	rule := spec.PolicyRule{Ports: c.Ports}
	if c.IsIngress() {
		rule.Peers = []spec.PolicyPeer{{Node: true}}
		return rule
	}
	var scope []spec.LabelExpression
	switch {
	case c.Project == AnyProject, c.Project == "" && project == "":
	case c.Project == "":
		scope = []spec.LabelExpression{{Key: LabelComposeProject, Values: []string{project}}}
	default:
		scope = []spec.LabelExpression{{Key: LabelComposeProject, Values: []string{c.Project}}}
	}
	rule.Peers = []spec.PolicyPeer{{Labels: map[string]string{LabelComposeService: c.Name}, Expressions: scope}}
	for _, selector := range v.selectorsOf(namespace, c.Name) {
		rule.Peers = append(rule.Peers, spec.PolicyPeer{Labels: selector, Expressions: scope})
		if c.Project == "" && project != "" {
			noProject := []spec.LabelExpression{{Key: LabelComposeProject, Not: true}}
			rule.Peers = append(rule.Peers, spec.PolicyPeer{Labels: selector, Expressions: noProject})
		}
	}
	return rule
}

// selectorsOf returns the selectors of a service's workloads. Those of a service from labels do not depend on its
// record, which comes a moment after its first workload.
func (v *View) selectorsOf(namespace, name string) []map[string]string {
	s := v.service(namespace, name)
	switch {
	case s == nil || s.Source == spec.FromLabel:
		return []map[string]string{{LabelService: name}, {LabelService + "." + name: name}}
	case len(s.Selector) == 0:
		return nil
	}
	return []map[string]string{s.Selector}
}

// labelsAwaited reports whether the endpoint is a container whose runtime has yet to tell if it has LabelAllowFrom.
// Other runtimes pass that label with the attachment.
func (e *Endpoint) labelsAwaited() bool {
	return e.Pending() && !e.Container.NoAPI && slices.Contains([]string{EndpointDocker, EndpointPodman}, e.Kind)
}
