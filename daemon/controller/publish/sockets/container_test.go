package sockets

import "testing"

func TestInContainer(t *testing.T) {
	for cgroups, want := range map[string]bool{
		"0::/system.slice/docker-abc.scope\n":                 true,
		"4:memory:/docker/abc\n0::/\n":                        true,
		"0::/machine.slice/libpod-abc.scope/container\n":      true,
		"0::/system.slice/web.service/libpod-payload-abc\n":   true,
		"0::/machine.slice/libpod-conmon-abc.scope\n":         false,
		"0::/system.slice/docker-abcd.scope\n":                false,
		"0::/system.slice/ssh.service\n":                      false,
		"0::/system.slice/docker.service\n1:name=systemd:/\n": false,
	} {
		if got := inContainer(cgroups, "abc"); got != want {
			t.Errorf("%q: got %v", cgroups, got)
		}
	}
}
