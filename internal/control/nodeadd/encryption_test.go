package nodeadd

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/test/harness/bubble"
)

func TestAwaitEncryption(t *testing.T) {
	const notice = "a path between the nodes is public, so encryption is turned on: it needs port 7947/udp and 7947/tcp"
	for name, tt := range map[string]struct {
		state api.Encryption
		trial error
		want  []string
	}{
		"private":           {},
		"chosen off":        {state: api.Encryption{Warning: "plain"}, want: []string{"warning: plain"}},
		"already encrypted": {state: api.Encryption{Required: true, Wanted: "on", Phase: "on"}, want: []string{notice}},
		"trial succeeds":    {state: api.Encryption{Required: true, Wanted: "on"}, want: []string{notice, "switch"}},
		"earlier failure":   {state: api.Encryption{Required: true, Failure: "x"}, want: []string{notice, "switch"}},
		"trial fails": {state: api.Encryption{Required: true, Wanted: "on"}, trial: errors.New("open port 7947"),
			want: []string{notice, "switch"}},
	} {
		bubble.Test(t, func(t *testing.T) {
			var got []string
			tt.state.Port = 7947
			_, err := Joiner{
				Status: func() (api.Status, error) {
					return api.Status{Synced: true, Peers: []api.Peer{{State: "alive"}}}, nil
				},
				Encryption: func() (api.Encryption, error) { return tt.state, nil },
				SwitchOn: func() error {
					got = append(got, "switch")
					return tt.trial
				},
				Report: func(text string) { got = append(got, text) },
			}.AwaitEncryption(t.Context())
			if fmt.Sprint(got) != fmt.Sprint(tt.want) {
				t.Errorf("%s: %q, want %q", name, got, tt.want)
			}
			if !errors.Is(err, tt.trial) || err != nil && !strings.Contains(err.Error(), "nodectl encryption off") {
				t.Errorf("%s: error %v", name, err)
			}
		})
	}
}
