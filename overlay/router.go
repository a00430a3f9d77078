package overlay

import (
	"os"
	"strings"

	"nodenet/overlay/host"
)

// readSysctl returns a value of the calling thread's network namespace; empty: it has none, as without IPv6.
func readSysctl(path string) string {
	b, _ := os.ReadFile(sysctlFile(path))
	return strings.TrimSpace(string(b))
}

func isOn(path string) bool { return readSysctl(path) == "1" }

// Forwards reports whether the host forwards IPv4 or IPv6 now.
func Forwards(v6 bool) bool {
	if v6 {
		return isOn(host.Forwarding6)
	}
	return isOn(host.Forwarding4) || isOn(host.DefaultForwarding4)
}

// IsRouter reports whether the host would forward each IP version without nodenet.
func IsRouter(stateDir string) (v4, v6 bool, _ error) {
	// These come first, because the overlay writes its record before the sysctl.
	on4 := isOn(host.Forwarding4)
	on6 := isOn(host.Forwarding6)
	f4, f6, err := ForwardingOf(stateDir)
	return f4.Configured || on4 && !f4.TurnedOn, f6.Configured || on6 && !f6.TurnedOn, err
}
