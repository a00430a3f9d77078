package redact

import (
	"slices"
	"strings"
	"sync"

	"nodenet/internal/state"
	"nodenet/spec"
)

type hider func(text string, mask spec.Mask) string

// settingLabels has the labels that stand for a setting.
var settingLabels = sync.OnceValue(func() map[string]hider {
	all := map[string]hider{}
	for label, s := range spec.Labels(state.LabelIngress, spec.IngressSettings) {
		all[label] = s.HideText
	}
	for label, s := range spec.Labels(state.LabelService, spec.ServiceSettings) {
		all[label] = s.HideText
	}
	return all
})

// publicLabels name a workload, as the listings do anyway. Any other label outside state.LabelDomain belongs to
// another program and may hold a password, such as the command of a backup tool.
var publicLabels = []string{
	"app", "app.kubernetes.io/name", "k8s-app", // the usual selectors
	state.LabelComposeProject, state.LabelComposeService, state.LabelComposeOneOff,
	"nomad.job", "nomad.group", spec.LabelPod,
	"cni.nodenet/conf", // the CNI plugin needs it for GC, also when it does not run as root
}

// An Audience is who gets some output. It decides about the labels of other programs.
type Audience int

const (
	// Anyone includes local users, other nodes, browsers, logs and events. They get only the values of publicLabels.
	Anyone Audience = iota
	// Admin may read every value. Text for an admin omits obvious credentials, because it ends up in bug reports.
	Admin
)

// Label returns a label's value, masked as a whole if the audience must not get it.
func (a Audience) Label(name, value string, mask spec.Mask) string {
	several := strings.Contains(value, state.LabelDomain) // written as one label
	if several || value != "" && a.hides(name, value) {
		return mask(value)
	}
	return Text(value, mask)
}

func (a Audience) hides(name, value string) bool {
	if _, misspelt := state.MeantLabel(name); misspelt {
		return true // it may have been meant for any setting
	}
	if strings.HasPrefix(name, state.LabelDomain) {
		base, _ := state.CutLabel(name)
		hide := settingLabels()[base]
		return hide != nil && hide(value, spec.Hide) != value
	}
	if a == Admin {
		return spec.SecretName(name)
	}
	return !slices.Contains(publicLabels, name)
}

// LabelName hides the value in a label that was written without its equals sign, and so is all name.
func (a Audience) LabelName(name string) string {
	if i := strings.IndexAny(name, ": "); i > 0 && a.Label(name[:i], name[i+1:], spec.Hide) != name[i+1:] {
		return name[:i+1] + spec.Hidden
	}
	return name
}

// LabelName returns the name of a label for a message that anyone may read.
func LabelName(name string) string { return Anyone.LabelName(name) }

func (a Audience) labels(all map[string]string, mask spec.Mask) map[string]string {
	out := make(map[string]string, len(all))
	for name, value := range all {
		out[a.LabelName(name)] = a.Label(name, value, mask)
	}
	return out
}
