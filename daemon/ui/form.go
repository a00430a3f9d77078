package ui

import (
	"context"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/config"
	"nodenet/spec"
	"nodenet/spec/word"
)

// A form is a change with values that the user enters.
type form struct {
	Kind   string      `json:"kind"`
	Values fieldValues `json:"values"` // the page adds those of the dialog

	onLAN bool // the page is that of `nodectl ui enable`
}

// fieldValues are by field. redact.Value would take an unnamed map for labels, and hide them.
type fieldValues map[string]string

// The kinds of form.
const (
	ruleForm        = "rule"
	listForm        = "list"
	groupForm       = "group"
	scanForm        = "scan"
	nameForm        = "name"
	reservationForm = "reservation"
)

// A field is one input of a dialog.
type field struct {
	Name    string   `json:"name"`
	Label   string   `json:"label"`
	Type    string   `json:"type,omitempty"` // see form.js; empty: one line of text
	Value   string   `json:"value,omitempty"`
	Hint    string   `json:"hint,omitempty"`
	Options []option `json:"options,omitempty"`
	Boxes   []field  `json:"boxes,omitempty"` // of the type days
	Focus   bool     `json:"focus,omitempty"` // the dialog opens with the cursor in it
}

type option struct {
	Value string `json:"value"`
	Label string `json:"label"`
}

// checked is the value of a checkbox.
const checked = "on"

func checkbox(name, label string, on bool) field {
	f := field{Name: name, Label: label, Type: "checkbox"}
	if on {
		f.Value = checked
	}
	return f
}

// groupPrefix begins the name of the checkbox for a group.
const groupPrefix = "group:"

func groupBoxes(all []spec.ClientGroup, chosen []string) (fields []field) {
	for _, g := range all {
		fields = append(fields, checkbox(groupPrefix+g.Name, g.Name, slices.Contains(chosen, g.Name)))
	}
	return fields
}

// ask offers a form. fixed has the values that are no fields.
func (c *cluster) ask(kind string, fixed map[string]string, a action) *action {
	if c.ReadOnly {
		return nil
	}
	a.Change = change{Form: &form{Kind: kind, Values: fixed}}
	return &a
}

func (f *form) get(name string) string { return strings.TrimSpace(f.Values[name]) }

func (f *form) checkedGroups() (groups []string) {
	for name, value := range f.Values {
		if group, ok := strings.CutPrefix(name, groupPrefix); ok && value == checked {
			groups = append(groups, group)
		}
	}
	slices.Sort(groups)
	return groups
}

// plan is change.plan for a form. The daemon validates the objects.
func (f *form) plan(ctx context.Context, c *cluster) (words []string, send request, _ error) {
	if taskPlan(f.Kind) != nil {
		return f.planTask(ctx, c, f.Kind)
	}
	switch f.Kind {
	case ruleForm:
		return f.planRule(ctx, c)
	case scanForm:
		return f.planScan()
	case nameForm:
		return f.planName()
	case reservationForm:
		return f.planReservation()
	}
	now, err := c.Client.DNSSettings(ctx) // not from a source, which has hidden the logins in URLs
	if err != nil {
		return nil, nil, err
	}
	switch f.Kind {
	case listForm:
		return f.planList(now.Blocklists)
	case groupForm:
		return f.planGroup(now.Groups)
	}
	return nil, nil, api.Invalid("no such form")
}

func (f *form) planName() ([]string, request, error) {
	name := f.get("name")
	if !strings.Contains(name, ".") && f.get("domain") != "" {
		name += "." + f.get("domain")
	}
	n, err := spec.ParseName(name, "", f.get("target"))
	if err != nil {
		return nil, nil, api.Invalid("%v", err)
	}
	return withArguments([]string{"name", "add"}, n.Args()...), post(api.PathNames, n), nil
}

func (f *form) planReservation() ([]string, request, error) {
	if _, err := word.Addr4(f.get("address")); err != nil {
		return nil, nil, api.Invalid("Address: write one like 192.168.1.20.")
	}
	args := []string{f.get("address"), f.get("machine")}
	if _, err := spec.ReadReservation("", args); err != nil {
		return nil, nil, api.Invalid("Machine: write its MAC, like 52:54:00:12:34:56, or its present host name.")
	}
	r, err := spec.ReadReservation("", append(args, strings.Fields(f.get("name"))...))
	if err != nil {
		return nil, nil, api.Invalid("New name: write one word of letters, digits and hyphens.")
	}
	return withArguments([]string{"reserve", "add"}, r.Args()...), post(api.PathReserved, r), nil
}

// planList adds a list, or changes the one that the value "list" names.
func (f *form) planList(all []spec.Blocklist) ([]string, request, error) {
	b := spec.Blocklist{Name: f.get("name"), Source: f.get("source")}
	b.Complete()
	edits := f.get("list") != ""
	if edits {
		b.Name = f.get("list")
	}
	switch i := slices.IndexFunc(all, func(o spec.Blocklist) bool { return o.Name == b.Name }); {
	case edits && i < 0:
		return nil, nil, api.Errorf(api.CodeNotFound, "the list %s has been removed", b.Name)
	case edits:
		b = all[i]
	case i >= 0:
		return nil, nil, api.Invalid("there is a list called %s already: choose another name", b.Name)
	case b.Source == "":
		return nil, nil, api.Invalid("write the address of the list, which begins with https://")
	}
	b.Allow = f.get("action") == "allow"
	b.Syntax = f.get("syntax")
	b.Groups = f.checkedGroups()
	shown := b
	shown.Source = ""
	shown.PublicOnly = b.PublicOnly || f.onLAN && !edits // as the daemon will store it
	words := append([]string{"dns", "blocklist", "add", "--name", b.Name}, flagsOf(&shown, spec.BlocklistSettings)...)
	return withArguments(words, spec.HideSource(b.Source, spec.Hide)), putDNS(spec.DNSSettings{Blocklists: []spec.Blocklist{b}}), nil
}

// planGroup adds a group, or replaces the one that the value "group" names.
func (f *form) planGroup(all []spec.ClientGroup) ([]string, request, error) {
	g := spec.ClientGroup{Name: f.get("group"), Unfiltered: f.get("unfiltered") == checked, BlockAll: f.get("blockAll") == checked}
	if g.Name == "" {
		g.Name = strings.ToLower(f.get("name"))
		if slices.ContainsFunc(all, func(o spec.ClientGroup) bool { return o.Name == g.Name }) {
			return nil, nil, api.Invalid("there is a group called %s already: choose another name", g.Name)
		}
	}
	g.Clients = strings.Fields(strings.ReplaceAll(f.get("clients"), ",", " "))
	for line := range strings.Lines(f.get("schedule")) {
		if line = strings.TrimSpace(line); line != "" {
			g.Schedule = append(g.Schedule, line)
			g.TimeZone = f.get("zone")
		}
	}
	words := append([]string{"dns", "group", "add"}, flagsOf(&g, spec.ClientGroupSettings[1:])...)
	return withArguments(words, append([]string{g.Name}, g.Clients...)...), putDNS(spec.DNSSettings{Groups: []spec.ClientGroup{g}}), nil
}

func flagsOf[T any](x *T, settings []spec.Setting[T]) (words []string) {
	for i := range settings {
		for _, line := range settings[i].Lines(x) {
			words = append(words, "--"+settings[i].Flag())
			if len(line.Args) > 0 {
				words = append(words, strings.Join(line.Args, " "))
			}
		}
	}
	return words
}

func putDNS(s spec.DNSSettings) request { return post(api.PathDNSSettings, api.DNSChange{Put: s}) }

func removeDNS[T any](k *config.Kind[T], x *T) request {
	return post(api.PathDNSSettings, api.DNSChange{Remove: []string{k.Title(x)}})
}
