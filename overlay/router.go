package overlay

import (
	"os"
	"strings"

	"nodenet/overlay/host"
)

// Forwards reports whether the host forwards IPv4 or IPv6 now.
func Forwards(v6 bool) bool {
	path := host.Forwarding4
	if v6 {
		path = host.Forwarding6
	}
	b, _ := os.ReadFile(sysctlFile(path)) // missing without IPv6
	return strings.TrimSpace(string(b)) == "1"
}

// IsRouter reports whether the host would forward each IP version without nodenet.
func IsRouter(stateDir string) (v4, v6 bool, _ error) {
	on4, on6 := Forwards(false), Forwards(true) // first, because the overlay writes its record before the sysctl
	f4, f6, err := ForwardingOf(stateDir)
	return f4.Configured || on4 && !f4.TurnedOn, f6.Configured || on6 && !f6.TurnedOn, err
}
