package attach

import (
	"maps"
	"strings"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

func TestUnreadLabelsAreReported(t *testing.T) {
	env := fake.New(t)
	now := time.Now()
	env.Now = func() time.Time { return now }
	c := New(Options{Env: env.Env, CheckLabels: func(string, map[string]string) error { return nil }})
	env.Endpoint(state.Endpoint{ID: "c/eth0", Kind: state.EndpointPodman, Namespace: "shop", Name: "db",
		Created: now.Unix(), Container: &state.Container{Pending: true}})
	problems := func() []api.Problem { return c.Status().Problems }
	if got := problems(); len(got) > 0 {
		t.Errorf("while it starts: %+v", got)
	}
	now = now.Add(time.Minute)
	if got := problems(); len(got) != 1 || got[0].Code != "labels-unread" || !strings.Contains(got[0].Text, "db.shop") {
		t.Errorf("a minute later: %+v", got)
	}
	if err := c.Describe(t.Context(), "c", api.Description{Name: "db"}); len(problems()) > 0 {
		t.Errorf("after the labels: %+v, %v", problems(), err)
	}
}

// A container of Podman 4 has labels from two sources. The plugin's stay, and the runtime's follow its description.
func TestLabelsOfTheCNIConfigurationStay(t *testing.T) {
	env := fake.New(t)
	c := New(Options{Env: env.Env})
	given := map[string]string{spec.LabelCNIConf: "pods", spec.LabelCNIGiven: spec.LabelCNIConf + " tier", "tier": "back"}
	e := state.Endpoint{ID: "c/eth0", Kind: state.EndpointPodman, Namespace: "shop", Name: "db", Labels: maps.Clone(given)}
	e.Labels["old"] = "x"
	env.Endpoint(e)
	d := api.Description{Name: "db", Labels: map[string]string{"app": "db", "tier": "front"}}
	got := c.described(env.Store.Snapshot(), "c", &d, nil)[0]
	given["app"] = "db"
	if !maps.Equal(got.Labels, given) || got.Namespace != "shop" {
		t.Errorf("labels %v in namespace %s, want %v in shop", got.Labels, got.Namespace, given)
	}
}
