package attach

import (
	"context"
	"errors"
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
)

// Without any stored policy, a workload that is closed by its own record gets no link before its rules.
func TestRulesComeFirst(t *testing.T) {
	for name, tc := range map[string]struct {
		attachment spec.Attachment
		waits      bool
	}{
		"plain":         {attachment: spec.Attachment{Kind: state.EndpointAttach}},
		"labelled":      {attachment: spec.Attachment{Labels: map[string]string{state.LabelAllowFrom: "api"}}, waits: true},
		"labels follow": {attachment: spec.Attachment{Kind: state.EndpointDocker}, waits: true},
	} {
		n := newNode(t)
		n.LabelsFollow = func(a *spec.Attachment) bool { return a.Kind == state.EndpointDocker }
		n.Filtered = func(context.Context, uint64) error { return errors.New("no rules") }
		tc.attachment.Interfaces = []spec.Interface{{Name: "eth0", Network: "pods", Mode: spec.ModeBridge}}
		saved := make(chan error, 1)
		saved <- nil
		err := n.connect(t.Context(), &tc.attachment, n.env.View(), saved)
		if linked := errors.Is(err, errNoLinks); linked == tc.waits {
			t.Errorf("%s: link created without its rules: %t (%v)", name, linked, err)
		}
	}
}
