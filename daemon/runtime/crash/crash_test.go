package crash

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/test/harness/fake"
)

func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(30 * time.Second); !ok(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("timed out waiting for " + what)
		}
	}
}

func TestProblemEnds(t *testing.T) {
	env, now := fake.New(t), time.Now()
	env.Now = func() time.Time { return now }
	var cs *Crashes
	container := Workload{Kind: "docker", Name: "shop_web.1", Service: "shop"}
	program := Workload{Kind: "attach", Name: "w.default", Service: "shop", Ephemeral: true}
	replica := Workload{Kind: "attach", Name: "x.default", Service: "shop", Ephemeral: true}
	loop := func() { cs.Started(program, now); cs.Exited(program, 1); cs.Started(program, now) }
	const crashed = "of service shop crashed with exit status 137 (SIGKILL)"
	for _, c := range []struct {
		name string
		of   Workload
		then func()
		want string
	}{
		{"a week passes", container, func() { now = now.Add(7 * ephemeralFor) }, crashed},
		{"a day passes", program, func() { now = now.Add(ephemeralFor) }, ""},
		{"started", container, func() { cs.Started(container, now) }, ""},
		{"a replica starts", container, func() { cs.Started(replica, now) }, crashed},
		{"started under another name", program, func() { cs.Started(replica, now) }, ""},
		{"an older replica runs", program, func() { cs.Started(replica, now.Add(-time.Hour)) }, crashed},
		{"listed as running", container, func() { cs.Listed("docker", map[string]bool{container.Name: true}, now) }, ""},
		{"listed as exited", container, func() { cs.Listed("docker", map[string]bool{container.Name: false}, now) }, crashed},
		{"not listed", container, func() { cs.Listed("docker", nil, now) }, ""},
		{"an outdated list", container, func() { cs.Listed("docker", nil, now.Add(-time.Minute)) }, crashed},
		{"another runtime's list", container, func() { cs.Listed("podman", nil, now) }, crashed},
		{"detached", program, func() { cs.Dismiss(api.DetachRequest{Name: "w"}) }, ""},
		{"another is detached", program, func() { cs.Dismiss(api.DetachRequest{Name: "w", Namespace: "x"}) }, crashed},
		{"crash loop", program, loop, "keeps crashing, last with exit status 1"},
		{"stable again", program, func() { loop(); now = now.Add(stableAfter) }, ""},
	} {
		cs = New(env.Env, filepath.Join(env.Dir, "none"))
		cs.Exited(c.of, 137)
		now = now.Add(grace)
		c.then()
		if got := cs.Status().Line().Error; !strings.HasSuffix(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

func TestSavedAndBounded(t *testing.T) {
	env := fake.New(t)
	cs := New(env.Env, filepath.Join(env.Dir, "crashes.json"))
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- cs.Run(ctx) }()
	defer func() { stop(); <-done }()
	for i := range 1000 {
		cs.Exited(Workload{Kind: "docker", Name: fmt.Sprint(i), Service: "shop"}, 1)
	}
	eventually(t, "the newest crashes in the file", func() bool {
		list := New(env.Env, cs.file).list
		return len(list) == maxCrashes && list[maxCrashes-1].Name == "999"
	})
	cs.Listed("docker", nil, time.Now())
	eventually(t, "an empty file", func() bool { return len(New(env.Env, cs.file).list) == 0 })
}

func TestPrograms(t *testing.T) {
	for end, want := range map[string]int{"exit 0": 0, "kill -TERM $$": 0, "exit 3": 3, "kill -KILL $$": 137} {
		t.Run(end, func(t *testing.T) {
			env := fake.New(t)
			cs := New(env.Env, filepath.Join(env.Dir, "none"))
			cmd := exec.Command("sh", "-c", "read x; "+end)
			stdin, _ := cmd.StdinPipe()
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			defer func() { _ = cmd.Wait() }()
			path := fmt.Sprintf("/proc/%d/ns/net", cmd.Process.Pid)
			env.Endpoint(state.Endpoint{ID: "w/eth0", Kind: state.EndpointAttach, Namespace: "default", Name: "w",
				Netns: path, NetnsID: api.NetnsID(path), Labels: map[string]string{state.LabelService: "shop"}})
			cs.WatchPrograms()
			stdin.Close()
			eventually(t, "the exit", func() bool { _, ok := exitStatus(-1, cmd.Process.Pid); return ok })
			env.Put(state.Del(state.Owner, state.KindEndpoint, "w/eth0"))
			cs.WatchPrograms()
			got := cs.current()
			if len(got) != min(want, 1) || want != 0 && got[0].Status != want || len(cs.programs) > 0 {
				t.Errorf("crashes %+v and %d watches, want status %d", got, len(cs.programs), want)
			}
		})
	}
}
