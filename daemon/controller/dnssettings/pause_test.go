package dnssettings

import (
	"testing"
	"testing/synctest"
	"time"

	"nodenet/api"
	"nodenet/test/harness/bubble"
	"nodenet/test/harness/fake"
)

// A record that stayed would be in force again when the host boots with an earlier time.
func TestFinishedPauseIsRemoved(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		env := fake.New(t)
		c := &Settings{Env: env.Env}
		c.Now = time.Now
		go func() { _ = c.RunPauses(t.Context()) }()
		if _, err := c.Pause(t.Context(), api.DNSPauseRequest{}); err != nil {
			t.Fatal(err)
		}
		for _, want := range []int{1, 0} {
			time.Sleep(4 * time.Minute)
			if synctest.Wait(); len(env.View().DNS.Pauses) != want {
				t.Errorf("pauses: %v, want %d", env.View().DNS.Pauses, want)
			}
		}
	})
}
