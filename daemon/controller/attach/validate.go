package attach

import (
	"maps"
	"strings"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
)

// checkRequest completes a request and finds mistakes in it.
func checkRequest(r *api.AttachRequest) error {
	r.Complete()
	if err := r.Validate(); err != nil {
		return api.Invalid("attach %s: %v", r.ID, err)
	}
	seen := r.NetnsID
	if r.NetnsID = api.NetnsID(r.Netns); seen != "" && r.NetnsID != "" && seen != r.NetnsID {
		return api.Invalid("network namespace %s is not the one that the caller means: call from outside of containers",
			r.Netns)
	}
	if r.NetnsID == "" && r.Netns != "" && r.Interfaces[0].Mode != spec.ModeIPAM {
		return api.Invalid("network namespace %s: does not exist", r.Netns)
	}
	if len(r.Publish) > 0 && r.Interfaces[0].Mode == spec.ModeNone {
		return api.Invalid("publish %s: an attachment of mode none has no address to publish", r.Publish[0].Key())
	}
	r.Labels = completeLabels(r.Labels)
	ports, err := checkPublish(r.Publish)
	r.Publish = ports
	return err
}

// completeLabels writes a service label with a port as the two labels that it stands for:
// the one with the name alone selects the service's backends. The label service has
// NAME:PORT, and the label service.NAME has PORT.
func completeLabels(labels map[string]string) map[string]string {
	out := maps.Clone(labels)
	for label, value := range labels {
		suffix, ok := strings.CutPrefix(label, state.LabelService)
		name, port, short := strings.Cut(value, ":")
		if further, is := strings.CutPrefix(suffix, "."); is {
			name, port, short = further, value, value != further
		}
		if !ok || !short || strings.HasPrefix(suffix, "-") {
			continue
		}
		out[label] = name
		if to := state.LabelService + "-port" + suffix; labels[to] == "" {
			out[to] = port
		}
	}
	return out
}
