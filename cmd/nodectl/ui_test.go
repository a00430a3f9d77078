package main

import (
	"strings"
	"testing"
)

// A command that is copied from the page must reach the daemon that the page shows.
func TestCommandsOfThePageNameItsDaemon(t *testing.T) {
	failingSSH(t)
	for _, tt := range []struct{ host, flags, want string }{
		{"", "", "nodectl"},
		{"", "--socket /x", "nodectl --socket /x"},
		{"", "--host ssh://ann@a:2222/x", "nodectl --host ssh://ann@a:2222/x"},
		{"ssh://a", "", "nodectl --host ssh://a"},
		{"ssh://a", "--host local", "nodectl --host local"},
		{"ssh://a", "--socket /x", "nodectl --socket /x"},
	} {
		t.Setenv(envHost, tt.host)
		c := &cli{}
		cmd, _, err := newRoot(c).Find([]string{"ui"})
		if err != nil {
			t.Fatal(err)
		}
		if err := cmd.ParseFlags(strings.Fields(tt.flags)); err != nil {
			t.Fatal(err)
		}
		if err := c.chooseDaemon(cmd); err != nil {
			t.Fatal(err)
		}
		c.remote.close()
		if got := strings.Join(c.commandWords(), " "); got != tt.want {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}

func TestUISwitchesLikeTheOthers(t *testing.T) {
	for word, want := range map[string]string{"on": "enable", "enable": "enable", "off": "disable", "disable": "disable"} {
		cmd, _, err := newRoot(&cli{}).Find([]string{"ui", word})
		if err != nil || cmd.Name() != want {
			t.Errorf("ui %s is the command %s, want %s: %v", word, cmd.Name(), want, err)
		}
	}
}
