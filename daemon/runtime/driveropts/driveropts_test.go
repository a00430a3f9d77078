package driveropts

import (
	"fmt"
	"strings"
	"testing"

	"nodenet/spec"
)

func TestRead(t *testing.T) {
	for _, c := range []struct{ key, value, want string }{
		{"mtu", "1300", "mtu 1300"},
		{"com.docker.network.driver.mtu", "1300", "mtu 1300"},
		{"trusted", "true", "trusted true"},
		{"trusted", "false", "trusted false"},
		{"namespace", "shop", `namespace "shop"`},
		{"com.docker.network.bridge.name", "br0", "ignores these options of Docker's bridge: com.docker.network.bridge.name"},
		{"com.docker.network.enable_ipv6", "true", `notice ""`},
		{"mtu", "large", "option mtu: "},
		{"trusted", "ja", `option trusted: "ja": write true or false`},
		{"namespace", "a b", "option namespace: "},
		{"speed", "1", "option speed: unknown"},
	} {
		var n spec.Network
		options := map[string]string{c.key: c.value}
		err := Read(&n, options)
		got := fmt.Sprintf("mtu %d, trusted %v, namespace %q, notice %q", n.MTU, n.Trusted, n.Namespace, Notice("apps", options))
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s=%s: %s, want %s", c.key, c.value, got, c.want)
		}
	}
}
