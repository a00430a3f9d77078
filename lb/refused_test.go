package lb

import (
	"strings"
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
)

// A backend without a check is reported once it has refused a client, whichever frontend that used.
func TestRefusingBackendIsReported(t *testing.T) {
	const closed = "10.244.0.3:81"
	for name, try := range map[string]struct {
		from        func(*containers) *space
		to, backend string
	}{
		"virtual address": {func(c *containers) *space { return c.w1 }, "10.96.0.30:81", closed},
		"IPv6":            {func(c *containers) *space { return c.w1 }, "[fd00:10:96::1e]:81", "[fd00:10:244::3]:81"},
		"from the node":   {func(c *containers) *space { return c.node }, "10.96.0.30:81", closed},
		"node port":       {func(c *containers) *space { return c.outer }, "192.0.2.11:30100", closed},
	} {
		t.Run(name, func(t *testing.T) {
			c := newContainers(t, "1")
			report := func(s *state.ServiceView) (text string) {
				v := state.NewView(state.View{}, nil, []*state.ServiceView{s})
				c.node.do(func() { c.lb.ReadRefusals(v) })
				for _, p := range c.lb.Status().Problems {
					if p.Code == "backend-refuses" {
						text += p.Text + "\n"
					}
				}
				return text
			}
			s := shadowed(81, "10.244.0.3", closed)
			c.apply(s)
			calls(t, c.node, "tcp", closed, "refused")
			if got := report(s); got != "" {
				t.Errorf("before a client of the service: %s", got)
			}

			calls(t, try.from(c), "tcp", try.to, "refused")
			want := "backend " + try.backend + " of " + s.FullName()
			if got := report(s); !strings.HasPrefix(got, want) || strings.Count(got, "\n") != 1 {
				t.Errorf("got %q, want %q", got, want)
			}

			checked := shadowed(81, "10.244.0.3", closed)
			checked.Probe = &spec.Probe{Type: "tcp"}
			if got := report(checked) + report(shadowed(81, "10.244.0.3", closed+"!")); got != "" {
				t.Errorf("with a check, or not ready: %s", got)
			}
		})
	}
}
